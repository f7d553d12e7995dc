//! Pure. Sets many paths of a document, each in the result of those before it.
//!
//! New values are collected behind the document, where later paths can enter them too. Positions
//! therefore never move, and the text is put together once.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::budget::Budget;
use crate::edit::{Edit, check_depth, check_size};
use crate::error::Error;
use crate::finder::Finder;
use crate::normalize::Fragment;
use crate::path::{Child, Path, Step};
use crate::scan::between;
use crate::select::select;
use crate::value::{Type, Value};

/// A document with changes that have yet to be spliced into it.
#[derive(Default)]
pub struct Draft<'a> {
    texts: Texts<'a>,
    /// By position, and then by the order in which members were added there, from 1. Each holds the
    /// length of the old text, and where the new one is.
    splices: BTreeMap<(usize, usize), (usize, Range<usize>)>,
    /// Where the values of added members are, by the position of the closing brace and the name.
    added: BTreeMap<(usize, Vec<u8>), Range<usize>>,
    finder: Finder,
    /// The size of the result.
    n_bytes: usize,
}

/// The document and the new text, whose positions follow those of the document.
#[derive(Default)]
struct Texts<'a> {
    old: Cow<'a, [u8]>,
    new: Vec<u8>,
}

impl Texts<'_> {
    fn get(&self, Range { start, end }: Range<usize>) -> &[u8] {
        match start.checked_sub(self.old.len()) {
            Some(start) => between(&self.new, start, end - self.old.len()),
            None => between(&self.old, start, end),
        }
    }

    fn push(&mut self, text: &[u8]) -> Range<usize> {
        let start = self.old.len() + self.new.len();
        self.new.extend_from_slice(text);
        start..start + text.len()
    }
}

/// Where a path of single names and indexes leads.
enum Place<'p> {
    /// To the value whose first version has these positions.
    Value(Range<usize>),
    /// To a missing member of the object with these positions.
    Member(Range<usize>, &'p [u8]),
    Nowhere,
}

impl<'a> Draft<'a> {
    /// Starts to change a normalized document.
    pub fn new(document: impl Into<Cow<'a, [u8]>>) -> Self {
        let old = document.into();
        Self { n_bytes: old.len(), texts: Texts { old, new: Vec::new() }, ..Self::default() }
    }

    /// Replaces the matches of a path, or else adds the member that it names. Returns whether it
    /// has done either.
    ///
    /// # Errors
    /// Like [`Edit::replace`], [`Edit::add`] and [`Edit::apply`]. The draft is then unusable.
    pub fn set(
        &mut self,
        path: &Path,
        new: &Fragment,
        budget: &mut dyn Budget,
    ) -> Result<bool, Error> {
        let children = path.steps.iter().map(Step::only_child).collect::<Option<Vec<_>>>();
        let is_full = self.texts.new.len() > budget.max_document_bytes()
            || self.splices.len() + self.added.len() > budget.max_matches();
        if is_full || children.is_none() {
            *self = Self::new(std::mem::take(self).finish(budget)?);
        }
        let Some(children) = children else { return self.set_matches(path, new, budget) };
        let max_bytes = budget.max_document_bytes().max(self.n_bytes);
        match self.locate(&children, budget)? {
            Place::Value(old) => {
                self.n_bytes = self.n_bytes + new.text.len() - self.take_splices(old.clone());
                self.splices.insert((old.start, 0), (old.len(), self.texts.push(&new.text)));
            }
            Place::Member(object, name) => self.add(object, name, new),
            Place::Nowhere if matches!(children.last(), Some(Child::Element(_))) => {
                return Err(Error::NoSuchElement);
            }
            Place::Nowhere => return Ok(false),
        }
        check_depth(children.len() + new.depth)?;
        check_size(self.n_bytes, max_bytes).map(|()| true)
    }

    /// Returns the changed document.
    ///
    /// # Errors
    /// Fails if the budget is used up.
    pub fn finish(self, budget: &mut dyn Budget) -> Result<Cow<'a, [u8]>, Error> {
        if self.splices.is_empty() {
            return Ok(self.texts.old);
        }
        budget.spend(self.n_bytes)?;
        let mut out = Vec::with_capacity(self.n_bytes);
        self.write(0..self.texts.old.len(), &mut out);
        Ok(out.into())
    }

    /// Sets a path that can have several matches. There must be no splices.
    fn set_matches(
        &mut self,
        path: &Path,
        new: &Fragment,
        budget: &mut dyn Budget,
    ) -> Result<bool, Error> {
        let mut edit = Edit::new(&self.texts.old);
        let matches = select(&self.texts.old, path, budget)?;
        matches.into_iter().try_for_each(|old| edit.replace(old, new))?;
        if edit.is_empty() {
            return Err(Error::NotStatic);
        }
        *self = Self::new(edit.apply(budget)?);
        Ok(true)
    }

    fn locate<'p>(
        &mut self,
        children: &[Child<'p>],
        budget: &mut dyn Budget,
    ) -> Result<Place<'p>, Error> {
        let mut first = 0..self.texts.old.len();
        for (depth, child) in children.iter().enumerate() {
            let current =
                self.splices.get(&(first.start, 0)).map_or(&first, |(_, new)| new).clone();
            let text = self.texts.get(current.clone());
            let value = Value { text, name: &[], start: current.start, depth };
            let found = match *child {
                Child::Member(name) => self.finder.member(value, name, budget)?,
                Child::Element(index) => self.finder.element(value, index, budget)?,
            };
            first = match (found, *child) {
                (Some(found), _) => found.start..found.end(),
                (None, Child::Member(name)) if value.kind() == Type::Object => {
                    match self.added.get(&(value.last(), name.to_vec())) {
                        Some(added) => added.clone(),
                        None if depth + 1 == children.len() => {
                            return Ok(Place::Member(current, name));
                        }
                        None => return Ok(Place::Nowhere),
                    }
                }
                (None, _) => return Ok(Place::Nowhere),
            };
        }
        Ok(Place::Value(first))
    }

    fn add(&mut self, object: Range<usize>, name: &[u8], new: &Fragment) {
        let brace = object.end - 1;
        let is_first =
            object.len() == 2 && self.splices.range((brace, 1)..(object.end, 0)).next().is_none();
        let comma: &[u8] = if is_first { b"" } else { b"," };
        let start = self.texts.push(&[comma, name, b":"].concat()).start;
        let value = self.texts.push(&new.text);
        self.n_bytes += value.end - start;
        self.splices.insert((brace, self.added.len() + 1), (0, start..value.end));
        self.added.insert((brace, name.to_vec()), value);
    }

    /// Removes the splices of some text, and returns the size that it had with them.
    fn take_splices(&mut self, text: Range<usize>) -> usize {
        let inside = self.splices.extract_if((text.start, 0)..(text.end, 0), |_, _| true);
        Vec::from_iter(inside)
            .into_iter()
            .fold(text.len(), |n_bytes, (_, (n_old, new))| n_bytes + self.take_splices(new) - n_old)
    }

    /// Appends some text with its splices. These nest no deeper than the document.
    fn write(&self, text: Range<usize>, out: &mut Vec<u8>) {
        let mut copied = text.start;
        for ((at, _), (n_old, new)) in self.splices.range((text.start, 0)..(text.end, 0)) {
            out.extend_from_slice(self.texts.get(copied..*at));
            self.write(new.clone(), out);
            copied = at + n_old;
        }
        out.extend_from_slice(self.texts.get(copied..text.end));
    }
}
