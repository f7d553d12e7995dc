//! Pure. Skips the data that ringkv does not store. It has no overall length, so skipping it
//! means following its structure. Every loop consumes input, so a false count ends in an error.

use std::io::Read;

use crate::error::Error;
use crate::input::Input;

/// Reads a count, and calls `skip` that many times.
fn each<S: Read>(
    input: &mut Input<S>,
    mut skip: impl FnMut(&mut Input<S>) -> Result<(), Error>,
) -> Result<(), Error> {
    (0..input.length()?).try_for_each(|_| skip(input))
}

/// Skips a stream's state for `XADD IDMP`: two settings, each producer's IDs, and two counters.
/// Returns whether there are any IDs.
pub(crate) fn idempotent_producers<S: Read>(input: &mut Input<S>) -> Result<bool, Error> {
    let mut has_ids = false;
    input.skip_lengths(2)?;
    each(input, |input| {
        input.skip_string()?;
        each(input, |input| {
            has_ids = true;
            input.skip_string()?;
            input.skip_lengths(2)
        })
    })?;
    input.skip_lengths(2).map(|()| has_ids)
}

/// Skips paths, each with its fields and values.
pub(crate) fn path_hash<S: Read>(input: &mut Input<S>) -> Result<(), Error> {
    each(input, |input| {
        input.skip_string()?;
        each(input, |input| input.skip_string().and_then(|()| input.skip_string()))
    })
}

pub(crate) fn array<S: Read>(input: &mut Input<S>) -> Result<(), Error> {
    let n_elements = input.length()?;
    let has_insert_index = input.length()? != 0;
    input.skip_lengths(has_insert_index.into())?;
    (0..n_elements).try_for_each(|_| {
        let (_index, tag) = (input.length()?, input.length()?);
        match tag {
            0 | 3 => input.skip_string(),
            1 | 2 => input.skip(8),
            _ => Err(input.corrupt("invalid array element")),
        }
    })
}

/// Skips what a module saved: tagged integers, floats, doubles and strings, up to an end tag.
pub(crate) fn module_data<S: Read>(input: &mut Input<S>) -> Result<(), Error> {
    module_fields(input).map(drop)
}

/// Skips a module's section that belongs to no key, and returns whether it holds anything. Modules
/// that have nothing to save write either no fields, or counts of zero.
pub(crate) fn module_section<S: Read>(input: &mut Input<S>) -> Result<bool, Error> {
    // Redis starts with an unsigned integer that says whether the section precedes the keys.
    if input.length()? != 2 {
        return Err(input.corrupt("invalid module data"));
    }
    input.skip_lengths(1)?;
    module_fields(input)
}

/// Skips a module's fields, and returns whether any is other than the integer 0.
fn module_fields<S: Read>(input: &mut Input<S>) -> Result<bool, Error> {
    let mut has_data = false;
    loop {
        has_data |= match input.length()? {
            0 => return Ok(has_data),
            1 | 2 => input.length()? != 0,
            3 => input.skip(4).map(|()| true)?,
            4 => input.skip(8).map(|()| true)?,
            5 => input.skip_string().map(|()| true)?,
            _ => return Err(input.corrupt("invalid module data")),
        };
    }
}

/// Skips the metadata that modules attached to a key. Each part starts with a 4-byte class.
pub(crate) fn key_metadata<S: Read>(input: &mut Input<S>) -> Result<(), Error> {
    each(input, |input| {
        input.skip(4)?;
        module_data(input)
    })
}
