//! Pure. What a command answers, before it is bytes.

use std::borrow::Cow;

use crate::Protocol;
use crate::encode;
use bytes::{Bytes, BytesMut};

/// One reply.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// `+OK`.
    Ok,
    /// A simple string.
    Simple(&'static str),
    /// A simple string of somebody's choice.
    Status(Bytes),
    /// An error line, its code first.
    Error(Cow<'static, str>),
    /// A number.
    Integer(i64),
    /// A string of bytes.
    Bulk(Bytes),
    /// No value.
    Null,
    /// No array.
    NullArray,
    /// Values in order.
    Array(Vec<Reply>),
    /// Names and values.
    Map(Vec<(Reply, Reply)>),
    /// Values without order.
    Set(Vec<Reply>),
    /// A text to be read by people.
    Verbatim(String),
    /// A verbatim string with the three bytes that name its format, such as `mkd`.
    VerbatimAs([u8; 3], Bytes),
    /// A floating-point number, as text.
    Double(Bytes),
    /// An integer of any size, as text without line breaks.
    BigNumber(Bytes),
    /// True or false.
    Boolean(bool),
}

impl Reply {
    /// A string of bytes made from a text.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Bulk(Bytes::from(text.into()))
    }

    /// 1 or 0.
    pub fn flag(yes: bool) -> Self {
        Self::Integer(i64::from(yes))
    }

    /// A count.
    pub fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// A text for people, such as that of HELP.
    pub(crate) fn lines(text: &'static str) -> Self {
        Self::Array(text.lines().map(Self::Simple).collect())
    }

    /// A value, or none.
    pub fn value(value: Option<Bytes>) -> Self {
        value.map_or(Self::Null, Self::Bulk)
    }

    /// About as many bytes as it takes, here and on its way.
    pub fn n_bytes(&self) -> usize {
        let n_held = match self {
            Self::Bulk(text)
            | Self::Status(text)
            | Self::VerbatimAs(_, text)
            | Self::Double(text)
            | Self::BigNumber(text) => text.len(),
            Self::Error(text) => text.len(),
            Self::Verbatim(text) => text.len(),
            Self::Array(values) | Self::Set(values) => values.iter().map(Self::n_bytes).sum(),
            Self::Map(pairs) => {
                pairs.iter().map(|(name, value)| name.n_bytes() + value.n_bytes()).sum()
            }
            _ => 0,
        };
        size_of::<Self>() + n_held
    }

    /// Writes it in the form of the protocol.
    pub fn encode(&self, out: &mut BytesMut, protocol: Protocol) {
        match self {
            Self::Ok => encode::ok(out),
            Self::Simple(text) => encode::simple(out, text),
            Self::Status(text) => encode::line(out, b'+', text),
            Self::Error(text) => encode::error(out, text),
            Self::Integer(value) => encode::integer(out, *value),
            Self::Bulk(value) => encode::bulk(out, value),
            Self::Null => encode::null(out, protocol),
            Self::NullArray => encode::null_array(out, protocol),
            Self::Array(values) => {
                encode::array_header(out, values.len());
                values.iter().for_each(|value| value.encode(out, protocol));
            }
            Self::Map(pairs) => {
                encode::map_header(out, protocol, pairs.len());
                for (name, value) in pairs {
                    name.encode(out, protocol);
                    value.encode(out, protocol);
                }
            }
            Self::Set(values) => {
                encode::aggregate_header(out, protocol, b'~', values.len());
                values.iter().for_each(|value| value.encode(out, protocol));
            }
            Self::Verbatim(text) => encode::verbatim(out, protocol, text),
            Self::VerbatimAs(format, text) => encode::verbatim_as(out, protocol, *format, text),
            Self::Double(text) => encode::number(out, protocol, b',', text),
            Self::BigNumber(text) => encode::number(out, protocol, b'(', text),
            Self::Boolean(value) => encode::boolean(out, protocol, *value),
        }
    }
}
