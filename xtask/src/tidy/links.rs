//! Pure. Every link in Markdown, and every mention of a page under `docs/` in any file, must point
//! to a file and a heading that exist.

use std::collections::{BTreeMap, BTreeSet};

use super::{File, Violations};

/// What precedes the target of an inline link or image, in Markdown and in HTML.
const LINK_OPENERS: [&str; 3] = ["](", " href=\"", " src=\""];
/// This file is not checked, because the tests in it mention missing pages on purpose.
const EXEMPT: &str = "xtask/src/tidy/tests.rs";

pub(super) fn check(files: &[File], violations: &mut Violations) {
    let pages = files.iter().filter(|file| file.path.ends_with(".md"));
    let anchors: BTreeMap<&str, _> = pages.map(|page| (&*page.path, anchors(&page.text))).collect();
    for file in files.iter().filter(|file| file.path != EXEMPT) {
        let mut targets = if file.path.ends_with(".md") { links(&file.text) } else { Vec::new() };
        for (number, line) in (1..).zip(file.text.lines()) {
            let unlinked = mentions(line).filter(|page| !line.contains(&format!("]({page}")));
            targets.extend(unlinked.map(|page| (number, format!("/{page}"))));
        }
        for (number, target) in targets {
            let (path, anchor) = target.split_once('#').unwrap_or((&target, ""));
            let Some(path) = resolve(&file.path, path).filter(|path| exists(path, files)) else {
                violations.add(file, number, format!("broken link to {target}: no such file"));
                continue;
            };
            if !anchor.is_empty() && anchors.get(&*path).is_some_and(|all| !all.contains(anchor)) {
                violations.add(file, number, format!("broken link to {target}: no such heading"));
            }
        }
    }
}

/// The files and directories that a page links to, relative to the repository root.
pub(crate) fn linked_paths(page: &File) -> BTreeSet<String> {
    let targets = links(&page.text).into_iter();
    targets.filter_map(|(_, target)| resolve(&page.path, target.split('#').next()?)).collect()
}

/// The lines outside fenced code blocks, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_fenced = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_fenced ^= is_fence;
        !is_fenced && !is_fence
    })
}

/// The targets of a page's links into this repository, with their line numbers.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (number, line) in prose(text) {
        let line: String = line.split('`').step_by(2).collect();
        let inline = LINK_OPENERS.iter().flat_map(|opener| line.split(*opener).skip(1));
        let definition = line.split_once("]: ").filter(|(label, _)| {
            label.starts_with('[') && !label.starts_with("[^") && !label.contains(']')
        });
        let starts = inline.chain(definition.map(|(_, rest)| rest));
        let targets = starts.filter_map(|rest| rest.split([')', ' ', '"']).next());
        let local = targets.filter(|it| !it.contains("://") && !it.starts_with("mailto:"));
        found.extend(local.map(|target| (number, target.to_owned())));
    }
    found
}

/// The words of a line that name a Markdown page under `docs/`, with or without an anchor.
fn mentions(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| !c.is_alphanumeric() && !"/.#-_".contains(c));
    let words = words.map(|word| word.trim_end_matches('.'));
    words.filter(|word| {
        word.starts_with("docs/") && (word.ends_with(".md") || word.contains(".md#"))
    })
}

/// The anchors that GitHub gives to the headings of a page. Repeated ones get `-1`, `-2` and so on.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for (_, line) in prose(text).filter(|(_, line)| line.starts_with('#')) {
        let Some(heading) = line.trim_start_matches('#').strip_prefix(' ') else { continue };
        let slug = slug(heading);
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !all.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    all
}

/// The visible text of a heading in lower case, without punctuation, and with dashes for spaces.
fn slug(heading: &str) -> String {
    let mut parts = heading.trim().split("](");
    let first = parts.next();
    let after_links = parts.map(|part| part.split_once(')').map_or(part, |(_, rest)| rest));
    let visible = first.into_iter().chain(after_links).flat_map(str::chars);
    let kept: String = visible.filter(|c| c.is_alphanumeric() || " -_".contains(*c)).collect();
    kept.to_lowercase().replace(' ', "-")
}

/// Resolves a link target relative to the repository root. Returns `None` if it points outside.
fn resolve(page: &str, target: &str) -> Option<String> {
    if target.is_empty() {
        return Some(page.to_owned());
    }
    let mut path = if target.starts_with('/') { Vec::new() } else { page.split('/').collect() };
    path.pop();
    for part in target.split('/').filter(|part| !["", "."].contains(part)) {
        if part == ".." {
            path.pop()?;
        } else {
            path.push(part);
        }
    }
    Some(path.join("/"))
}

/// Whether the path is a file or a directory.
fn exists(path: &str, files: &[File]) -> bool {
    let mut rests = files.iter().filter_map(|file| file.path.strip_prefix(path));
    path.is_empty() || rests.any(|rest| rest.is_empty() || rest.starts_with('/'))
}
