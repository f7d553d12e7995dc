//! Pure. The string format of a HyperLogLog in Redis. Clients can store any bytes in it.
//!
//! The header is `HYLL`, the encoding, three unused bytes, and a cached count (8 bytes,
//! little-endian) whose highest bit marks it as stale. The dense encoding packs the registers into
//! 6 bits each, lowest bits first. The sparse encoding is a sequence of runs of equal registers,
//! whose lengths and values are stored minus one:
//!
//! | Bits | Run |
//! |---|---|
//! | `00llllll` | up to 64 zeros |
//! | `01llllll llllllll` | up to 16,384 zeros |
//! | `1vvvvvll` | up to 4 times a value from 1 to 32 |

use std::borrow::Cow;
use std::ops::Range;

use bytes::{Buf as _, Bytes};

use super::sketch::{Histogram, N_REGISTERS, N_VALUES, Register, Sketch, histogram_of};

const MAGIC: &[u8] = b"HYLL";
const HEADER_BYTES: usize = 16;
const STALE_COUNT: [u8; 8] = i64::MIN.to_le_bytes();
const DENSE_BYTES: usize = N_REGISTERS * 6 / 8;
/// The size above which a value becomes dense: the default `hll-sparse-max-bytes` of Redis.
const MAX_SPARSE_BYTES: usize = 3_000;
const MAX_SPARSE_VALUE: u8 = 32;

const INVALID_HEADER: &str = "WRONGTYPE Key is not a valid HyperLogLog string value.";
const INVALID_RUNS: &str = "INVALIDOBJ Corrupted HLL object detected";

/// A value starts sparse, and never returns to that once it is dense.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Encoding {
    Sparse,
    Dense,
}

/// A value with a valid header.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) encoding: Encoding,
    pub(super) cached_count: Option<i64>,
    body: Bytes,
}

impl Stored {
    /// Fails with the text of an error reply.
    pub(super) fn parse(value: &Bytes) -> Result<Self, &'static str> {
        let (header, body) = value.split_at_checked(HEADER_BYTES).ok_or(INVALID_HEADER)?;
        let (encoding, mut count) = match header.strip_prefix(MAGIC) {
            Some([0, _, _, _, count @ ..]) if body.len() == DENSE_BYTES => (Encoding::Dense, count),
            Some([1, _, _, _, count @ ..]) => (Encoding::Sparse, count),
            _ => return Err(INVALID_HEADER),
        };
        let cached_count = count.try_get_i64_le().ok().filter(|count| *count >= 0);
        Ok(Self { encoding, cached_count, body: value.slice_ref(body) })
    }

    /// Raises each register of `sketch` to the stored one. Fails with the text of an error reply
    /// unless the runs cover exactly all registers.
    pub(super) fn merge_into(&self, sketch: &mut Sketch) -> Result<(), &'static str> {
        if self.encoding == Encoding::Dense {
            let groups = sketch.registers.as_chunks_mut::<4>().0.iter_mut();
            for (group, stored) in groups.zip(self.dense_groups()) {
                group.iter_mut().zip(stored).for_each(|(it, value)| *it = value.max(*it));
            }
            return Ok(());
        }
        self.visit_runs(|indexes, value| {
            let run = sketch.registers.get_mut(indexes).unwrap_or_default();
            run.iter_mut().for_each(|register| *register = value.max(*register));
        })
    }

    /// Counts the registers without decoding them into a sketch. Fails like [`Self::merge_into`].
    pub(super) fn histogram(&self) -> Result<Histogram, &'static str> {
        if self.encoding == Encoding::Dense {
            return Ok(histogram_of(self.dense_groups()));
        }
        let mut histogram = [0; N_VALUES];
        self.visit_runs(|run, value| histogram[usize::from(value) % N_VALUES] += run.len() as u32)?;
        Ok(histogram)
    }

    /// Raises some registers of a dense value. Returns the new value, unless none has changed.
    pub(super) fn raise_dense(&self, registers: impl Iterator<Item = Register>) -> Option<Vec<u8>> {
        let mut body = Cow::Borrowed(self.body.as_chunks().0);
        for (index, value) in registers {
            let mut group = unpack(*body.get(index / 4)?);
            if std::mem::replace(&mut group[index % 4], value) < value {
                *body.to_mut().get_mut(index / 4)? = pack(group);
            }
        }
        let Cow::Owned(body) = body else { return None };
        Some([&header(Encoding::Dense), body.as_flattened()].concat())
    }

    fn dense_groups(&self) -> impl Iterator<Item = [u8; 4]> {
        self.body.as_chunks().0.iter().copied().map(unpack)
    }

    /// Calls `visit` with the indexes and the value of each run of a sparse value.
    fn visit_runs(&self, mut visit: impl FnMut(Range<usize>, u8)) -> Result<(), &'static str> {
        let mut run = 0..0;
        let mut bytes = self.body.iter().copied();
        while let Some(byte) = bytes.next() {
            let (value, length) = match byte {
                ..0x40 => (0, byte.into()),
                0x40..0x80 => {
                    (0, u16::from_be_bytes([byte & 0x3f, bytes.next().ok_or(INVALID_RUNS)?]))
                }
                0x80.. => ((byte >> 2 & 0x1f) + 1, (byte & 3).into()),
            };
            run = run.end..run.end + usize::from(length) + 1;
            if run.end > N_REGISTERS {
                return Err(INVALID_RUNS);
            }
            visit(run.clone(), value);
        }
        if run.end == N_REGISTERS { Ok(()) } else { Err(INVALID_RUNS) }
    }
}

fn unpack([a, b, c]: [u8; 3]) -> [u8; 4] {
    let bits = u32::from_le_bytes([a, b, c, 0]);
    [0, 6, 12, 18].map(|shift| (bits >> shift) as u8 & 0x3f)
}

const fn pack([a, b, c, d]: [u8; 4]) -> [u8; 3] {
    [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]
}

/// Encodes a sketch. It is dense if the sparse encoding is not `preferred`, or cannot hold it.
pub(super) fn encode(sketch: &Sketch, preferred: Encoding) -> Vec<u8> {
    let sparse = (preferred == Encoding::Sparse).then(|| encode_sparse(sketch)).flatten();
    sparse.unwrap_or_else(|| encode_dense(sketch))
}

fn header(encoding: Encoding) -> Vec<u8> {
    [MAGIC, &[u8::from(encoding == Encoding::Sparse), 0, 0, 0], &STALE_COUNT].concat()
}

fn encode_dense(sketch: &Sketch) -> Vec<u8> {
    let mut out = header(Encoding::Dense);
    out.extend(sketch.registers.as_chunks().0.iter().flat_map(|group| pack(*group)));
    out
}

fn encode_sparse(sketch: &Sketch) -> Option<Vec<u8>> {
    let mut out = header(Encoding::Sparse);
    for run in sketch.registers.chunk_by(u8::eq) {
        let length = run.len() as u16 - 1;
        match *run.first()? {
            0 if length < 0x40 => out.push(length as u8),
            0 => out.extend((0x4000 | length).to_be_bytes()),
            value @ ..=MAX_SPARSE_VALUE => {
                out.extend(
                    run.chunks(4).map(|part| 0x80 | (value - 1) << 2 | (part.len() as u8 - 1)),
                );
            }
            _ => return None,
        }
    }
    (out.len() <= MAX_SPARSE_BYTES).then_some(out)
}

#[cfg(test)]
mod tests {
    use super::super::sketch::register_of;
    use super::*;

    fn decode(value: Vec<u8>) -> Result<(Encoding, Sketch), &'static str> {
        let (stored, mut sketch) = (Stored::parse(&value.into())?, Sketch::default());
        let merged = stored.merge_into(&mut sketch);
        assert_eq!(stored.histogram(), merged.map(|()| sketch.histogram()));
        merged?;
        Ok((stored.encoding, sketch))
    }

    #[test]
    fn a_sketch_stays_sparse_while_it_fits() {
        let mut sketch = Sketch::default();
        for (n_elements, encoding) in
            [(0, Encoding::Sparse), (1_000, Encoding::Sparse), (3_000, Encoding::Dense)]
        {
            (0..n_elements)
                .for_each(|element: u32| _ = sketch.raise(register_of(&element.to_be_bytes())));
            assert_eq!(decode(encode(&sketch, Encoding::Sparse)), Ok((encoding, sketch.clone())));
        }
        for (value, encoding) in
            [(32, Encoding::Sparse), (33, Encoding::Dense), (63, Encoding::Dense)]
        {
            let mut sketch = Sketch::default();
            sketch.registers[N_REGISTERS - 9..].fill(value);
            assert_eq!(decode(encode(&sketch, Encoding::Sparse)), Ok((encoding, sketch)));
        }
    }

    #[test]
    fn a_dense_value_changes_like_its_sketch() {
        let mut sketch = Sketch::default();
        for (elements, is_changed) in [(0..5_000_u32, true), (10..20, false), (0..9_000, true)] {
            let stored = Stored::parse(&encode_dense(&sketch).into()).unwrap();
            let registers = elements.map(|element| register_of(&element.to_be_bytes()));
            registers.clone().for_each(|register| _ = sketch.raise(register));
            assert_eq!(stored.raise_dense(registers), is_changed.then(|| encode_dense(&sketch)));
        }
    }

    #[test]
    fn a_sparse_value_may_reach_its_size_limit() {
        for (n_runs, encoding) in [(0, Encoding::Sparse), (1, Encoding::Dense)] {
            // Each register is a run of one byte, and the zeros after them take two.
            let (mut sketch, n_runs) =
                (Sketch::default(), n_runs + MAX_SPARSE_BYTES - HEADER_BYTES - 2);
            (0..n_runs).for_each(|index| sketch.registers[index] = 1 + index as u8 % 2);
            assert_eq!(decode(encode(&sketch, Encoding::Sparse)), Ok((encoding, sketch)));
        }
    }

    #[test]
    fn runs_must_cover_exactly_all_registers() {
        let sparse = |runs: &[u8]| decode([&header(Encoding::Sparse), runs].concat()).err();
        assert_eq!(sparse(b"\x7f\xfe\x80"), None);
        for runs in [&b""[..], b"\x7f", b"\x7f\xfe", b"\x7f\xfe\x81", b"\x7f\xff\x00"] {
            assert_eq!(sparse(runs), Some(INVALID_RUNS));
        }
        assert_eq!(decode(header(Encoding::Dense)).err(), Some(INVALID_HEADER));
        assert_eq!(decode(MAGIC.to_vec()).err(), Some(INVALID_HEADER));
    }
}
