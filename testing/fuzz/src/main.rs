//! Shell. Runs one fuzz target under libFuzzer, which parses the command line.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;

/// The target that `RINGKV_FUZZ_TARGET` selects.
static TARGET: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    let name = std::env::var("RINGKV_FUZZ_TARGET").unwrap_or_default();
    let target = fuzz::TARGETS.iter().find(|(known, _)| *known == name);
    target.expect("RINGKV_FUZZ_TARGET names a target").1
});

fuzz_target!(|input: &[u8]| TARGET(input));
