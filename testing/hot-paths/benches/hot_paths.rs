//! Shell. Times each hot path. Run `cargo bench -p hot-paths`, and add `-- FILTER` to select cases
//! by name.

use divan::Bencher;
use hot_paths::{Case, cases};

fn main() {
    divan::main();
}

#[divan::bench(args = cases())]
fn time(bencher: Bencher<'_, '_>, case: Case) {
    bencher.bench_local((case.prepare)());
}
