//! Pure. Parses paths in RedisJSON's two syntaxes. Its JSONPath predates RFC 9535, and accepts
//! forms such as `$.a-b`, `$.list.[0]` and `=~`. A legacy path is a JSONPath without its `$`.

use std::borrow::Cow;

use crate::budget::{Budget, MAX_FILTER_DEPTH, MAX_PATH_BYTES};
use crate::error::Error;
use crate::normalize::normalize;
use crate::pattern::Pattern;
use crate::scan::{between, tail};
use crate::string::{quote, unquote};

/// Maximum size of all compiled regular expressions in a path, in bytes.
const MAX_PATTERNS_BYTES: usize = 1 << 20;

/// A parsed path.
#[derive(Debug)]
pub struct Path {
    is_legacy: bool,
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug)]
pub(crate) struct Step {
    /// Whether the selector also applies to all descendants, as after `..`.
    pub(crate) is_recursive: bool,
    pub(crate) selector: Selector,
}

/// A single name, as a normalized string, or a single index.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Child<'a> {
    Member(&'a [u8]),
    Element(i64),
}

impl Step {
    /// What the step selects, unless that can be several values.
    pub(crate) fn only_child(&self) -> Option<Child<'_>> {
        match &self.selector {
            _ if self.is_recursive => None,
            Selector::Names(names) => names.as_array().map(|[name]| Child::Member(name)),
            Selector::Indexes(indexes) => indexes.as_array().map(|[index]| Child::Element(*index)),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(crate) enum Selector {
    All,
    /// The names, as normalized strings.
    Names(Vec<Vec<u8>>),
    Indexes(Vec<i64>),
    Slice {
        start: i64,
        end: i64,
        step: usize,
    },
    Filter(Box<Filter>),
}

#[derive(Debug)]
pub(crate) enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    Exists(Term),
    Compare(Term, Comparison, Term),
    Matches(Term, Pattern),
    /// Like `Matches`, with an expression that is in the document.
    MatchesTerm(Term, Term),
}

impl Filter {
    /// Whether this is a single test that has the same result for every candidate.
    pub(crate) const fn is_constant(&self) -> bool {
        let (left, right) = match self {
            Self::Any(_) | Self::All(_) => return false,
            Self::Exists(term) | Self::Matches(term, _) => (term, term),
            Self::Compare(left, _, right) | Self::MatchesTerm(left, right) => (left, right),
        };
        !matches!(left, Term::Current(_)) && !matches!(right, Term::Current(_))
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Debug)]
pub(crate) enum Term {
    /// Normalized text.
    Literal(Vec<u8>),
    /// A path from `@`.
    Current(Vec<Step>),
    /// A path from `$`.
    Root(Vec<Step>),
}

impl Path {
    /// Parses a path in either syntax.
    ///
    /// # Errors
    /// Fails if the path is malformed or over a limit, or if the budget is used up.
    pub fn parse(given: &[u8], budget: &mut dyn Budget) -> Result<Self, Error> {
        if given.len() > MAX_PATH_BYTES {
            return Err(Error::PathTooComplex);
        }
        let is_legacy = Self::has_legacy_syntax(given);
        let text: Cow<'_, [u8]> = match given {
            _ if !is_legacy => given.into(),
            b"." => b"$".into(),
            [b'.', ..] => [b"$", given].concat().into(),
            _ => [b"$.", given].concat().into(),
        };
        budget.spend(text.len())?;
        let mut parser = Parser { text: &text, at: 1, depth: 0, patterns_bytes: 0, budget };
        if let Err(error) = str::from_utf8(&text) {
            return Err(Error::Path { position: error.valid_up_to(), expected: "UTF-8" });
        }
        let steps = parser.steps()?;
        if parser.peek().is_some() {
            return Err(parser.expected("'.' or '['; write other names as ['name']"));
        }
        Ok(Self { is_legacy, steps })
    }

    /// Like [`Self::is_legacy`], for a path that has not been parsed.
    pub const fn has_legacy_syntax(given: &[u8]) -> bool {
        !matches!(given, [b'$'] | [b'$', b'.' | b'[', ..])
    }

    /// Whether the path has the legacy syntax, for which commands reply with a single result.
    pub const fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Whether the path is `$` or `.`.
    pub const fn is_root(&self) -> bool {
        self.steps.is_empty()
    }
}

struct Parser<'a> {
    text: &'a [u8],
    at: usize,
    /// The number of open filters and parentheses.
    depth: usize,
    patterns_bytes: usize,
    budget: &'a mut dyn Budget,
}

impl<'a> Parser<'a> {
    const fn expected(&self, expected: &'static str) -> Error {
        Error::Path { position: self.at, expected }
    }

    /// Skips spaces, and returns the byte after them.
    fn peek(&mut self) -> Option<u8> {
        self.take_while(|byte| byte == b' ');
        self.text.get(self.at).copied()
    }

    fn take_while(&mut self, accepts: impl Fn(u8) -> bool) -> &'a [u8] {
        let start = self.at;
        self.at += tail(self.text, start).iter().take_while(|byte| accepts(**byte)).count();
        between(self.text, start, self.at)
    }

    /// Skips `token` if it is next.
    fn take(&mut self, token: &str) -> bool {
        self.peek();
        let is_next = tail(self.text, self.at).starts_with(token.as_bytes());
        if is_next {
            self.at += token.len();
        }
        is_next
    }

    /// Parses one or more items with a separator between them.
    fn list<T>(
        &mut self,
        separator: &str,
        mut item: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = vec![item(self)?];
        while self.take(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn steps(&mut self) -> Result<Vec<Step>, Error> {
        let mut steps = Vec::new();
        loop {
            let is_recursive = self.take("..");
            let has_dot = is_recursive || self.take(".");
            let selector = match self.peek() {
                Some(b'[') => self.bracket()?,
                // Directly after `@` or `$` in a filter, the dot is optional.
                _ if !has_dot && !steps.is_empty() => return Ok(steps),
                Some(b'*') => {
                    self.at += 1;
                    Selector::All
                }
                Some(byte) if is_name_byte(byte) => {
                    Selector::Names(vec![quote(self.take_while(is_name_byte))])
                }
                _ if has_dot => return Err(self.expected("a name, '*' or '['")),
                _ => return Ok(steps),
            };
            steps.push(Step { is_recursive, selector });
        }
    }

    fn bracket(&mut self) -> Result<Selector, Error> {
        self.at += 1;
        let selector = if self.take("*") {
            Selector::All
        } else if self.take("?") {
            Selector::Filter(Box::new(self.filter()?))
        } else if let Some(b'"' | b'\'') = self.peek() {
            Selector::Names(self.list(",", Self::string)?)
        } else {
            self.indexes_or_slice()?
        };
        if self.take("]") { Ok(selector) } else { Err(self.expected("']'")) }
    }

    fn indexes_or_slice(&mut self) -> Result<Selector, Error> {
        let first = self.at;
        let start = self.integer()?;
        if !self.take(":") {
            self.at = first;
            let index =
                |it: &mut Self| it.integer()?.ok_or(it.expected("an index or a name in quotes"));
            return self.list(",", index).map(Selector::Indexes);
        }
        let end = self.integer()?.unwrap_or(i64::MAX);
        let step = if self.take(":") { self.integer()? } else { None };
        let step = usize::try_from(step.unwrap_or(1)).ok().filter(|step| *step > 0);
        let step = step.ok_or(self.expected("a positive step"))?;
        Ok(Selector::Slice { start: start.unwrap_or(0), end, step })
    }

    fn integer(&mut self) -> Result<Option<i64>, Error> {
        self.peek();
        let text = self.take_while(|byte| byte == b'-' || byte.is_ascii_digit());
        if text.is_empty() {
            return Ok(None);
        }
        let integer = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
        integer.map(Some).ok_or(self.expected("an integer of 64 bits"))
    }

    /// Returns a normalized string. A backslash escapes only itself and the string's quote.
    fn string(&mut self) -> Result<Vec<u8>, Error> {
        let Some(delimiter @ (b'"' | b'\'')) = self.peek() else {
            return Err(self.expected("a name in quotes"));
        };
        let mut content = Vec::new();
        loop {
            self.at += 1;
            match *tail(self.text, self.at) {
                [b'\\', byte, ..] if byte == delimiter || byte == b'\\' => {
                    content.push(byte);
                    self.at += 1;
                }
                [byte, ..] if byte == delimiter => break,
                [byte, ..] => content.push(byte),
                [] => return Err(self.expected("a closing quote")),
            }
        }
        self.at += 1;
        Ok(quote(&content))
    }

    fn filter(&mut self) -> Result<Filter, Error> {
        if self.depth == MAX_FILTER_DEPTH {
            return Err(Error::PathTooComplex);
        }
        self.depth += 1;
        let alternatives = self.list("||", |it| it.list("&&", Self::condition).map(Filter::All))?;
        self.depth -= 1;
        Ok(Filter::Any(alternatives))
    }

    fn condition(&mut self) -> Result<Filter, Error> {
        const COMPARISONS: [(&str, Comparison); 6] = [
            ("==", Comparison::Equal),
            ("!=", Comparison::NotEqual),
            ("<=", Comparison::LessOrEqual),
            ("<", Comparison::Less),
            (">=", Comparison::GreaterOrEqual),
            (">", Comparison::Greater),
        ];
        if self.take("(") {
            let filter = self.filter()?;
            return if self.take(")") { Ok(filter) } else { Err(self.expected("')'")) };
        }
        let left = self.term()?;
        if self.take("=~") {
            return Ok(match self.term()? {
                Term::Literal(text) if text.starts_with(b"\"") => {
                    Filter::Matches(left, self.pattern(&unquote(&text))?)
                }
                right => Filter::MatchesTerm(left, right),
            });
        }
        Ok(match COMPARISONS.into_iter().find(|(token, _)| self.take(token)) {
            Some((_, comparison)) => Filter::Compare(left, comparison, self.term()?),
            None => Filter::Exists(left),
        })
    }

    fn pattern(&mut self, source: &[u8]) -> Result<Pattern, Error> {
        let pattern = Pattern::compile(source, self.budget)?;
        let pattern = pattern.ok_or(self.expected("a valid regular expression before it"))?;
        self.patterns_bytes += pattern.n_bytes();
        if self.patterns_bytes <= MAX_PATTERNS_BYTES {
            Ok(pattern)
        } else {
            Err(Error::PatternTooCostly)
        }
    }

    fn term(&mut self) -> Result<Term, Error> {
        if self.take("@") {
            self.steps().map(Term::Current)
        } else if self.take("$") {
            self.steps().map(Term::Root)
        } else if let Some(b'"' | b'\'') = self.peek() {
            self.string().map(Term::Literal)
        } else {
            let error = self.expected("'@', '$', a string, a number, true, false or null");
            let word = self.take_while(|it| it.is_ascii_alphanumeric() || b"+-.".contains(&it));
            normalize(word).map(Term::Literal).map_err(|_| error)
        }
    }
}

/// Whether a byte may be part of a name without quotes.
fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_-$@:/#%+~^`".contains(&byte)
}
