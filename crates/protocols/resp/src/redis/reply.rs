//! Pure. The reply to a command, independent of the protocol version that encodes it.

mod streaming;

use std::borrow::Cow;

use crate::Protocol;
use crate::encode::{self, MAP, PAIR_MAP, PAIRS};
use bytes::{Bytes, BytesMut};
pub use streaming::ReplySink;

/// A reply that has not been encoded yet.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// `+OK`.
    Ok,
    /// A static simple string.
    Simple(&'static str),
    /// A simple string built at run time, for example by a script.
    Status(Bytes),
    /// An error message, starting with its code.
    Error(Cow<'static, str>),
    /// An integer.
    Integer(i64),
    /// A bulk string.
    Bulk(Bytes),
    /// A null value.
    Null,
    /// A null array.
    NullArray,
    /// An array.
    Array(Vec<Reply>),
    /// A map, encoded as a flat array in RESP2.
    Map(Vec<(Reply, Reply)>),
    /// Pairs such as members with scores: an array of arrays in RESP3, and a flat array in RESP2.
    Pairs(Vec<(Reply, Reply)>),
    /// The reply of XREAD: a map in RESP3, and an array of arrays in RESP2.
    PairMap(Vec<(Reply, Reply)>),
    /// A reply with unrelated forms in RESP2 and in RESP3, in that order.
    ByProtocol(Box<[Reply; 2]>),
    /// A set, encoded as an array in RESP2.
    Set(Vec<Reply>),
    /// A verbatim string of human-readable text.
    Verbatim(String),
    /// A verbatim string with the three bytes that name its format, such as `mkd`.
    VerbatimAs([u8; 3], Bytes),
    /// A floating-point number, as text.
    Double(Bytes),
    /// An integer of any size, as text without line breaks.
    BigNumber(Bytes),
    /// A boolean.
    Boolean(bool),
}

impl Reply {
    /// Creates a bulk string from text.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Bulk(Bytes::from(text.into()))
    }

    /// Creates a reply whose form depends on the client's protocol, which a shard does not know.
    pub fn by_protocol(resp2: Self, resp3: Self) -> Self {
        Self::ByProtocol(Box::new([resp2, resp3]))
    }

    /// The form that applies to one protocol. Most replies have only one.
    pub fn form(&self, is_resp3: bool) -> &Self {
        let Self::ByProtocol(forms) = self else { return self };
        let [resp2, resp3] = &**forms;
        if is_resp3 { resp3 } else { resp2 }
    }

    /// Creates the integer reply 1 or 0.
    pub fn flag(yes: bool) -> Self {
        Self::Integer(i64::from(yes))
    }

    /// Creates an integer reply, saturating at `i64::MAX`.
    pub fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// Creates an array with one simple string per line, as HELP subcommands return.
    pub(crate) fn lines(text: &'static str) -> Self {
        Self::Array(text.lines().map(Self::Simple).collect())
    }

    /// Creates a map whose keys are field names.
    pub fn fields<const N: usize>(fields: [(&str, Self); N]) -> Self {
        Self::Map(fields.map(|(name, value)| (Self::text(name), value)).into())
    }

    /// Creates a bulk string, or a null for `None`.
    pub fn value(value: Option<Bytes>) -> Self {
        value.map_or(Self::Null, Self::Bulk)
    }

    /// The approximate size of the reply in bytes, both in memory and encoded.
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
            Self::Map(pairs) | Self::Pairs(pairs) | Self::PairMap(pairs) => {
                pairs.iter().map(|(name, value)| name.n_bytes() + value.n_bytes()).sum()
            }
            Self::ByProtocol(forms) => forms.iter().map(Self::n_bytes).sum(),
            _ => 0,
        };
        size_of::<Self>() + n_held
    }

    /// Appends the reply to `out`, encoded for `protocol`.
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
            Self::Map(pairs) => encode::pairs(out, protocol, MAP, pairs, Self::encode),
            Self::Pairs(pairs) => encode::pairs(out, protocol, PAIRS, pairs, Self::encode),
            Self::PairMap(pairs) => encode::pairs(out, protocol, PAIR_MAP, pairs, Self::encode),
            Self::ByProtocol(forms) => {
                let forms = encode::by_protocol(out, protocol, forms.each_ref());
                forms.for_each(|form| form.encode(out, protocol));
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
