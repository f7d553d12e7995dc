//! Pure. Encodes a reply without holding it in memory twice.

use bytes::{Bytes, BytesMut};

use super::Reply;
use crate::Protocol;
use crate::encode::{self, MAP, PAIR_MAP, PAIRS};

/// Bulk strings of at least this size are passed on by reference.
const MIN_SHARED_BYTES: usize = 256 << 10;

/// Receives an encoded reply piece by piece.
pub trait ReplySink {
    /// Returns the buffer for the next piece, which is small.
    fn buffer(&mut self) -> &mut BytesMut;

    /// Appends a large piece.
    fn share(&mut self, bytes: Bytes);
}

impl Reply {
    /// Like [`Reply::encode`], but frees each element once it is encoded, and does not copy large
    /// bulk strings.
    #[inline]
    pub fn encode_into(self, sink: &mut impl ReplySink, protocol: Protocol) {
        match self {
            Self::Bulk(value) if value.len() >= MIN_SHARED_BYTES => {
                encode::length(sink.buffer(), b'$', value.len());
                sink.share(value);
                sink.buffer().extend_from_slice(b"\r\n");
            }
            Self::Array(values) => encode_values(sink, protocol, b'*', values),
            Self::Set(values) => encode_values(sink, protocol, b'~', values),
            Self::Map(pairs) => encode_pairs(sink, protocol, MAP, pairs),
            Self::Pairs(pairs) => encode_pairs(sink, protocol, PAIRS, pairs),
            Self::PairMap(pairs) => encode_pairs(sink, protocol, PAIR_MAP, pairs),
            Self::ByProtocol(forms) => {
                let forms = encode::by_protocol(sink.buffer(), protocol, *forms);
                forms.for_each(|form| form.encode_into(sink, protocol));
            }
            _ => self.encode(sink.buffer(), protocol),
        }
    }

    /// Copies the small bulk strings, each of which may keep a much larger buffer alive.
    pub fn detach(&mut self) {
        match self {
            Self::Bulk(value) if value.len() < MIN_SHARED_BYTES => {
                *value = Bytes::copy_from_slice(value);
            }
            Self::Array(values) | Self::Set(values) => values.iter_mut().for_each(Self::detach),
            Self::Map(pairs) | Self::Pairs(pairs) | Self::PairMap(pairs) => {
                pairs.iter_mut().flat_map(|(first, second)| [first, second]).for_each(Self::detach);
            }
            _ => {}
        }
    }
}

fn encode_values(sink: &mut impl ReplySink, protocol: Protocol, kind: u8, values: Vec<Reply>) {
    encode::aggregate_header(sink.buffer(), protocol, kind, values.len());
    values.into_iter().for_each(|value| value.encode_into(sink, protocol));
}

fn encode_pairs(
    sink: &mut impl ReplySink,
    protocol: Protocol,
    kind: u8,
    pairs: Vec<(Reply, Reply)>,
) {
    let is_nested = encode::pairs_header(sink.buffer(), protocol, kind, pairs.len());
    for (first, second) in pairs {
        if is_nested {
            encode::array_header(sink.buffer(), 2);
        }
        first.encode_into(sink, protocol);
        second.encode_into(sink, protocol);
    }
}
