//! Shell. Randomness, behind a trait so that tests can use a seeded source.

pub use crate::splitmix::SplitMix64;

/// A source of random bits.
pub trait Rng: Send + Sync {
    /// 64 random bits.
    fn next_u64(&self) -> u64;

    /// 128 random bits, enough for a globally unique ID.
    fn next_u128(&self) -> u128 {
        (u128::from(self.next_u64()) << 64) | u128::from(self.next_u64())
    }
}

/// The operating system's random number generator. In a simulation, a seeded generator.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsRng;

impl Rng for OsRng {
    #[cfg(feature = "simulation")]
    fn next_u64(&self) -> u64 {
        crate::simulation::next_u64()
    }

    /// Exits the process if the generator fails, because a fallback could produce duplicate IDs.
    #[cfg(not(feature = "simulation"))]
    fn next_u64(&self) -> u64 {
        match getrandom::u64() {
            Ok(bits) => bits,
            Err(error) => {
                tracing::error!(%error, "cannot get random numbers from the operating system");
                std::process::exit(crate::exit::FAILURE.into());
            }
        }
    }
}
