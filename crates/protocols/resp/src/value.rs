//! Pure. Parses a reply frame into a tree, for callers that need to inspect its contents.

use bytes::{Bytes, BytesMut};

use crate::encode::{self, BY_PROTOCOL, MAP, PAIR_MAP, PAIRS, Protocol};
use crate::error::ProtocolError;
use crate::limits::Limits;
use crate::reply::{Element, TOO_DEEP, read_element};

pub(crate) const NOT_ONE: ProtocolError = ProtocolError::InvalidReply("not exactly one");

/// A parsed reply. Its byte strings are slices of the frame it was parsed from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A simple string (`+`).
    Simple(Bytes),
    /// An error (`-`), including its code.
    Error(Bytes),
    /// An integer (`:`).
    Integer(i64),
    /// A bulk string (`$`). `None` is the RESP2 null.
    Bulk(Option<Bytes>),
    /// An array (`*`). `None` is the RESP2 null array.
    Array(Option<Vec<Value>>),
    /// The RESP3 null (`_`).
    Null,
    /// A map (`%`), in the order received.
    Map(Vec<(Value, Value)>),
    /// A shard's [`Reply::Pairs`](crate::redis::Reply::Pairs) (`&`).
    Pairs(Vec<(Value, Value)>),
    /// A shard's [`Reply::PairMap`](crate::redis::Reply::PairMap) (`^`).
    PairMap(Vec<(Value, Value)>),
    /// A shard's [`Reply::ByProtocol`](crate::redis::Reply::ByProtocol) (`@`).
    ByProtocol(Box<[Value; 2]>),
    /// A push message (`>`).
    Push(Vec<Value>),
    /// A set (`~`), in the order received.
    Set(Vec<Value>),
    /// A verbatim string (`=`): its three-byte format and its text.
    Verbatim([u8; 3], Bytes),
    /// A double (`,`), as text.
    Double(Bytes),
    /// A big number (`(`), as text.
    BigNumber(Bytes),
    /// A boolean (`#`).
    Boolean(bool),
}

impl Value {
    /// Parses exactly one reply. Nesting is limited to the default [`Limits::max_reply_depth`].
    pub fn parse(frame: &Bytes) -> Result<Self, ProtocolError> {
        Self::parse_pieces(frame.clone(), &[])
    }

    /// Parses a reply that continues in `more`. Each piece must consist of whole elements.
    pub(crate) fn parse_pieces(mut rest: Bytes, mut more: &[Bytes]) -> Result<Self, ProtocolError> {
        let value = parse_value(&mut rest, &mut more, Limits::default().max_reply_depth)?;
        if rest.is_empty() && more.is_empty() { Ok(value) } else { Err(NOT_ONE) }
    }

    /// Estimates the bytes that parsing these elements would allocate.
    pub fn tree_bytes(mut elements: &[u8]) -> usize {
        let mut count = 0;
        while let Ok(Some(element)) = read_element(elements, &mut 0) {
            elements = elements.get(element.size..).unwrap_or_default();
            count += 1;
        }
        // A vector may have twice the capacity that it needs.
        2 * count * size_of::<Self>()
    }

    /// Whether a reply is well framed and contains only RESP2 types. Does not allocate.
    pub fn is_resp2(mut frame: &[u8]) -> bool {
        while let [b'+' | b'-' | b':' | b'$' | b'*', ..] = frame
            && let Ok(Some(element)) = read_element(frame, &mut 0)
        {
            frame = frame.get(element.size..).unwrap_or_default();
        }
        frame.is_empty()
    }

    /// Encodes the value for `protocol`, with the RESP2 fallbacks described in [`encode`].
    pub fn encode(&self, out: &mut BytesMut, protocol: Protocol) {
        match self {
            Self::Simple(text) => encode::line(out, b'+', text),
            Self::Error(text) => encode::line(out, b'-', text),
            Self::Integer(value) => encode::integer(out, *value),
            Self::Bulk(Some(value)) => encode::bulk(out, value),
            Self::Bulk(None) | Self::Null => encode::null(out, protocol),
            Self::Array(None) => encode::null_array(out, protocol),
            Self::Array(Some(values)) => {
                encode::array_header(out, values.len());
                values.iter().for_each(|value| value.encode(out, protocol));
            }
            Self::Push(values) => {
                encode::aggregate_header(out, protocol, b'>', values.len());
                values.iter().for_each(|value| value.encode(out, protocol));
            }
            Self::Set(values) => {
                encode::aggregate_header(out, protocol, b'~', values.len());
                values.iter().for_each(|value| value.encode(out, protocol));
            }
            Self::Verbatim(format, text) => encode::verbatim_as(out, protocol, *format, text),
            Self::Double(text) => encode::number(out, protocol, b',', text),
            Self::BigNumber(text) => encode::number(out, protocol, b'(', text),
            Self::Boolean(value) => encode::boolean(out, protocol, *value),
            Self::Map(pairs) => encode::pairs(out, protocol, MAP, pairs, Self::encode),
            Self::Pairs(pairs) => encode::pairs(out, protocol, PAIRS, pairs, Self::encode),
            Self::PairMap(pairs) => encode::pairs(out, protocol, PAIR_MAP, pairs, Self::encode),
            Self::ByProtocol(forms) => {
                let forms = encode::by_protocol(out, protocol, forms.each_ref());
                forms.for_each(|form| form.encode(out, protocol));
            }
        }
    }

    /// Whether this is one of the three nulls.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null | Self::Bulk(None) | Self::Array(None))
    }

    /// The bytes of a simple, bulk or verbatim string.
    pub fn as_bytes(&self) -> Option<&Bytes> {
        match self {
            Self::Simple(text) | Self::Bulk(Some(text)) | Self::Verbatim(_, text) => Some(text),
            _ => None,
        }
    }

    /// The number, if this is an integer.
    pub fn as_integer(&self) -> Option<i64> {
        if let Self::Integer(value) = self { Some(*value) } else { None }
    }

    /// The elements of an array, a set or a push.
    pub fn as_slice(&self) -> Option<&[Value]> {
        match self {
            Self::Array(Some(values)) | Self::Set(values) | Self::Push(values) => Some(values),
            _ => None,
        }
    }
}

fn parse_value(
    rest: &mut Bytes,
    more: &mut &[Bytes],
    depth_left: usize,
) -> Result<Value, ProtocolError> {
    if rest.is_empty() {
        *rest = more.split_off_first().ok_or(NOT_ONE)?.clone();
    }
    let kind = *rest.first().ok_or(NOT_ONE)?;
    let found = read_element(rest, &mut 0)?.ok_or(NOT_ONE)?;
    let Element { size, values } = found;
    let element = rest.split_to(size);
    let Some(count) = values else { return parse_scalar(kind, &element) };
    let depth_left = depth_left.checked_sub(1).ok_or(TOO_DEEP)?;
    let mut next = |_| parse_value(rest, more, depth_left);
    if kind == BY_PROTOCOL {
        return Ok(Value::ByProtocol(Box::new([next(0)?, next(1)?])));
    }
    // Grow the vectors as values are parsed, because the count in the header is untrusted.
    if matches!(kind, MAP | PAIRS | PAIR_MAP) {
        let pairs = (0..count / 2).map(|n| Ok((next(n)?, next(n)?)));
        return pairs.collect::<Result<_, _>>().map(match kind {
            PAIRS => Value::Pairs,
            PAIR_MAP => Value::PairMap,
            _ => Value::Map,
        });
    }
    let values = (0..count).map(next).collect::<Result<_, _>>()?;
    Ok(match kind {
        b'>' => Value::Push(values),
        b'~' => Value::Set(values),
        _ => Value::Array(Some(values)),
    })
}

/// Parses `element`, which must be exactly one complete scalar.
pub(crate) fn parse_scalar(kind: u8, element: &Bytes) -> Result<Value, ProtocolError> {
    let invalid = |kind| ProtocolError::InvalidScalar { kind };
    let line = || element.slice(1..element.len() - 2);
    match kind {
        b'+' => Ok(Value::Simple(line())),
        b'-' => Ok(Value::Error(line())),
        b':' => {
            let number = std::str::from_utf8(&line()).ok().and_then(|text| text.parse().ok());
            number.map(Value::Integer).ok_or_else(|| invalid("integer"))
        }
        b'$' => Ok(Value::Bulk(bulk_payload(element))),
        b'=' => {
            let payload = bulk_payload(element).unwrap_or_default();
            match *payload {
                [a, b, c, b':', ..] => Ok(Value::Verbatim([a, b, c], payload.slice(4..))),
                _ => Err(invalid("verbatim string")),
            }
        }
        b',' => Ok(Value::Double(line())),
        b'(' => Ok(Value::BigNumber(line())),
        b'#' => match *line() {
            [b't'] => Ok(Value::Boolean(true)),
            [b'f'] => Ok(Value::Boolean(false)),
            _ => Err(invalid("boolean")),
        },
        b'*' => Ok(Value::Array(None)),
        _ if line().is_empty() => Ok(Value::Null),
        _ => Err(invalid("null")),
    }
}

/// Returns the payload of a length-prefixed element, or `None` for a null.
fn bulk_payload(element: &Bytes) -> Option<Bytes> {
    if element.get(1) == Some(&b'-') {
        return None;
    }
    let header = element.iter().position(|byte| *byte == b'\n')? + 1;
    Some(element.slice(header..element.len() - 2))
}
