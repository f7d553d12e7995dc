//! Pure. A value in a normalized document, and the values inside it.

use std::borrow::Cow;
use std::iter;

use crate::budget::MAX_DEPTH;
use crate::number::Number;
use crate::scan::{between, string_end, tail, value_end};
use crate::string::unquote;

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// `null`.
    Null,
    /// `true` or `false`.
    Boolean,
    /// An integer or a floating-point number.
    Number,
    /// A string.
    String,
    /// An array.
    Array,
    /// An object.
    Object,
}

/// A range of a document's text that holds one value.
#[derive(Clone, Copy, Debug)]
pub struct Value<'a> {
    pub(crate) text: &'a [u8],
    /// The name, in quotes, if this is a member of an object. Otherwise it is empty.
    pub(crate) name: &'a [u8],
    /// The position of the text in the document.
    pub(crate) start: usize,
    /// The number of arrays and objects around the value.
    pub(crate) depth: usize,
}

impl<'a> Value<'a> {
    /// The whole of a normalized document.
    pub const fn root(text: &'a [u8]) -> Self {
        Self { text, name: &[], start: 0, depth: 0 }
    }

    /// Whether the value is the whole document.
    pub const fn is_root(self) -> bool {
        self.depth == 0
    }

    /// The normalized text.
    pub const fn text(self) -> &'a [u8] {
        self.text
    }

    /// The type.
    pub const fn kind(self) -> Type {
        match self.text.first() {
            Some(b'{') => Type::Object,
            Some(b'[') => Type::Array,
            Some(b'"') => Type::String,
            Some(b't' | b'f') => Type::Boolean,
            Some(b'-' | b'0'..=b'9') => Type::Number,
            _ => Type::Null,
        }
    }

    /// The name that JSON.TYPE reports.
    pub fn type_name(self) -> &'static str {
        match self.kind() {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Number if self.text.iter().any(|it| matches!(it, b'.' | b'e')) => "number",
            Type::Number => "integer",
            Type::String => "string",
            Type::Array => "array",
            Type::Object => "object",
        }
    }

    /// The number, if the value is one.
    pub fn number(self) -> Option<Number> {
        if self.kind() == Type::Number { Number::parse(self.text) } else { None }
    }

    /// The content of a string, without escapes.
    pub fn content(self) -> Cow<'a, [u8]> {
        unquote(self.text)
    }

    /// The name of a member, without escapes.
    pub fn name(self) -> Cow<'a, [u8]> {
        unquote(self.name)
    }

    /// Whether the value is an array or an object.
    pub const fn is_container(self) -> bool {
        matches!(self.kind(), Type::Array | Type::Object)
    }

    /// The elements of an array or the members of an object. Other values have none.
    pub fn children(self) -> impl Iterator<Item = Self> {
        // The limit ends every recursion, even in damaged text.
        self.children_at(if self.is_container() && self.depth < MAX_DEPTH { 1 } else { usize::MAX })
    }

    /// A child, and those that follow it.
    pub(crate) fn children_from(self, first: Self) -> impl Iterator<Item = Self> {
        iter::once(first).chain(self.children_at(first.end() - self.start + 1))
    }

    fn children_at(self, mut at: usize) -> impl Iterator<Item = Self> {
        iter::from_fn(move || {
            let child = self.child_at(at)?;
            at = child.end() - self.start + 1;
            Some(child)
        })
    }

    /// The children that remain after a removal. As in RedisJSON, whose clients' tests compare the
    /// text, the last member of an object takes the place of a removed one.
    pub(crate) fn children_without(
        self,
        is_removed: impl Fn(Self) -> bool,
    ) -> impl Iterator<Item = Self> {
        let mut n_places = usize::MAX;
        let mut moved = Vec::new();
        if self.kind() == Type::Object {
            n_places = self.children().filter(|it| !is_removed(*it)).count();
            let last = self.children().skip(n_places).filter(|it| !is_removed(*it));
            moved.extend(last.map(|it| it.item_start() - self.start));
        }
        self.children().take(n_places).filter_map(move |child| {
            if is_removed(child) { self.child_at(moved.pop()?) } else { Some(child) }
        })
    }

    /// The child that starts, with its name, at this position in the text of a container.
    #[inline]
    fn child_at(self, at: usize) -> Option<Self> {
        self.child_with_end(at, value_end)
    }

    /// Like [`Self::child_at`]. `end` gets the text and the start of the value, and finds its end.
    #[inline]
    fn child_with_end(self, at: usize, end: impl Fn(&[u8], usize) -> usize) -> Option<Self> {
        let inside = between(self.text, 0, self.text.len().checked_sub(1)?);
        inside.get(at)?;
        let mut name: &[u8] = &[];
        let mut start = at;
        if self.kind() == Type::Object {
            name = between(inside, at, string_end(inside, at));
            start += name.len() + 1;
        }
        let text = inside.get(start..end(inside, start))?;
        Some(Self { text, name, start: self.start + start, depth: self.depth + 1 })
    }

    /// Finds the member of an object by its name in quotes.
    pub(crate) fn member(self, name: &[u8]) -> Option<Self> {
        if self.kind() == Type::Object { self.children().find(|it| it.name == name) } else { None }
    }

    /// The position in the document at which the name starts, or the value if it has none.
    pub(crate) const fn item_start(self) -> usize {
        if self.name.is_empty() { self.start } else { self.start - self.name.len() - 1 }
    }

    /// The position in the document after the value.
    pub(crate) const fn end(self) -> usize {
        self.start + self.text.len()
    }

    /// The position in the document of the closing bracket or quote.
    pub(crate) const fn last(self) -> usize {
        self.start + self.text.len().saturating_sub(1)
    }
}

/// Finds the children of a container without scanning them. It takes eight bytes for each.
pub(crate) struct ChildIndex {
    /// Where each child starts and ends in the container's text. Members are sorted by name. No
    /// name in quotes is a prefix of another, so the texts from their starts on have that order.
    spans: Vec<(u32, u32)>,
}

impl ChildIndex {
    pub(crate) fn new(container: Value<'_>) -> Self {
        let offset = |at: usize| u32::try_from(at - container.start).unwrap_or(u32::MAX);
        let spans = container.children().map(|it| (offset(it.item_start()), offset(it.end())));
        let mut spans = Vec::from_iter(spans);
        if container.kind() == Type::Object {
            spans.sort_unstable_by_key(|(at, _)| tail(container.text, *at as usize));
        }
        Self { spans }
    }

    pub(crate) const fn len(&self) -> usize {
        self.spans.len()
    }

    /// Returns an element by its position, or a member by its rank among the names.
    pub(crate) fn get<'a>(&self, container: Value<'a>, rank: usize) -> Option<Value<'a>> {
        let (at, end) = *self.spans.get(rank)?;
        container.child_with_end(at as usize, |_, _| end as usize)
    }

    /// Finds a member by its name in quotes. Also returns its rank among the names.
    pub(crate) fn find<'a>(&self, object: Value<'a>, name: &[u8]) -> Option<(usize, Value<'a>)> {
        let text_from = |(at, _): &(u32, u32)| tail(object.text, *at as usize);
        let rank = self.spans.partition_point(|span| text_from(span) < name);
        let is_found = text_from(self.spans.get(rank)?).starts_with(name);
        if is_found { Some((rank, self.get(object, rank)?)) } else { None }
    }
}

/// Converts an index, which counts from the end if it is negative, to one from 0 to `length`.
pub(crate) fn clamp_index(index: i64, length: usize) -> usize {
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    if index < 0 { length.saturating_sub(distance) } else { distance.min(length) }
}
