//! Shell. `cargo xtask generate`: writes anew what is derived from the program. Its tests notice
//! where that was forgotten.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};
use stages::processes::output_of;
use stages::{Options, cargo, root};

/// What the program prints with an argument, and the files that hold it. A chart can only have
/// files of its own, so it has a copy.
const DERIVED: [(&str, &[&str]); 2] = [
    ("crd", &["crds/kvclusters.ringkv.dev.yaml", "charts/ringkv/files/kvclusters.ringkv.dev.yaml"]),
    ("help-markdown", &["docs/reference/cli.md"]),
];

/// The task; it takes no flags.
pub(crate) fn run(flags: &[String]) -> anyhow::Result<()> {
    ensure!(flags.is_empty(), "`cargo xtask generate` takes no flags");
    for (argument, files) in DERIVED {
        let mut command = cargo(Options::default(), "run");
        command.args(["--quiet", "--package", "ringkv", "--", argument]);
        let printed = output_of(command.current_dir(root()))?;
        for file in files {
            write(&root().join(file), &printed)?;
        }
    }
    Ok(())
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    let is_same = fs::read(path).is_ok_and(|old| old == text.as_bytes());
    println!("{} {}", if is_same { "as it was:" } else { "written:  " }, path.display());
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}
