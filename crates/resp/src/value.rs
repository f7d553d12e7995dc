//! Pure. A reply as a tree, for who reads it.

use bytes::{Bytes, BytesMut};

use crate::encode::{self, Protocol};
use crate::error::ProtocolError;
use crate::limits::Limits;
use crate::reply::{Element, TOO_DEEP, read_element};

const NOT_ONE: ProtocolError = ProtocolError::InvalidReply("not exactly one");

/// A reply that was received. Its byte strings are slices of the frame it was parsed from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// `+`
    Simple(Bytes),
    /// `-`, with its code.
    Error(Bytes),
    /// `:`
    Integer(i64),
    /// `$`; `None` is the null of RESP2.
    Bulk(Option<Bytes>),
    /// `*`; `None` is the null array of RESP2.
    Array(Option<Vec<Value>>),
    /// `_`
    Null,
    /// `%`, in the order received.
    Map(Vec<(Value, Value)>),
    /// `>`
    Push(Vec<Value>),
    /// `~`, in the order received.
    Set(Vec<Value>),
    /// `=`: the three bytes that name the format, and the text.
    Verbatim([u8; 3], Bytes),
    /// `,`, as text.
    Double(Bytes),
    /// `(`, as text.
    BigNumber(Bytes),
    /// `#`
    Boolean(bool),
}

impl Value {
    /// Parses exactly one reply, nested at most as deep as [`Limits::max_reply_depth`] is by
    /// default.
    pub fn parse(frame: &Bytes) -> Result<Self, ProtocolError> {
        let mut rest = frame.clone();
        let value = parse_value(&mut rest, Limits::default().max_reply_depth)?;
        if rest.is_empty() { Ok(value) } else { Err(NOT_ONE) }
    }

    /// Whether a reply is well framed and consists of RESP2 types alone. Unlike [`Value::parse`],
    /// this allocates nothing.
    pub fn is_resp2(mut frame: &[u8]) -> bool {
        while let [b'+' | b'-' | b':' | b'$' | b'*', ..] = frame
            && let Ok(Some(element)) = read_element(frame, &mut 0)
        {
            frame = frame.get(element.size..).unwrap_or_default();
        }
        frame.is_empty()
    }

    /// Writes the value; what RESP2 lacks falls back as in [`encode`].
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
            Self::Map(pairs) => {
                encode::map_header(out, protocol, pairs.len());
                for (key, value) in pairs {
                    key.encode(out, protocol);
                    value.encode(out, protocol);
                }
            }
        }
    }

    /// Whether this is one of the three nulls.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null | Self::Bulk(None) | Self::Array(None))
    }

    /// The bytes of a string: simple, bulk or verbatim.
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

fn parse_value(rest: &mut Bytes, depth_left: usize) -> Result<Value, ProtocolError> {
    let kind = *rest.first().ok_or(NOT_ONE)?;
    let found = read_element(rest, &mut 0)?.ok_or(NOT_ONE)?;
    let Element { size, values } = found;
    let element = rest.split_to(size);
    let Some(count) = values else { return parse_scalar(kind, &element) };
    let depth_left = depth_left.checked_sub(1).ok_or(TOO_DEEP)?;
    let mut next = |_| parse_value(rest, depth_left);
    // The vectors grow by what is there, not by what the header says.
    if kind == b'%' {
        let pairs = (0..count / 2).map(|n| Ok((next(n)?, next(n)?)));
        return pairs.collect::<Result<_, _>>().map(Value::Map);
    }
    let values = (0..count).map(next).collect::<Result<_, _>>()?;
    Ok(match kind {
        b'>' => Value::Push(values),
        b'~' => Value::Set(values),
        _ => Value::Array(Some(values)),
    })
}

/// `element` is one whole scalar.
fn parse_scalar(kind: u8, element: &Bytes) -> Result<Value, ProtocolError> {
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

/// The payload of a length-prefixed element; `None` for the null.
fn bulk_payload(element: &Bytes) -> Option<Bytes> {
    if element.get(1) == Some(&b'-') {
        return None;
    }
    let header = element.iter().position(|byte| *byte == b'\n')? + 1;
    Some(element.slice(header..element.len() - 2))
}
