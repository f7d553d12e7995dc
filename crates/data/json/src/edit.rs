//! Pure. Changes a document by splicing its text.
//!
//! All changes of one edit refer to the original document. A value that is selected twice changes
//! once, and a change inside a value that is replaced or removed has no effect.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::iter::Peekable;
use std::ops::Range;

use crate::budget::{Budget, MAX_DEPTH};
use crate::error::Error;
use crate::merge::merge;
use crate::normalize::Fragment;
use crate::number::Number;
use crate::path::{Path, Selector, Step};
use crate::scan::{between, tail};
use crate::select::Document;
use crate::value::{Type, Value, clamp_index};

/// Values to insert into arrays.
#[derive(Debug)]
pub struct Elements {
    /// The values, with a comma before and after each.
    text: Vec<u8>,
    count: usize,
    depth: usize,
}

impl Elements {
    /// Normalizes one or more values.
    ///
    /// # Errors
    /// Like [`Fragment::parse`]. The values must also fit into a document together.
    pub fn parse<'a>(
        texts: impl IntoIterator<Item = &'a [u8]>,
        budget: &mut dyn Budget,
    ) -> Result<Self, Error> {
        let mut elements = Self { text: vec![b','], count: 0, depth: 0 };
        for text in texts {
            let fragment = Fragment::parse(text, budget)?;
            check_size(elements.text.len() + fragment.text.len(), budget.max_document_bytes())?;
            elements.text.extend(fragment.text);
            elements.text.push(b',');
            elements.count += 1;
            elements.depth = elements.depth.max(fragment.depth);
        }
        Ok(elements)
    }
}

/// The changes that one command makes to a document. The values passed to it must be from that
/// document. New text is shared among the changes until their size is known to be acceptable.
#[derive(Debug)]
pub struct Edit<'a> {
    document: &'a [u8],
    splices: Vec<(Range<usize>, Cow<'a, [u8]>)>,
}

impl<'a> Edit<'a> {
    /// Starts to edit a normalized document.
    pub const fn new(document: &'a [u8]) -> Self {
        Self { document, splices: Vec::new() }
    }

    /// Whether no change has been requested.
    pub const fn is_empty(&self) -> bool {
        self.splices.is_empty()
    }

    fn splice(&mut self, range: Range<usize>, text: impl Into<Cow<'a, [u8]>>) {
        self.splices.push((range, text.into()));
    }

    fn cut(&mut self, range: Range<usize>) {
        self.splice(range, b"");
    }

    /// Replaces a value. Fails with [`Error::TooDeep`].
    pub fn replace(&mut self, target: Value<'_>, new: &'a Fragment) -> Result<(), Error> {
        check_depth(target.depth + new.depth)?;
        self.splice(target.start..target.end(), &new.text);
        Ok(())
    }

    /// Replaces a value with a number.
    pub fn set_number(&mut self, target: Value<'_>, number: Number) {
        self.splice(target.start..target.end(), number.to_text());
    }

    /// Inverts a Boolean, and returns the result.
    pub fn toggle(&mut self, boolean: Value<'_>) -> bool {
        let result = boolean.text != b"true";
        self.splice(boolean.start..boolean.end(), if result { "true" } else { "false" }.as_bytes());
        result
    }

    /// Appends one string to another.
    pub fn append_string(&mut self, string: Value<'_>, suffix: Value<'a>) {
        let content = between(suffix.text, 1, suffix.text.len().saturating_sub(1));
        self.splice(string.last()..string.last(), content);
    }

    /// Adds the member that `path` names, if its object exists and lacks it.
    ///
    /// # Errors
    /// Fails if the path could have several matches or names a missing element, or at a limit.
    pub fn add(
        &mut self,
        path: &Path,
        new: &'a Fragment,
        budget: &mut dyn Budget,
    ) -> Result<(), Error> {
        if path.steps.iter().any(|step| step.only_child().is_none()) {
            return Err(Error::NotStatic);
        }
        let Some((Step { selector: Selector::Names(names), .. }, parent)) = path.steps.split_last()
        else {
            let is_missing = Document::new(self.document).follow(&path.steps, budget)?.is_empty();
            return if is_missing { Err(Error::NoSuchElement) } else { Ok(()) };
        };
        for (object, name) in
            Document::new(self.document).follow(parent, budget)?.into_iter().zip(names)
        {
            if object.kind() == Type::Object && object.member(name).is_none() {
                check_depth(object.depth + 1 + new.depth)?;
                let comma: &[u8] = if object.text == b"{}" { b"" } else { b"," };
                // The name is inserted before the brace, which the value then replaces.
                self.splice(object.last()..object.last(), [comma, name, b":"].concat());
                self.splice(object.last()..object.end(), &new.text);
                self.splice(object.end()..object.end(), b"}");
            }
        }
        Ok(())
    }

    /// Inserts elements before `index`, which counts from the end if it is negative, or else
    /// appends them. Returns the array's new length.
    ///
    /// # Errors
    /// Fails with [`Error::OutOfBounds`] or [`Error::TooDeep`].
    pub fn insert(
        &mut self,
        array: Value<'_>,
        index: Option<i64>,
        new: &'a Elements,
    ) -> Result<usize, Error> {
        check_depth(array.depth + 1 + new.depth)?;
        let length = array.children().count();
        if index.is_some_and(|index| index.unsigned_abs() > length as u64) {
            return Err(Error::OutOfBounds);
        }
        match index.and_then(|index| array.children().nth(clamp_index(index, length))) {
            Some(next) => self.splice(next.start..next.start, tail(&new.text, 1)),
            None => {
                let text = between(&new.text, usize::from(length == 0), new.text.len() - 1);
                self.splice(array.last()..array.last(), text);
            }
        }
        Ok(length + new.count)
    }

    /// Removes and returns the element that is nearest to `index`, unless the array is empty.
    pub fn pop<'v>(&mut self, array: Value<'v>, index: i64) -> Option<Value<'v>> {
        let length = array.children().count();
        let element =
            array.children().nth(clamp_index(index, length).min(length.checked_sub(1)?))?;
        self.cut_element(element.start..element.end());
        Some(element)
    }

    /// Keeps only the elements from `start` to `stop`, inclusive. Returns how many those are.
    pub fn trim(&mut self, array: Value<'_>, start: i64, stop: i64) -> usize {
        let length = array.children().count();
        let start = clamp_index(start, length);
        let n_kept = (clamp_index(stop, length) + 1).min(length).saturating_sub(start);
        let mut kept = array.children().skip(start).take(n_kept);
        match kept.next() {
            Some(first) => {
                self.cut(array.start + 1..first.start);
                self.cut(kept.last().unwrap_or(first).end()..array.last());
            }
            None => self.cut(array.start + 1..array.last()),
        }
        n_kept
    }

    /// Empties the containers among `targets`, and sets the numbers to 0. Returns how many change.
    pub fn clear(&mut self, targets: Vec<Value<'_>>) -> usize {
        let n_before = self.splices.len();
        for target in outermost(targets) {
            if target.is_container() && target.text.len() > 2 {
                self.cut(target.start + 1..target.last());
            } else if target.number().is_some_and(|number| number.to_float() != 0.0) {
                self.set_number(target, Number::Integer(0));
            }
        }
        self.splices.len() - n_before
    }

    /// Removes members and elements, but not the root. Returns how many, without those in others.
    ///
    /// # Errors
    /// Fails if the budget is used up.
    pub fn remove(
        &mut self,
        mut targets: Vec<Value<'_>>,
        budget: &mut dyn Budget,
    ) -> Result<usize, Error> {
        targets.retain(|target| !target.is_root());
        let targets = outermost(targets);
        if !targets.is_empty() {
            let mut text = Vec::with_capacity(self.document.len());
            copy_without(Value::root(self.document), &targets, &mut text, budget)?;
            text.shrink_to_fit();
            self.splice(0..self.document.len(), text);
        }
        Ok(targets.len())
    }

    /// Cuts an element out of an array, with one of the commas around it.
    fn cut_element(&mut self, Range { start, end }: Range<usize>) {
        if between(self.document, 0, start).ends_with(b",") {
            self.cut(start - 1..end);
        } else {
            self.cut(start..end + usize::from(tail(self.document, end).starts_with(b",")));
        }
    }

    /// Applies a merge patch to each target. A target inside another is patched first.
    ///
    /// # Errors
    /// Fails if the result is too deep or too large, or if the budget is used up.
    pub fn merge(
        &mut self,
        mut targets: Vec<Value<'_>>,
        patch: &'a Fragment,
        budget: &mut dyn Budget,
    ) -> Result<(), Error> {
        if patch.value().kind() != Type::Object {
            return targets.into_iter().try_for_each(|target| self.replace(target, patch));
        }
        targets.sort_unstable_by_key(|target| target.start);
        targets.dedup_by_key(|target| target.start);
        self.merge_within(0, &mut targets.into_iter().peekable(), patch, &mut 0, budget)
    }

    /// Patches the next targets that lie in this edit's text, which starts at `offset` in their
    /// document. `n_held_bytes` is the size of all results that wait to be spliced.
    fn merge_within<'v>(
        &mut self,
        offset: usize,
        targets: &mut Peekable<impl Iterator<Item = Value<'v>>>,
        patch: &Fragment,
        n_held_bytes: &mut usize,
        budget: &mut dyn Budget,
    ) -> Result<(), Error> {
        while let Some(target) = targets.next_if(|it| it.start < offset + self.document.len()) {
            check_depth(target.depth + patch.depth)?;
            let n_held_outside = *n_held_bytes;
            let mut inner = Edit::new(target.text);
            inner.merge_within(target.start, targets, patch, n_held_bytes, budget)?;
            let text =
                if inner.is_empty() { Cow::from(target.text) } else { inner.apply(budget)?.into() };
            let max_bytes = self.max_bytes(budget);
            let mut merged = Vec::with_capacity(text.len());
            merge(Some(Value::root(&text)), patch.value(), &mut merged, max_bytes, budget)?;
            merged.shrink_to_fit();
            *n_held_bytes = n_held_outside + merged.len();
            check_size(*n_held_bytes, max_bytes)?;
            self.splice(target.start - offset..target.end() - offset, merged);
        }
        Ok(())
    }

    /// A document that was stored under a higher limit may still shrink.
    fn max_bytes(&self, budget: &dyn Budget) -> usize {
        budget.max_document_bytes().max(self.document.len())
    }

    /// Returns the changed document.
    ///
    /// # Errors
    /// Fails, before it allocates the result, if that would be too large.
    pub fn apply(mut self, budget: &mut dyn Budget) -> Result<Vec<u8>, Error> {
        self.splices.sort_unstable_by_key(|(range, _)| {
            (range.start, !range.is_empty(), Reverse(range.end))
        });
        self.splices.dedup_by(|(next, _), (kept, _)| next == kept || next.start < kept.end);
        let n_bytes = self.splices.iter().fold(self.document.len(), |n_bytes, (range, text)| {
            n_bytes.saturating_add(text.len()).saturating_sub(range.len())
        });
        check_size(n_bytes, self.max_bytes(budget))?;
        budget.spend(n_bytes)?;
        if let [(range, Cow::Owned(text))] = &mut self.splices[..]
            && range.len() == self.document.len()
        {
            return Ok(std::mem::take(text));
        }
        let mut out = Vec::with_capacity(n_bytes);
        let mut copied = 0;
        for (range, text) in self.splices {
            out.extend_from_slice(between(self.document, copied, range.start));
            out.extend_from_slice(&text);
            copied = range.end;
        }
        out.extend_from_slice(tail(self.document, copied));
        Ok(out)
    }
}

/// Appends a value to `out`, without the `removed` values, which are in the order of the document.
fn copy_without(
    value: Value<'_>,
    removed: &[Value<'_>],
    out: &mut Vec<u8>,
    budget: &mut dyn Budget,
) -> Result<(), Error> {
    budget.spend(value.text.len())?;
    let next = removed.get(removed.partition_point(|it| it.start <= value.start));
    if next.is_none_or(|next| next.start >= value.end()) {
        out.extend_from_slice(value.text);
        return Ok(());
    }
    let is_removed =
        |child: Value<'_>| removed.binary_search_by_key(&child.start, |it| it.start).is_ok();
    out.extend(value.text.first());
    for (index, child) in value.children_without(is_removed).enumerate() {
        out.extend((index > 0).then_some(b','));
        out.extend_from_slice(child.name);
        out.extend((!child.name.is_empty()).then_some(b':'));
        copy_without(child, removed, out, budget)?;
    }
    out.extend(value.text.last());
    Ok(())
}

/// Puts values into the order of the document, without repetitions and values inside others.
fn outermost(mut values: Vec<Value<'_>>) -> Vec<Value<'_>> {
    values.sort_unstable_by_key(|value| value.start);
    values.dedup_by(|next, kept| next.start < kept.end());
    values
}

pub(crate) const fn check_depth(depth: usize) -> Result<(), Error> {
    if depth <= MAX_DEPTH { Ok(()) } else { Err(Error::TooDeep) }
}

pub(crate) const fn check_size(n_bytes: usize, max_bytes: usize) -> Result<(), Error> {
    if n_bytes <= max_bytes { Ok(()) } else { Err(Error::TooLarge(max_bytes)) }
}
