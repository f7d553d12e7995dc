//! Pure. A Thompson NFA over characters, which stores each distinct class once.
//!
//! The `regex` crate compiles every repetition of a class into its own automaton over bytes. With
//! Unicode, an expression as common as `\w{3,20}` then takes hundreds of kilobytes.

use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind, Look, LookSet, Repetition};

use crate::error::Error;

/// An upper bound on the size of a state, with its share of a search's memory.
const STATE_BYTES: usize = 32;
/// The position of [`State::Match`].
const MATCH: usize = 0;

/// A state. `next` and the fields of `Split` are the positions of other states.
#[derive(Clone, Copy, Debug)]
enum State {
    Match,
    Character { expected: char, next: usize },
    Class { index: usize, next: usize },
    Assertion { look: Look, next: usize },
    Split(usize, usize),
}

#[derive(Debug)]
pub(super) struct Automaton {
    states: Vec<State>,
    start: usize,
    classes: Vec<ClassUnicode>,
    class_bytes: usize,
    max_bytes: usize,
}

impl Automaton {
    /// Fails if the result would be larger than `max_bytes`.
    pub(super) fn new(expression: &Hir, max_bytes: usize) -> Result<Self, Error> {
        let (states, classes) = (vec![State::Match], Vec::new());
        let mut automaton = Self { states, start: MATCH, classes, class_bytes: 0, max_bytes };
        automaton.start = automaton.compile(expression, MATCH)?;
        Ok(automaton)
    }

    pub(super) const fn n_bytes(&self) -> usize {
        self.state_bytes() + self.class_bytes
    }

    /// The size without the classes. A search's time for each character is proportional to it.
    pub(super) const fn state_bytes(&self) -> usize {
        self.states.len() * STATE_BYTES
    }

    fn push(&mut self, state: State) -> Result<usize, Error> {
        self.states.push(state);
        let fits = self.n_bytes() <= self.max_bytes;
        if fits { Ok(self.states.len() - 1) } else { Err(Error::PatternTooCostly) }
    }

    /// Adds states that match `expression` and continue at `next`, and returns the first. Every
    /// expression adds at least one, so the limit on the size also limits the time.
    fn compile(&mut self, expression: &Hir, next: usize) -> Result<usize, Error> {
        match expression.kind() {
            HirKind::Empty => self.push(State::Split(next, next)),
            HirKind::Literal(literal) => String::from_utf8_lossy(&literal.0)
                .chars()
                .try_rfold(next, |next, expected| self.push(State::Character { expected, next })),
            HirKind::Class(Class::Unicode(class)) => self.compile_class(class, next),
            // The translator allows only ASCII in a class of bytes.
            HirKind::Class(Class::Bytes(class)) => {
                let class = class.to_unicode_class().unwrap_or_else(ClassUnicode::empty);
                self.compile_class(&class, next)
            }
            HirKind::Look(look) => self.push(State::Assertion { look: *look, next }),
            HirKind::Repetition(repetition) => self.compile_repetition(repetition, next),
            HirKind::Capture(capture) => self.compile(&capture.sub, next),
            HirKind::Concat(parts) => {
                parts.iter().try_rfold(next, |next, part| self.compile(part, next))
            }
            HirKind::Alternation(choices) => {
                let mut start = None;
                for choice in choices {
                    let first = self.compile(choice, next)?;
                    start = Some(start.map_or(Ok(first), |it| self.push(State::Split(first, it)))?);
                }
                Ok(start.unwrap_or(next))
            }
        }
    }

    fn compile_class(&mut self, class: &ClassUnicode, next: usize) -> Result<usize, Error> {
        let index = self.classes.iter().position(|known| known == class).unwrap_or_else(|| {
            self.class_bytes += size_of_val(class.ranges());
            self.classes.push(class.clone());
            self.classes.len() - 1
        });
        self.push(State::Class { index, next })
    }

    fn compile_repetition(&mut self, repetition: &Repetition, next: usize) -> Result<usize, Error> {
        let Repetition { min, max, ref sub, .. } = *repetition;
        let (start, n_required) = if let Some(max) = max {
            let optional = (min..max).try_fold(next, |rest, _| {
                let first = self.compile(sub, rest)?;
                self.push(State::Split(first, next))
            });
            (optional?, min)
        } else {
            let again = self.push(State::Split(next, next))?;
            let first = self.compile(sub, again)?;
            if let Some(state) = self.states.get_mut(again) {
                *state = State::Split(first, next);
            }
            if min == 0 { (again, 0) } else { (first, min - 1) }
        };
        (0..n_required).try_fold(start, |rest, _| self.compile(sub, rest))
    }

    /// Whether any part of `text` matches. It visits each state at most once for each character.
    pub(super) fn is_in(&self, text: &str) -> bool {
        let mut visited_at = vec![usize::MAX; self.states.len()];
        let (mut current, mut following) = (Vec::new(), Vec::new());
        let mut before = None;
        for (position, after) in text.chars().map(Some).chain([None]).enumerate() {
            current.push(self.start);
            while let Some(id) = current.pop() {
                let Some((state, visited)) = self.states.get(id).zip(visited_at.get_mut(id)) else {
                    continue;
                };
                if std::mem::replace(visited, position) == position {
                    continue;
                }
                match *state {
                    State::Match => return true,
                    State::Character { expected, next } => {
                        following.extend((after == Some(expected)).then_some(next));
                    }
                    State::Class { index, next } => {
                        let pair = self.classes.get(index).zip(after);
                        following.extend(pair.filter(|it| contains(it.0, it.1)).map(|_| next));
                    }
                    State::Assertion { look, next } => {
                        current.extend(holds(look, before, after).then_some(next));
                    }
                    State::Split(one, other) => current.extend([one, other]),
                }
            }
            std::mem::swap(&mut current, &mut following);
            before = after;
        }
        false
    }
}

fn contains(class: &ClassUnicode, character: char) -> bool {
    let ranges = class.ranges();
    let index = ranges.partition_point(|range| range.end() < character);
    ranges.get(index).is_some_and(|range| range.start() <= character)
}

/// Whether an assertion holds between two characters. `None` is an end of the text.
fn holds(look: Look, before: Option<char>, after: Option<char>) -> bool {
    let is_unicode = LookSet::singleton(look).contains_word_unicode();
    let is_word = |side: Option<char>| {
        side.is_some_and(|it| (is_unicode || it.is_ascii()) && regex_syntax::is_word_character(it))
    };
    let is_line_end = |side| matches!(side, None | Some('\r' | '\n'));
    let is_within_crlf = (before, after) == (Some('\r'), Some('\n'));
    match look {
        Look::Start => before.is_none(),
        Look::End => after.is_none(),
        Look::StartLF => matches!(before, None | Some('\n')),
        Look::EndLF => matches!(after, None | Some('\n')),
        Look::StartCRLF => is_line_end(before) && !is_within_crlf,
        Look::EndCRLF => is_line_end(after) && !is_within_crlf,
        Look::WordAscii | Look::WordUnicode => is_word(before) != is_word(after),
        Look::WordAsciiNegate | Look::WordUnicodeNegate => is_word(before) == is_word(after),
        Look::WordStartAscii | Look::WordStartUnicode => !is_word(before) && is_word(after),
        Look::WordEndAscii | Look::WordEndUnicode => is_word(before) && !is_word(after),
        Look::WordStartHalfAscii | Look::WordStartHalfUnicode => !is_word(before),
        Look::WordEndHalfAscii | Look::WordEndHalfUnicode => !is_word(after),
    }
}
