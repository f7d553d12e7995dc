//! Shell. Checks the repository rules that the compiler cannot, both as a task and as a test. This
//! module reads the files, and its pure submodules implement the rules.

mod cycles;
mod docs;
mod impls;
mod layers;
pub(crate) mod links;
mod manifests;
mod simulated;
mod source;
#[cfg(test)]
mod tests;
mod versions;

use std::fmt;
use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};

/// The top-level directories that are checked. A checkout may also hold the user's data and
/// backups, such as those of the README's quick start.
const SOURCES: [&str; 15] = [
    ".cargo", ".ci", ".config", ".github", "charts", "cli", "crates", "crds", "docs", "examples",
    "kvnode", "operator", "router", "testing", "xtask",
];
/// Directories with generated or third-party files.
const SKIPPED: [&str; 6] = ["target", ".git", "corpus", "artifacts", "coverage", "node_modules"];
/// Extensions of the text files that are checked.
const EXTENSIONS: [&str; 12] =
    ["rs", "toml", "lock", "md", "yml", "yaml", "json", "sh", "snap", "svg", "tpl", "txt"];

/// Crates in which every file is pure.
const PURE_CRATES: [&str; 2] = ["crates/data/btree/", "crates/protocols/"];

/// A file of the repository. Its path is relative to the repository root.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) path: String,
    /// Empty unless the file is of a type that the rules check. Links may point to any file.
    pub(crate) text: String,
}

/// Rule violations, one message each.
#[derive(Default)]
pub(crate) struct Violations(Vec<String>);

impl Violations {
    /// Records a violation. Lines are numbered from 1, and 0 refers to the whole file.
    fn add(&mut self, file: &File, line: usize, message: impl fmt::Display) {
        self.0.push(format!("{}:{line}: {message}", file.path));
    }
}

/// Checks every file of the repository.
pub(crate) fn run() -> anyhow::Result<()> {
    let files = read_all(&stages::root())?;
    let violations = check(&files);
    violations.iter().for_each(|finding| println!("{finding}"));
    ensure!(violations.is_empty(), "{} tidy violations", violations.len());
    println!("{} files are tidy", files.len());
    Ok(())
}

/// Applies all rules and returns the violations.
fn check(files: &[File]) -> Vec<String> {
    let mut violations = Violations::default();
    for file in files {
        source::check(file, &mut violations);
        simulated::check(file, &mut violations);
        manifests::check(file, &mut violations);
        docs::check(file, files, &mut violations);
    }
    links::check(files, &mut violations);
    layers::check(files, &mut violations);
    cycles::check(files, &mut violations);
    impls::check(files, &mut violations);
    versions::check(files, &mut violations);
    violations.0
}

/// Reads the repository's own files, sorted by path.
pub(crate) fn read_all(root: &Path) -> anyhow::Result<Vec<File>> {
    let (mut files, mut directories) = (Vec::new(), vec![root.to_path_buf()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).with_context(|| directory.display().to_string())? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if path.is_symlink() || SKIPPED.contains(&name.as_ref()) {
                continue;
            }
            if path.is_dir() {
                if directory != root || SOURCES.contains(&name.as_ref()) {
                    directories.push(path);
                }
            } else {
                let text =
                    if is_text(&path) { fs::read_to_string(&path) } else { Ok(String::new()) };
                let text = text.with_context(|| path.display().to_string())?;
                let path = path.strip_prefix(root)?.display().to_string();
                files.push(File { path, text });
            }
        }
    }
    files.sort_by(|left, right| left.path.cmp(&right.path));
    Ok(files)
}

fn is_text(path: &Path) -> bool {
    match path.extension() {
        Some(extension) => EXTENSIONS.iter().any(|known| extension == *known),
        None => path.ends_with(".ci/run") || path.ends_with("Containerfile"),
    }
}
