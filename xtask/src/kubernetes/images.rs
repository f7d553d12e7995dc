//! Shell. Packs the images under test.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use cluster::Image;
use stages::root;

/// The chart's default image name, so that the commands in the README work unchanged.
const IMAGE: &str = concat!("ghcr.io/ringkv/ringkv:", env!("CARGO_PKG_VERSION"));
/// The same image under another tag, for testing rolling updates.
const NEXT_IMAGE: &str = concat!("ghcr.io/ringkv/ringkv:", env!("CARGO_PKG_VERSION"), "-next");
/// The image of the load generator.
const LOAD_IMAGE: &str = "localhost/ringkv-load:e2e";
/// Must match the user in the Containerfile.
pub(super) const USER: &str = "65532:65532";

/// Packs `ringkv` and the load generator, and returns the paths of their archives.
pub(super) fn pack(ringkv: &Path, load: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let directory = root().join("target/images");
    std::fs::create_dir_all(&directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    let pack = |program, file, names: &[&str]| {
        let archive = directory.join(format!("{file}.tar"));
        Image { program, file, user: USER }.pack(names, &archive).map(|()| archive)
    };
    Ok(vec![
        pack(ringkv, "ringkv", &[IMAGE, NEXT_IMAGE])?,
        pack(load, "ringkv-load", &[LOAD_IMAGE])?,
    ])
}

/// Tells the scenarios the names of the images.
pub(super) fn configure(tests: &mut Command) {
    tests.env("RINGKV_IMAGE", IMAGE);
    tests.env("RINGKV_NEXT_IMAGE", NEXT_IMAGE);
    tests.env("RINGKV_LOAD_IMAGE", LOAD_IMAGE);
}
