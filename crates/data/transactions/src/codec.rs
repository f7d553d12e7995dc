//! Pure. The building blocks of the binary encodings. Numbers have a fixed width and are
//! big-endian, except for lengths, which are LEB128. A string or a list starts with its length, and
//! an enum with a one-byte tag. Decoded strings are slices of the input.

use std::fmt::Write as _;

use bytes::{Buf as _, Bytes, BytesMut};
use ring::{ClusterVersion, Feature};

/// The most elements that a decoded list may have.
pub const MAX_ITEMS: usize = 1 << 20;
/// The most elements for which a declared length alone allocates memory.
const MAX_PREALLOCATED_ITEMS: usize = 64;
/// An upper bound on what the frame of a request adds to its payload.
const FRAME_BYTES: usize = 48;

/// Receives encoded bytes.
pub(crate) trait Sink {
    fn append(&mut self, bytes: &[u8]);

    /// Whether every process that may read the bytes knows this feature.
    fn allows(&self, _: Feature) -> bool {
        true
    }
}

/// A sink for the processes of a cluster at this version.
pub(crate) struct Versioned<S>(pub(crate) S, pub(crate) ClusterVersion);

impl<S: Sink> Sink for Versioned<S> {
    #[inline]
    fn append(&mut self, bytes: &[u8]) {
        self.0.append(bytes);
    }

    fn allows(&self, feature: Feature) -> bool {
        self.1.allows(feature)
    }
}

impl Sink for BytesMut {
    #[inline]
    fn append(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

struct ByteCount(usize);

impl Sink for ByteCount {
    #[inline]
    fn append(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

/// A type that has a binary encoding.
pub(crate) trait Codec: Sized {
    fn write(&self, out: &mut impl Sink);

    /// Removes a value from the start of `input`. Returns `None` if it is malformed.
    fn read(input: &mut Bytes) -> Option<Self>;
}

pub(crate) fn encoded_bytes(value: &impl Codec, version: ClusterVersion) -> usize {
    let mut count = Versioned(ByteCount(0), version);
    value.write(&mut count);
    count.0.0
}

/// Encodes a value that is the same at every cluster version.
pub(crate) fn encode(value: &impl Codec) -> Bytes {
    encode_for(value, ClusterVersion::NEWEST)
}

/// Measures the value first, so that large strings are copied only once.
pub(crate) fn encode_for(value: &impl Codec, version: ClusterVersion) -> Bytes {
    let mut out = Versioned(BytesMut::with_capacity(encoded_bytes(value, version)), version);
    value.write(&mut out);
    out.0.freeze()
}

pub(crate) fn frame(head: &impl Codec, body: &impl Codec, version: ClusterVersion) -> Bytes {
    let n_bytes = encoded_bytes(head, version) + encoded_bytes(body, version);
    let mut frame = BytesMut::with_capacity(FRAME_BYTES + n_bytes);
    // Writing to memory cannot fail.
    let _ = write!(frame, "*2\r\n$10\r\nRINGKV.TXN\r\n${n_bytes}\r\n");
    let mut frame = Versioned(frame, version);
    head.write(&mut frame);
    body.write(&mut frame);
    frame.append(b"\r\n");
    frame.0.freeze()
}

/// Returns `None` unless `input` is exactly one value.
pub(crate) fn decode<T: Codec>(input: &Bytes) -> Option<T> {
    let mut rest = input.clone();
    T::read(&mut rest).filter(|_| rest.is_empty())
}

/// Encodes a newtype as its content, or a struct as its fields in the listed order.
macro_rules! struct_codec {
    ($type:ty) => {
        impl Codec for $type {
            fn write(&self, out: &mut impl Sink) {
                self.0.write(out);
            }

            fn read(input: &mut Bytes) -> Option<Self> {
                Codec::read(input).map(Self)
            }
        }
    };
    ($type:ty { $($field:ident),* } $(without $omitted:ident)?) => {
        impl Codec for $type {
            fn write(&self, out: &mut impl Sink) {
                $(self.$field.write(out);)*
            }

            fn read(input: &mut Bytes) -> Option<Self> {
                Some(Self { $($field: Codec::read(input)?,)* $($omitted: None)? })
            }
        }
    };
}

/// Encodes an enum as the tag of its variant, followed by the fields in the listed order.
macro_rules! enum_codec {
    ($type:ty {
        $($tag:literal => $variant:ident $(($inner:ident))? $({ $($field:ident),* })?,)*
    }) => {
        impl Codec for $type {
            fn write(&self, out: &mut impl Sink) {
                match self {
                    $(Self::$variant $(($inner))? $({ $($field),* })? => {
                        out.append(&[$tag]);
                        $($inner.write(out);)?
                        $($($field.write(out);)*)?
                    })*
                }
            }

            fn read(input: &mut Bytes) -> Option<Self> {
                match u8::read(input)? {
                    $($tag => {
                        $(let $inner = Codec::read(input)?;)?
                        $($(let $field = Codec::read(input)?;)*)?
                        Some(Self::$variant $(($inner))? $({ $($field),* })?)
                    })*
                    _ => None,
                }
            }
        }
    };
}

pub(crate) use {enum_codec, struct_codec};

macro_rules! number_codec {
    ($type:ty, $get:ident) => {
        impl Codec for $type {
            fn write(&self, out: &mut impl Sink) {
                out.append(&self.to_be_bytes());
            }

            fn read(input: &mut Bytes) -> Option<Self> {
                input.$get().ok()
            }
        }
    };
}

number_codec!(u8, try_get_u8);
number_codec!(u16, try_get_u16);
number_codec!(u32, try_get_u32);
number_codec!(u64, try_get_u64);
number_codec!(i64, try_get_i64);
number_codec!(u128, try_get_u128);

impl Codec for usize {
    fn write(&self, out: &mut impl Sink) {
        let mut rest = *self;
        while rest >= 0x80 {
            out.append(&[rest as u8 | 0x80]);
            rest >>= 7;
        }
        out.append(&[rest as u8]);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let mut value = 0;
        for shift in (0..Self::BITS).step_by(7) {
            let byte = u8::read(input)?;
            value |= Self::from(byte & 0x7f).checked_mul(1 << shift)?;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }
}

impl Codec for bool {
    fn write(&self, out: &mut impl Sink) {
        u8::from(*self).write(out);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        u8::read(input).filter(|byte| *byte <= 1).map(|byte| byte == 1)
    }
}

impl Codec for Bytes {
    fn write(&self, out: &mut impl Sink) {
        self.len().write(out);
        out.append(self);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let length = usize::read(input)?;
        (length <= input.len()).then(|| input.split_to(length))
    }
}

impl<T: Codec> Codec for Option<T> {
    fn write(&self, out: &mut impl Sink) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        if bool::read(input)? { T::read(input).map(Some) } else { Some(None) }
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn write(&self, out: &mut impl Sink) {
        self.len().write(out);
        self.iter().for_each(|item| item.write(out));
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let length = usize::read(input).filter(|length| *length <= MAX_ITEMS)?;
        let mut items = Self::with_capacity(length.min(MAX_PREALLOCATED_ITEMS));
        for _ in 0..length {
            items.push(T::read(input)?);
        }
        Some(items)
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn write(&self, out: &mut impl Sink) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        Some((A::read(input)?, B::read(input)?))
    }
}
