//! Shell. Builds the manual with mdBook, and checks the links of the result with lychee.
//!
//! Pages link to files outside `docs`, such as examples. The book is built from a copy of the pages
//! and those files that keeps the repository's layout, so the same links work in both places.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use stages::processes::output_of;
use stages::{Options, conda, root};

use crate::tidy::links::linked_paths;
use crate::tidy::{self, File};

const SUMMARY: &str = "docs/SUMMARY.md";
/// The pages that the book omits. The second only forwards readers of earlier releases' messages.
const UNLISTED: [&str; 2] = [SUMMARY, "docs/backup.md"];
/// The `src` of docs/book.toml.
const SOURCE: &str = "target/book-source";
/// Its `build-dir`.
const OUTPUT: &str = "target/book";
/// Replaces mdBook's copy of the first page, whose relative links do not work from the root.
const FRONT_PAGE: &str = r#"<!DOCTYPE html>
<title>ringkv</title>
<meta http-equiv="refresh" content="0; url=docs/README.html">
<a href="docs/README.html">The ringkv manual</a>
"#;

/// The programs that build and check the book.
pub(crate) fn tools() -> conda::Environment {
    conda::Environment::new("book-tools", &["lychee=0.23.0", "mdbook=0.5.2"])
}

/// Builds the book and checks it, without using the network.
pub(crate) fn run(options: Options) -> anyhow::Result<()> {
    tools().install(options.install)?;
    copy_sources(&root(), &root().join(SOURCE))?;
    build()?;
    let front_page = root().join(OUTPUT).join("index.html");
    fs::write(&front_page, FRONT_PAGE)?;
    let mut lychee = Command::new(tools().program("lychee"));
    lychee.args(["--offline", "--include-fragments", "--index-files=index.html", "--no-progress"]);
    lychee.arg("--root-dir").arg(root().join(OUTPUT));
    print!("{}", output_of(lychee.arg("**/*.html").current_dir(root().join(OUTPUT)))?);
    println!("the manual is at {}", front_page.display());
    Ok(())
}

/// Runs mdBook. Warnings count as errors, because an unclosed `<tag>` hides text from the reader.
fn build() -> anyhow::Result<()> {
    let mut mdbook = Command::new(tools().program("mdbook"));
    mdbook.arg("build").arg(root().join("docs")).env("MDBOOK_LOG", "warn");
    let output = mdbook.output().context("cannot start mdbook")?;
    let log = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && log.is_empty(), "mdbook reports problems:\n{log}");
    Ok(())
}

/// Replaces `source` with the pages that the summary lists, and everything that they link to.
fn copy_sources(repository: &Path, source: &Path) -> anyhow::Result<()> {
    if source.exists() {
        fs::remove_dir_all(source)?;
    }
    let files = tidy::read_all(repository)?;
    let summary = files.iter().find(|file| file.path == SUMMARY);
    let summary = summary.with_context(|| format!("{SUMMARY} is missing"))?;
    let chapters = linked_paths(summary);
    require_listed(&files, &chapters)?;
    let pages = files.iter().filter(|file| chapters.contains(&file.path));
    let paths: BTreeSet<_> = pages.chain([summary]).flat_map(linked_paths).collect();
    for path in paths {
        for file in files.iter().filter(|file| Path::new(&file.path).starts_with(&path)) {
            let copy = source.join(&file.path);
            fs::create_dir_all(copy.parent().unwrap_or(source))?;
            fs::copy(repository.join(&file.path), copy).with_context(|| file.path.clone())?;
        }
        if source.join(&path).is_dir() {
            fs::write(source.join(&path).join("index.html"), listing(&path, &files))?;
        }
    }
    let from_root = summary.text.replace("](", "](docs/").replace("](docs/../", "](");
    Ok(fs::write(source.join("SUMMARY.md"), from_root)?)
}

/// Fails if a page under `docs` is not a chapter, because mdBook would silently leave it out.
fn require_listed(files: &[File], chapters: &BTreeSet<String>) -> anyhow::Result<()> {
    let paths = files.iter().map(|file| file.path.as_str());
    let pages = paths.filter(|path| path.starts_with("docs/") && path.ends_with(".md"));
    let missing: Vec<_> =
        pages.filter(|page| !chapters.contains(*page) && !UNLISTED.contains(page)).collect();
    ensure!(missing.is_empty(), "add these pages to {SUMMARY}: {}", missing.join(", "));
    Ok(())
}

/// An HTML page that lists a directory. It omits Markdown files, which mdBook does not copy.
fn listing(directory: &str, files: &[File]) -> String {
    let names = files.iter().filter_map(|file| file.path.strip_prefix(&format!("{directory}/")));
    let names = names.filter(|name| !name.ends_with(".md"));
    let items: Vec<_> = names.map(|name| format!("<li><a href=\"{name}\">{name}</a>\n")).collect();
    format!("<!DOCTYPE html>\n<title>{directory}</title>\n<ul>\n{}</ul>\n", items.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_the_summary_omits_is_an_error() {
        let files = [SUMMARY, "docs/README.md", "docs/book.toml", "README.md"]
            .map(|path| File { path: path.to_owned(), text: String::new() });
        let error = require_listed(&files, &BTreeSet::new()).unwrap_err();
        assert_eq!(error.to_string(), "add these pages to docs/SUMMARY.md: docs/README.md");
    }

    #[test]
    fn the_sources_are_the_pages_and_what_they_link_to() {
        let repository = tempfile::tempdir().unwrap();
        for (path, text) in [
            (SUMMARY, "[a](README.md) [b](../CHANGELOG.md)"),
            ("docs/README.md", "[examples](../examples)"),
            ("CHANGELOG.md", "[license](LICENSE#top)"),
            ("LICENSE", "terms"),
            ("examples/a/b.yaml", "manifest"),
            ("examples.txt", "not linked"),
            ("target/stale.txt", "from an earlier build"),
        ] {
            let path = repository.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let source = repository.path().join("target");
        copy_sources(repository.path(), &source).unwrap();
        let read = |path| fs::read_to_string(source.join(path));
        assert_eq!(read("SUMMARY.md").unwrap(), "[a](docs/README.md) [b](CHANGELOG.md)");
        assert_eq!(read("LICENSE").unwrap(), "terms");
        assert_eq!(read("examples/a/b.yaml").unwrap(), "manifest");
        assert!(read("examples/index.html").unwrap().contains(r#"href="a/b.yaml""#));
        assert!(read("examples.txt").is_err() && read("stale.txt").is_err());
    }
}
