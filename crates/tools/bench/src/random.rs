//! Pure. Derives the random numbers of a run from its seed, which makes runs reproducible.

use shell::rng::SplitMix64;

/// Creates the generator for one stream of a seed. Different streams are uncorrelated.
pub(crate) fn generator(seed: u64, stream: u64) -> SplitMix64 {
    let mut mixer = SplitMix64::new(seed ^ stream.wrapping_mul(0xD6E8_FEB8_6659_FD93));
    SplitMix64::new(mixer.next_u64())
}

#[cfg(test)]
mod tests {
    use super::generator;

    #[test]
    fn streams_are_distinct_and_reproducible() {
        let first = |seed, stream| generator(seed, stream).next_u64();
        assert_eq!(first(1, 2), first(1, 2));
        assert_ne!(first(1, 2), first(1, 3));
        assert_ne!(first(1, 2), first(2, 2));
    }
}
