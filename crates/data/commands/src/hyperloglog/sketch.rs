//! Pure. The HyperLogLog algorithm, with the parameters and the hash function of Redis. The
//! estimator is from Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches"
//! (2017).

/// The number of bits of a hash that select a register.
const INDEX_BITS: usize = 14;
/// The number of bits of a hash in which trailing zeros are counted.
const RUN_BITS: usize = 64 - INDEX_BITS;
pub(super) const N_REGISTERS: usize = 1 << INDEX_BITS;
/// A register has six bits.
pub(super) const N_VALUES: usize = 1 << 6;

/// Each register holds one more than the longest run of zeros among the hashes that select it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sketch {
    pub(super) registers: Box<[u8; N_REGISTERS]>,
}

impl Default for Sketch {
    fn default() -> Self {
        Self { registers: Box::new([0; N_REGISTERS]) }
    }
}

impl Sketch {
    /// Raises a register to at least a value. Returns whether that has changed it.
    pub(super) fn raise(&mut self, (index, value): Register) -> bool {
        let register = &mut self.registers[index % N_REGISTERS];
        std::mem::replace(register, value.max(*register)) < value
    }

    pub(super) fn histogram(&self) -> Histogram {
        histogram_of(self.registers.as_chunks().0.iter().copied())
    }
}

/// The index of a register, and a value for it.
pub(super) type Register = (usize, u8);
/// How many registers have each value.
pub(super) type Histogram = [u32; N_VALUES];

/// The register that an element selects, and the least value that it must then have.
pub(super) fn register_of(element: &[u8]) -> Register {
    let hash = murmur_hash_64a(element);
    (hash as usize % N_REGISTERS, (hash >> INDEX_BITS | 1 << RUN_BITS).trailing_zeros() as u8 + 1)
}

/// Counts registers in groups of four. Most have one of a few values, and with a single counter for
/// each value, an increment would often wait for the previous one.
pub(super) fn histogram_of(groups: impl Iterator<Item = [u8; 4]>) -> Histogram {
    let mut counters = [[0_u32; 4]; N_VALUES];
    for group in groups {
        for (lane, value) in group.into_iter().enumerate() {
            counters[usize::from(value) % N_VALUES][lane] += 1;
        }
    }
    counters.map(|lanes| lanes.iter().sum())
}

/// Estimates the number of distinct elements.
pub(super) fn estimate(histogram: &Histogram) -> i64 {
    let m = N_REGISTERS as f64;
    let mut z = m * tau((m - f64::from(histogram[RUN_BITS + 1])) / m);
    for n_registers in histogram[1..=RUN_BITS].iter().rev() {
        z = (z + f64::from(*n_registers)) * 0.5;
    }
    z += m * sigma(f64::from(histogram[0]) / m);
    let alpha = std::f64::consts::LOG2_E / 2.0;
    (alpha * m * m / z).round() as i64
}

/// The correction for the fraction `x` of registers that are zero.
fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut weight) = (x, 1.0);
    loop {
        x *= x;
        let next = sum + x * weight;
        if next == sum {
            return sum;
        }
        (sum, weight) = (next, weight * 2.0);
    }
}

/// The correction for saturated registers, of which there is a fraction of `1 - x`.
fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut sum, mut weight) = (1.0 - x, 0.5);
    loop {
        x = x.sqrt();
        let next = sum - (1.0 - x).powi(2) * weight;
        if next == sum {
            return sum / 3.0;
        }
        (sum, weight) = (next, weight * 0.5);
    }
}

/// Austin Appleby's MurmurHash64A, with the seed that Redis uses.
fn murmur_hash_64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    let multiply = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let mix = |word: u64| word ^ word >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = SEED ^ multiply(bytes.len() as u64);
    for word in words {
        hash = multiply(hash ^ multiply(mix(multiply(u64::from_le_bytes(*word)))));
    }
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
    }
    mix(multiply(mix(hash)))
}
