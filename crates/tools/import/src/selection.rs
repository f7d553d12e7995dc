//! Pure. Finds the patterns of `--only` that match none of the source's keys.

use bulk::{KeyPatterns, Progress};

use crate::error::Error;

/// The patterns that no key has matched so far.
#[derive(Debug)]
pub(crate) struct Unmatched {
    all: KeyPatterns,
    left: Vec<KeyPatterns>,
}

impl Unmatched {
    pub(crate) fn new(patterns: &KeyPatterns) -> Self {
        Self { all: patterns.clone(), left: patterns.each().collect() }
    }

    pub(crate) fn add(&mut self, key: &[u8]) {
        self.left.retain(|pattern| pattern.matches(key) == Ok(false));
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.left.is_empty()
    }

    /// Fails if no pattern has matched, because a typo would otherwise move an application without
    /// its keys. Warns if only some have.
    pub(crate) fn report(&self, progress: &Progress) -> Result<(), Error> {
        if !self.is_empty() && self.left.len() == self.all.each().count() {
            return Err(Error::NothingSelected(self.all.clone()));
        }
        for pattern in &self.left {
            progress.warn(format!("the source has no key for {pattern}; check the pattern"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_unmatched_pattern_is_a_warning_and_all_are_an_error() {
        let progress = Progress::new();
        assert!(Unmatched::new(&KeyPatterns::default()).report(&progress).is_ok());
        let mut unmatched = Unmatched::new(&KeyPatterns::new(["a*", "b*"]));
        unmatched.add(b"c");
        assert!(matches!(unmatched.report(&progress), Err(Error::NothingSelected(_))));
        unmatched.add(b"a");
        assert!(unmatched.report(&progress).is_ok());
        let expected = "the source has no key for --only 'b*'; check the pattern";
        assert_eq!(progress.reading().warnings, [expected]);
    }
}
