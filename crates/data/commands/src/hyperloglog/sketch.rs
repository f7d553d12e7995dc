//! Pure. The HyperLogLog algorithm, with the parameters and the hash function of Redis. The
//! estimator is from Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches"
//! (2017).

/// The number of bits of a hash that select a register.
const INDEX_BITS: usize = 14;
/// The number of bits of a hash in which trailing zeros are counted.
const RUN_BITS: usize = 64 - INDEX_BITS;
pub(super) const N_REGISTERS: usize = 1 << INDEX_BITS;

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
    /// Records an element. Returns whether that changed a register.
    pub(super) fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur_hash_64a(element);
        let run = (hash >> INDEX_BITS | 1 << RUN_BITS).trailing_zeros() as u8 + 1;
        let register = &mut self.registers[hash as usize % N_REGISTERS];
        std::mem::replace(register, run.max(*register)) < run
    }

    /// Estimates the number of distinct elements.
    pub(super) fn estimate(&self) -> i64 {
        let mut histogram = [0_u32; 256];
        for register in self.registers.iter() {
            histogram[usize::from(*register)] += 1;
        }
        let m = N_REGISTERS as f64;
        let mut z = m * tau((m - f64::from(histogram[RUN_BITS + 1])) / m);
        for n_registers in histogram[1..=RUN_BITS].iter().rev() {
            z = (z + f64::from(*n_registers)) * 0.5;
        }
        z += m * sigma(f64::from(histogram[0]) / m);
        let alpha = std::f64::consts::LOG2_E / 2.0;
        (alpha * m * m / z).round() as i64
    }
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
