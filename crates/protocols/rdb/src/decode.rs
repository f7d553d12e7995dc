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
use crate::template::{Names, Templates};
use crate::value::{HashField, MAX_FIELD_EXPIRY_MS, Value};

/// The container types of the nodes of a quicklist.
const PLAIN_NODE: u64 = 1;
const PACKED_NODE: u64 = 2;

const OTHER_TEMPLATE: &str = "a hash does not match its template";

/// The state of reading one collection.
pub(crate) struct Decoder {
    pub(crate) strings: Strings,
    /// The size of the elements that [`crate::payload::read_element`] has read.
    pub(crate) n_bytes: usize,
    pub(crate) shape: Shape,
    container: Container,
    /// The number of elements of a table, or of packed nodes, that have not been read.
    n_left: u64,
    /// The time from which the TTLs of fields count, in Unix milliseconds.
    base_ms: u64,
    node: Option<Packed>,
    stream: Option<Box<StreamDecoder>>,
    /// The field names of a hash that has only values, and how many of those have been read.
    template: Option<(Names, usize)>,
}

impl Decoder {
    /// Reads the start of a collection, whose strings may have `max_string_bytes` each.
    pub(crate) fn start<S: Read>(
        input: &mut Input<S>,
        shape: Shape,
        container: Container,
        max_string_bytes: usize,
    ) -> Result<Self, Error> {
        let has_base = matches!(shape, Shape::Hash(FieldTtl::Redis) | Shape::ExpiringSet);
        let base_ms = if has_base { u64::from_le_bytes(input.array()?) } else { 0 };
        let n_left = if matches!(container, Container::Packed(_)) { 1 } else { input.length()? };
        let stream = match shape {
            Shape::Stream { revision } => Some(Box::new(StreamDecoder::new(revision, n_left))),
            _ => None,
        };
        Ok(Self { n_left, base_ms, stream, ..Self::new(shape, container, max_string_bytes) })
    }

    /// Reads the start of a hash whose template is among `shared`, or else precedes its values.
    pub(crate) fn start_template<S: Read>(
        input: &mut Input<S>,
        is_packed: bool,
        shared: Option<&Templates>,
        max_string_bytes: usize,
    ) -> Result<Self, Error> {
        let own = shared.is_none().then(|| Templates::read_own(input)).transpose()?;
        let mut hash = Self::new(Shape::Hash(FieldTtl::Absent), Container::Table, max_string_bytes);
        let id = if is_packed {
            hash.node = hash.strings.read_packed(input, Packing::Listpack)?;
            let Some(node) = &mut hash.node else { return Ok(hash) };
            node.integer().and_then(|id| id.try_into().ok())
        } else {
            shared.map(|_| input.length()).transpose()?
        };
        let names = shared.map(|it| it.get(input, id)).transpose()?.or(own).unwrap_or_default();
        hash.n_left = if is_packed { 0 } else { names.len() as u64 };
        Ok(Self { template: Some((names, 0)), ..hash })
    }

    const fn new(shape: Shape, container: Container, max_string_bytes: usize) -> Self {
        Self {
            strings: Strings::new(max_string_bytes),
            n_bytes: 0,
            shape,
            container,
            n_left: 0,
            base_ms: 0,
            node: None,
            stream: None,
            template: None,
        }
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
            let lacks_values = self.template.as_ref().is_some_and(|(all, n)| *n < all.len());
            return if lacks_values { Err(input.corrupt(OTHER_TEMPLATE)) } else { Ok(false) };
        }
        match value {
            Value::Set(members) if self.shape == Shape::ExpiringSet => {
                members.push(self.member(input)?);
            }
            Value::List(elements) | Value::Set(elements) => elements.push(self.string(input)?),
            Value::SortedSet(members) => members.push((self.string(input)?, self.score(input)?)),
            Value::Hash(fields) => fields.push((self.name(input)?, self.string(input)?)),
            Value::ExpiringHash(fields) => fields.push(self.field(input)?),
            Value::Stream(items) => items.push(read_item(input, &mut self.strings)?),
            Value::String(_) | Value::Json(_) => return Ok(false),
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

    fn name<S: Read>(&mut self, input: &mut Input<S>) -> Result<Bytes, Error> {
        let Some((names, n_read)) = &mut self.template else { return self.string(input) };
        let name = names.get(*n_read).ok_or_else(|| input.corrupt(OTHER_TEMPLATE))?;
        *n_read += 1;
        self.strings.check_size(name.len());
        Ok(name.clone())
    }

    /// A set keeps this encoding after its last TTL is gone, and can then be stored.
    fn member<S: Read>(&mut self, input: &mut Input<S>) -> Result<Bytes, Error> {
        let ttl = if self.node.is_some() { 0 } else { input.length()? };
        let member = self.string(input)?;
        if ttl != 0 || self.node.is_some() && self.packed(input)? != "0" {
            self.strings.skip(SkipReason::MemberTtl);
        }
        Ok(member)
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

    fn field<S: Read>(&mut self, input: &mut Input<S>) -> Result<HashField, Error> {
        let is_valkey = self.shape == Shape::Hash(FieldTtl::Valkey);
        let ttl = if is_valkey || self.node.is_some() { 0 } else { input.length()? };
        let name = self.string(input)?;
        let value = self.string(input)?;
        let expiry_ms = if is_valkey {
            let time = i64::from_le_bytes(input.array()?);
            (time != -1).then(|| u64::try_from(time).unwrap_or(0))
        } else if self.node.is_some() {
            let time = str::from_utf8(&self.packed(input)?).ok().and_then(|it| it.parse().ok());
            Some(time.ok_or_else(|| input.corrupt("invalid TTL of a field"))?).filter(|ms| *ms > 0)
        } else {
            ttl.checked_sub(1).map(|ttl| self.base_ms.saturating_add(ttl))
        };
        let expiry_ms = expiry_ms.map(|expiry_ms| expiry_ms.clamp(1, MAX_FIELD_EXPIRY_MS));
        Ok(HashField { name, value, expiry_ms })
    }
}
