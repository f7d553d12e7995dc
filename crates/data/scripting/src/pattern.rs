//! Pure. Lua pattern matching with a time limit. It gives the same results as Lua's built-in
//! matcher, which cannot be interrupted and can run for years on a short pattern.

use crate::convert::c_string;
use crate::failure::{Abort, LibraryError};
use crate::meter::Meter;

const MAX_CAPTURES: usize = 32;
/// Maximum recursion depth of the matcher.
const MAX_DEPTH: usize = 200;

/// The state of one capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capture {
    /// The start and end offsets of the captured text.
    Text(usize, usize),
    /// A position capture, `()`, counted from 1.
    Position(usize),
    /// A capture that starts at this offset and is not closed yet.
    Open(usize),
}

/// Matches one pattern against one text. In its methods, `s` indexes the text and `p` the pattern.
pub(crate) struct Matcher<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    /// Whether the pattern starts with `^`.
    is_anchored: bool,
    pub(crate) captures: Vec<Capture>,
    depth: usize,
    meter: &'a Meter,
}

impl<'a> Matcher<'a> {
    pub(crate) fn new(text: &'a [u8], pattern: &'a [u8], meter: &'a Meter) -> Self {
        let pattern = c_string(pattern);
        let rest = pattern.strip_prefix(b"^");
        Self {
            text,
            pattern: rest.unwrap_or(pattern),
            is_anchored: rest.is_some(),
            captures: Vec::new(),
            depth: 0,
            meter,
        }
    }

    /// Returns the start and end of the first match at or after `from`.
    pub(crate) fn find(&mut self, from: usize) -> Result<Option<(usize, usize)>, LibraryError> {
        for start in from..=self.text.len() {
            self.captures.clear();
            if let Some(end) = self.match_at(start, 0)? {
                return Ok(Some((start, end)));
            }
            if self.is_anchored {
                break;
            }
        }
        Ok(None)
    }

    fn at(&self, position: usize) -> Option<u8> {
        self.pattern.get(position).copied()
    }

    /// Matches the pattern from `p` against the text from `s`, and returns the end of the match.
    fn match_at(&mut self, s: usize, p: usize) -> Result<Option<usize>, LibraryError> {
        if self.depth == MAX_DEPTH {
            return Err(Abort::Nesting.into());
        }
        self.depth += 1;
        let end = self.match_here(s, p);
        self.depth -= 1;
        end
    }

    fn match_here(&mut self, mut s: usize, mut p: usize) -> Result<Option<usize>, LibraryError> {
        loop {
            self.meter.charge(0)?;
            match (self.at(p), self.at(p + 1)) {
                (None, _) => return Ok(Some(s)),
                (Some(b'('), Some(b')')) => {
                    return self.capture(Capture::Position(s + 1), s, p + 2);
                }
                (Some(b'('), _) => return self.capture(Capture::Open(s), s, p + 1),
                (Some(b')'), _) => return self.close_capture(s, p + 1),
                (Some(b'$'), None) => return Ok((s == self.text.len()).then_some(s)),
                (Some(b'%'), Some(b'b')) => match self.match_balance(s, p + 2)? {
                    Some(end) => (s, p) = (end, p + 4),
                    None => return Ok(None),
                },
                (Some(b'%'), Some(b'f')) => {
                    let set = p + 2;
                    if self.at(set) != Some(b'[') {
                        return Err(LibraryError::error("missing '[' after '%f' in pattern"));
                    }
                    let end = self.class_end(set)?;
                    let before = s.checked_sub(1).and_then(|s| self.text.get(s));
                    let (before, here) = (before.copied(), self.text.get(s).copied());
                    if self.is_in_set(before.unwrap_or(0), set, end - 1)?
                        || !self.is_in_set(here.unwrap_or(0), set, end - 1)?
                    {
                        return Ok(None);
                    }
                    p = end;
                }
                (Some(b'%'), Some(digit @ b'0'..=b'9')) => match self.match_capture(s, digit)? {
                    Some(end) => (s, p) = (end, p + 2),
                    None => return Ok(None),
                },
                _ => {
                    let end = self.class_end(p)?;
                    match self.at(end) {
                        Some(b'?') => {
                            if self.matches_single(s, p, end)?
                                && let Some(end) = self.match_at(s + 1, end + 1)?
                            {
                                return Ok(Some(end));
                            }
                            p = end + 1;
                        }
                        Some(b'*') => return self.match_greedy(s, s, p, end),
                        Some(b'+') if self.matches_single(s, p, end)? => {
                            return self.match_greedy(s + 1, s + 1, p, end);
                        }
                        Some(b'-') => return self.match_lazy(s, p, end),
                        Some(b'+') => return Ok(None),
                        _ if self.matches_single(s, p, end)? => (s, p) = (s + 1, end),
                        _ => return Ok(None),
                    }
                }
            }
        }
    }

    /// Greedily matches the class at `p`, and backtracks until the rest of the pattern matches.
    fn match_greedy(
        &mut self,
        min: usize,
        mut s: usize,
        p: usize,
        end: usize,
    ) -> Result<Option<usize>, LibraryError> {
        while self.matches_single(s, p, end)? {
            s += 1;
        }
        loop {
            if let Some(end) = self.match_at(s, end + 1)? {
                return Ok(Some(end));
            }
            if s == min {
                return Ok(None);
            }
            s -= 1;
        }
    }

    fn match_lazy(
        &mut self,
        mut s: usize,
        p: usize,
        end: usize,
    ) -> Result<Option<usize>, LibraryError> {
        loop {
            if let Some(end) = self.match_at(s, end + 1)? {
                return Ok(Some(end));
            }
            if !self.matches_single(s, p, end)? {
                return Ok(None);
            }
            s += 1;
        }
    }

    fn capture(
        &mut self,
        capture: Capture,
        s: usize,
        p: usize,
    ) -> Result<Option<usize>, LibraryError> {
        if self.captures.len() == MAX_CAPTURES {
            return Err(LibraryError::error("too many captures"));
        }
        let n_captures = self.captures.len();
        self.captures.push(capture);
        let end = self.match_at(s, p)?;
        if end.is_none() {
            self.captures.truncate(n_captures);
        }
        Ok(end)
    }

    fn close_capture(&mut self, s: usize, p: usize) -> Result<Option<usize>, LibraryError> {
        let is_open = |capture: &Capture| matches!(capture, Capture::Open(_));
        let position = self.captures.iter().rposition(is_open);
        let open = position.and_then(|position| self.captures.get_mut(position));
        let Some(capture @ &mut Capture::Open(start)) = open else {
            return Err(LibraryError::error("invalid pattern capture"));
        };
        *capture = Capture::Text(start, s);
        let end = self.match_at(s, p)?;
        if end.is_none()
            && let Some(capture) = position.and_then(|position| self.captures.get_mut(position))
        {
            *capture = Capture::Open(start);
        }
        Ok(end)
    }

    /// Matches a back-reference such as `%1`.
    fn match_capture(&self, s: usize, digit: u8) -> Result<Option<usize>, LibraryError> {
        let position = usize::from(digit).checked_sub(usize::from(b'1'));
        let (start, end) = match position.and_then(|position| self.captures.get(position)) {
            Some(Capture::Text(start, end)) => (start, end),
            Some(Capture::Position(_)) => return Ok(None),
            _ => return Err(LibraryError::error("invalid capture index")),
        };
        let captured = self.text.get(*start..*end).unwrap_or_default();
        let rest = self.text.get(s..).unwrap_or_default();
        let found = rest.starts_with(captured).then_some(s + captured.len());
        self.meter.charge(captured.len())?;
        Ok(found)
    }

    /// Matches `%bxy`: an opening byte and everything up to the closing byte that balances it.
    fn match_balance(&self, s: usize, p: usize) -> Result<Option<usize>, LibraryError> {
        let Some((open, close)) = self.at(p).zip(self.at(p + 1)) else {
            return Err(LibraryError::error("unbalanced pattern"));
        };
        if self.text.get(s) != Some(&open) {
            return Ok(None);
        }
        let mut n_open = 1;
        for position in s + 1..self.text.len() {
            self.meter.charge(0)?;
            match self.text.get(position) {
                Some(byte) if *byte == close => {
                    n_open -= 1;
                    if n_open == 0 {
                        return Ok(Some(position + 1));
                    }
                }
                Some(byte) if *byte == open => n_open += 1,
                _ => {}
            }
        }
        Ok(None)
    }

    /// Returns the end of the character class that starts at `p`.
    fn class_end(&self, p: usize) -> Result<usize, LibraryError> {
        match self.at(p) {
            Some(b'%') if self.at(p + 1).is_none() => {
                Err(LibraryError::error("malformed pattern (ends with '%')"))
            }
            Some(b'%') => Ok(p + 2),
            Some(b'[') => {
                let mut p = if self.at(p + 1) == Some(b'^') { p + 2 } else { p + 1 };
                // A `]` in the first position is a member of the set.
                loop {
                    self.meter.charge(0)?;
                    match self.at(p) {
                        None => return Err(LibraryError::error("malformed pattern (missing ']')")),
                        Some(b'%') => p += 2,
                        Some(_) => p += 1,
                    }
                    if self.at(p) == Some(b']') {
                        return Ok(p + 1);
                    }
                }
            }
            _ => Ok(p + 1),
        }
    }

    /// Whether the byte at `s` is in the class that spans `p..end`.
    fn matches_single(&self, s: usize, p: usize, end: usize) -> Result<bool, LibraryError> {
        self.meter.charge(0)?;
        let Some(&byte) = self.text.get(s) else { return Ok(false) };
        match (self.at(p), self.at(p + 1)) {
            (Some(b'.'), _) => Ok(true),
            (Some(b'%'), Some(class)) => Ok(matches_class(byte, class)),
            (Some(b'['), _) => self.is_in_set(byte, p, end - 1),
            (one, _) => Ok(one == Some(byte)),
        }
    }

    /// Whether `byte` is in the set that starts at `p` and has its closing bracket at `last`.
    fn is_in_set(&self, byte: u8, mut p: usize, last: usize) -> Result<bool, LibraryError> {
        let is_negated = self.at(p + 1) == Some(b'^');
        p += if is_negated { 2 } else { 1 };
        while p < last {
            self.meter.charge(0)?;
            let (one, next) = (self.at(p).unwrap_or(0), self.at(p + 1).unwrap_or(0));
            if one == b'%' {
                if matches_class(byte, next) {
                    return Ok(!is_negated);
                }
                p += 2;
            } else if next == b'-' && p + 2 < last {
                if (one..=self.at(p + 2).unwrap_or(0)).contains(&byte) {
                    return Ok(!is_negated);
                }
                p += 3;
            } else {
                if one == byte {
                    return Ok(!is_negated);
                }
                p += 1;
            }
        }
        Ok(is_negated)
    }
}

/// Whether `byte` is in a class such as `%a`. An upper-case letter selects the complement.
fn matches_class(byte: u8, class: u8) -> bool {
    let is_member = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_member != class.is_ascii_uppercase()
}
