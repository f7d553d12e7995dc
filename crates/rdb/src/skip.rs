//! Pure. Skips the values that ringkv does not store. They have no overall length, so skipping one
//! means following its structure. Every loop consumes input, so a false count ends in an error.

use std::io::Read;

use crate::error::Error;
use crate::format::Layout;
use crate::input::Input;

const STREAM_ID_BYTES: u64 = 16;
const TIME_BYTES: u64 = 8;

pub(crate) fn value<S: Read>(input: &mut Input<S>, layout: Layout) -> Result<(), Error> {
    match layout {
        Layout::Packed => input.skip_string(),
        Layout::Strings => each(input, Input::skip_string),
        Layout::TextScores => each(input, |input| {
            input.skip_string()?;
            match input.byte()? {
                // NaN and the infinities have no text.
                253.. => Ok(()),
                length => input.skip(length.into()),
            }
        }),
        Layout::BinaryScores => each(input, |input| {
            input.skip_string()?;
            input.skip(8)
        }),
        Layout::Quicklist => each(input, |input| {
            input.length()?;
            input.skip_string()
        }),
        Layout::Stream(revision) => stream(input, revision),
        Layout::Array => array(input),
        Layout::Module => {
            input.length()?;
            module_data(input)
        }
    }
}

/// Reads a count, and calls `skip` that many times.
fn each<S: Read>(
    input: &mut Input<S>,
    skip: impl Fn(&mut Input<S>) -> Result<(), Error>,
) -> Result<(), Error> {
    (0..input.length()?).try_for_each(|_| skip(input))
}

fn stream<S: Read>(input: &mut Input<S>, revision: u8) -> Result<(), Error> {
    // The entries: listpacks, each after its first ID.
    each(input, |input| {
        input.skip_string()?;
        input.skip_string()
    })?;
    // The length and last ID; later also the first ID, the last deleted ID and the entries added.
    input.skip_lengths(if revision >= 2 { 8 } else { 3 })?;
    each(input, |input| consumer_group(input, revision))?;
    if revision >= 4 {
        // The state of idempotent producers: two settings, each producer's IDs, and two counters.
        input.skip_lengths(2)?;
        each(input, |input| {
            input.skip_string()?;
            each(input, |input| {
                input.skip_string()?;
                input.skip_lengths(2)
            })
        })?;
        input.skip_lengths(2)?;
    }
    Ok(())
}

fn consumer_group<S: Read>(input: &mut Input<S>, revision: u8) -> Result<(), Error> {
    // The name and last ID; later also the entries read.
    input.skip_string()?;
    input.skip_lengths(if revision >= 2 { 3 } else { 2 })?;
    // The pending entries, with their delivery time and count.
    each(input, |input| {
        input.skip(STREAM_ID_BYTES + TIME_BYTES)?;
        input.skip_lengths(1)
    })?;
    // The consumers: name, time last seen, later also time last active, and pending IDs.
    each(input, |input| {
        input.skip_string()?;
        input.skip(if revision >= 3 { 2 * TIME_BYTES } else { TIME_BYTES })?;
        each(input, |input| input.skip(STREAM_ID_BYTES))
    })?;
    if revision >= 5 {
        // The entries released with XNACK.
        each(input, |input| input.skip(STREAM_ID_BYTES))?;
    }
    Ok(())
}

fn array<S: Read>(input: &mut Input<S>) -> Result<(), Error> {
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
    loop {
        match input.length()? {
            0 => return Ok(()),
            1 | 2 => input.skip_lengths(1)?,
            3 => input.skip(4)?,
            4 => input.skip(8)?,
            5 => input.skip_string()?,
            _ => return Err(input.corrupt("invalid module data")),
        }
    }
}

/// Skips the metadata that modules attached to a key. Each part starts with a 4-byte class.
pub(crate) fn key_metadata<S: Read>(input: &mut Input<S>) -> Result<(), Error> {
    each(input, |input| {
        input.skip(4)?;
        module_data(input)
    })
}
