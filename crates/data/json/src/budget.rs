//! Pure. The limits on documents, on paths, and on the work of one command.

/// Maximum number of arrays and objects that may enclose each other.
pub const MAX_DEPTH: usize = 128;
/// Maximum length of a path, in bytes.
pub const MAX_PATH_BYTES: usize = 64 << 10;
/// Maximum number of filters and parentheses that may enclose each other in a path.
pub const MAX_FILTER_DEPTH: usize = 32;

/// The budget is used up. Its owner knows why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exhausted;

/// What a command may use.
pub trait Budget {
    /// Counts work that takes about as long as scanning `n_bytes`. Fails if the work must stop.
    fn spend(&mut self, n_bytes: usize) -> Result<(), Exhausted>;
    /// The size to which a document may grow, in bytes.
    fn max_document_bytes(&self) -> usize;
    /// The number of values that a path may select in one step.
    fn max_matches(&self) -> usize;
}

/// A budget that does not depend on a clock.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    /// The work that is left, in bytes scanned.
    pub work_bytes: usize,
    /// See [`Budget::max_document_bytes`].
    pub max_document_bytes: usize,
    /// See [`Budget::max_matches`].
    pub max_matches: usize,
}

impl Allowance {
    /// Allows anything.
    pub const UNLIMITED: Self =
        Self { work_bytes: usize::MAX, max_document_bytes: usize::MAX, max_matches: usize::MAX };
}

impl Budget for Allowance {
    fn spend(&mut self, n_bytes: usize) -> Result<(), Exhausted> {
        self.work_bytes = self.work_bytes.checked_sub(n_bytes).ok_or(Exhausted)?;
        Ok(())
    }

    fn max_document_bytes(&self) -> usize {
        self.max_document_bytes
    }

    fn max_matches(&self) -> usize {
        self.max_matches
    }
}
