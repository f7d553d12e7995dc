//! Pure. Decodes a collection in any encoding, one element at a time.

use std::io::Read;

use bytes::Bytes;

use crate::error::Error;
use crate::format::{Container, FieldTtl, Shape};
use crate::input::Input;
use crate::item::SkipReason;
use crate::packed::{Packed, Packing};
use crate::stream::{StreamDecoder, read_item};
use crate::strings::{MALFORMED, Strings};
use crate::value::Value;

/// The container types of the nodes of a quicklist.
const PLAIN_NODE: u64 = 1;
const PACKED_NODE: u64 = 2;

/// The state of reading one collection.
pub(crate) struct Decoder {
    pub(crate) strings: Strings,
    shape: Shape,
    container: Container,
    /// The number of elements of a table, or of packed nodes, that have not been read.
    n_left: u64,
    node: Option<Packed>,
    stream: Option<Box<StreamDecoder>>,
}

impl Decoder {
    /// Reads the start of a collection, whose strings may have `max_string_bytes` each.
    pub(crate) fn start<S: Read>(
        input: &mut Input<S>,
        shape: Shape,
        container: Container,
        max_string_bytes: usize,
    ) -> Result<Self, Error> {
        // Redis starts a hash with field TTLs with the earliest of them.
        if shape == Shape::Hash(FieldTtl::Redis) {
            input.skip(8)?;
        }
        let n_left = if matches!(container, Container::Packed(_)) { 1 } else { input.length()? };
        let stream = match shape {
            Shape::Stream { revision } => Some(Box::new(StreamDecoder::new(revision, n_left))),
            _ => None,
        };
        let strings = Strings::new(max_string_bytes);
        Ok(Self { strings, shape, container, n_left, node: None, stream })
    }

    /// Appends the next element to `value`, which must have the collection's type. Returns false
    /// at the end. Once the collection is skipped, elements are meaningless.
    pub(crate) fn next<S: Read>(
        &mut self,
        input: &mut Input<S>,
        value: &mut Value,
    ) -> Result<bool, Error> {
        if let (Some(stream), Value::Stream(items)) = (&mut self.stream, &mut *value) {
            let item = stream.next(input, &mut self.strings)?;
            return Ok(item.map(|item| items.push(item)).is_some());
        }
        if !self.advance(input)? {
            return Ok(false);
        }
        match value {
            Value::List(elements) | Value::Set(elements) => elements.push(self.string(input)?),
            Value::SortedSet(members) => members.push((self.string(input)?, self.score(input)?)),
            Value::Hash(fields) => fields.push(self.field(input)?),
            Value::Stream(items) => items.push(read_item(input, &mut self.strings)?),
            Value::String(_) => return Ok(false),
        }
        Ok(true)
    }

    /// Consumes the remaining elements without keeping them.
    pub(crate) fn discard<S: Read>(&mut self, input: &mut Input<S>) -> Result<(), Error> {
        while self.next(input, &mut self.shape.empty())? {}
        Ok(())
    }

    /// Moves to the next element, and returns whether there is one.
    fn advance<S: Read>(&mut self, input: &mut Input<S>) -> Result<bool, Error> {
        while self.node.as_ref().is_none_or(Packed::is_finished) {
            self.node = None;
            let Some(n_left) = self.n_left.checked_sub(1) else { return Ok(false) };
            self.n_left = n_left;
            let packing = match self.container {
                Container::Table => return Ok(true),
                Container::Packed(packing) => packing,
                Container::Ziplists => Packing::Ziplist,
                Container::Quicklist => match input.length()? {
                    PLAIN_NODE => return Ok(true),
                    PACKED_NODE => Packing::Listpack,
                    _ => return Err(input.corrupt("invalid quicklist node")),
                },
            };
            self.node = self.strings.read_packed(input, packing)?;
        }
        Ok(true)
    }

    fn string<S: Read>(&mut self, input: &mut Input<S>) -> Result<Bytes, Error> {
        if self.node.is_none() {
            return self.strings.read(input);
        }
        let string = self.packed(input)?;
        self.strings.check_size(string.len());
        Ok(string)
    }

    fn packed<S: Read>(&mut self, input: &Input<S>) -> Result<Bytes, Error> {
        self.node.as_mut().and_then(Packed::element).ok_or_else(|| input.corrupt(MALFORMED))
    }

    fn score<S: Read>(&mut self, input: &mut Input<S>) -> Result<f64, Error> {
        let parse = |text: &[u8]| str::from_utf8(text).ok()?.parse::<f64>().ok();
        let score = if self.node.is_some() {
            parse(&self.packed(input)?)
        } else if self.shape == (Shape::SortedSet { has_text_scores: true }) {
            match input.byte()? {
                253 => None,
                254 => Some(f64::INFINITY),
                255 => Some(f64::NEG_INFINITY),
                length => parse(&input.bytes(length.into())?),
            }
        } else {
            Some(f64::from_le_bytes(input.array()?))
        };
        score.filter(|score| !score.is_nan()).ok_or_else(|| input.corrupt("invalid score"))
    }

    fn field<S: Read>(&mut self, input: &mut Input<S>) -> Result<(Bytes, Bytes), Error> {
        let (is_packed, shape) = (self.node.is_some(), self.shape);
        if shape == Shape::Hash(FieldTtl::Redis) && !is_packed && input.length()? != 0 {
            self.strings.skip(SkipReason::FieldExpiry);
        }
        let field = (self.string(input)?, self.string(input)?);
        let has_ttl = match shape {
            Shape::Hash(FieldTtl::Redis) => is_packed && self.packed(input)? != "0",
            Shape::Hash(FieldTtl::Valkey) => i64::from_le_bytes(input.array()?) != -1,
            _ => false,
        };
        if has_ttl {
            self.strings.skip(SkipReason::FieldExpiry);
        }
        Ok(field)
    }
}
