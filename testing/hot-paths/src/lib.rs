//! Pure. Microbenchmarks of the code that runs for every command. `benches/` times them, and
//! `cargo xtask instructions` compares their instruction counts with `budgets.json`.
//!
//! Each case is deterministic: it uses fixed inputs, and does not depend on time or chance. It also
//! asserts its result, so that an error path cannot be mistaken for a speedup.

mod codec;
mod inputs;
mod rings;
mod routers;
mod shards;
mod transfers;

use std::fmt;

/// The code being measured. Each call performs one operation.
pub type Operation = Box<dyn FnMut()>;

/// A benchmark of one hot path.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// The component and the operation, such as `resp/decode GET`.
    pub name: &'static str,
    /// Number of operations to count. A multiple of the period with which the inputs repeat.
    pub n_operations: u32,
    /// Sets up the operation. The setup is not measured.
    pub prepare: fn() -> Operation,
}

impl Case {
    /// A case that takes at most a few thousand instructions per operation.
    const fn short(name: &'static str, prepare: fn() -> Operation) -> Self {
        Self { name, n_operations: 4 * inputs::N_INPUTS, prepare }
    }

    /// A more expensive case, which runs fewer operations.
    const fn long(name: &'static str, prepare: fn() -> Operation) -> Self {
        Self { name, n_operations: 16, prepare }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Returns all cases, grouped by component.
pub fn cases() -> impl Iterator<Item = Case> {
    let crates = [codec::CASES, rings::CASES, shards::CASES, routers::CASES, transfers::CASES];
    crates.into_iter().flatten().copied()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn every_case_has_a_unique_name_and_passes_its_assertions() {
        let mut names = BTreeSet::new();
        for case in super::cases() {
            assert!(names.insert(case.name), "{case}");
            let mut operation = (case.prepare)();
            (0..case.n_operations.div_ceil(8).min(32)).for_each(|_| operation());
        }
    }
}
