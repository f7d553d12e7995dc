//! Pure. Finds import cycles between sibling modules of a crate. A module may use what its parent
//! declares, and unit tests may use anything. Test targets such as `cli/tests/it` count as crates.

use std::collections::{BTreeMap, BTreeSet};

use super::{File, Violations};

/// A crate's source directory, followed by the path of a module within the crate.
type Module<'a> = Vec<&'a str>;
/// The import graph: for each module, the siblings it uses and the file and line of the first use.
type Uses<'a> = BTreeMap<Module<'a>, BTreeMap<Module<'a>, (&'a File, usize)>>;

pub(super) fn check(files: &[File], violations: &mut Violations) {
    let roots = files.iter().map(|file| &file.path);
    let roots: Vec<&str> = roots
        .filter_map(|path| path.strip_suffix("/lib.rs").or_else(|| path.strip_suffix("/main.rs")))
        .collect();
    let modules = files.iter().filter_map(|file| Some((module_of(&file.path, &roots)?, file)));
    let modules: BTreeMap<Module, &File> = modules.collect();
    let mut uses = Uses::new();
    for (module, file) in &modules {
        for (line, path) in paths(&file.text) {
            let used = resolve(&modules, module, &path);
            let shared = module.iter().zip(&used).take_while(|(one, other)| one == other).count();
            if let (Some(from), Some(to)) = (module.get(..=shared), used.get(..=shared)) {
                let users = uses.entry(from.to_vec()).or_default();
                users.entry(to.to_vec()).or_insert((file, line));
            }
        }
    }
    for (from, used) in &uses {
        for (to, (file, line)) in used {
            if reaches(&uses, to, from) {
                let (from, to) = (from[1..].join("::"), to[1..].join("::"));
                let message = format!(
                    "{from} uses {to}, which depends on {from}: move what both need into a \
                     module that uses neither, or pass it as an argument"
                );
                violations.add(file, *line, message);
            }
        }
    }
}

/// The module that a file defines. `roots` are the directories with a `lib.rs` or a `main.rs`.
fn module_of<'a>(path: &'a str, roots: &[&str]) -> Option<Module<'a>> {
    let path = path.strip_suffix(".rs")?;
    let mut splits = path.rmatch_indices('/').map(|(at, _)| (&path[..at], &path[at + 1..]));
    let (sources, inside) = splits.find(|(directory, _)| roots.contains(directory))?;
    let names = inside.split('/').filter(|name| !["lib", "main"].contains(name));
    let module: Module = [sources].into_iter().chain(names).collect();
    (!module.contains(&"tests") && module.get(1) != Some(&"bin")).then_some(module)
}

/// Returns the module that `path` refers to when it appears in the module `from`.
fn resolve<'a>(
    modules: &BTreeMap<Module<'a>, &File>,
    from: &[&'a str],
    path: &[&'a str],
) -> Module<'a> {
    let mut found = from.to_vec();
    for name in path {
        match *name {
            "crate" => found.truncate(1),
            "super" => drop(found.pop()),
            _ => {
                found.push(name);
                if !modules.contains_key(&found) {
                    found.pop();
                    break;
                }
            }
        }
    }
    found
}

/// Returns each path that starts with `crate` or `super`, with its line number. Expands use groups.
fn paths(text: &str) -> Vec<(usize, Vec<&str>)> {
    let is_other = |letter: char| !letter.is_ascii_alphanumeric() && letter != '_';
    let code = text.split("mod tests {").next().unwrap_or_default();
    // `path` is the path being parsed. `groups` holds the length of each open group's prefix.
    let (mut found, mut path, mut groups) = (Vec::new(), Vec::new(), Vec::new());
    for (number, line) in (1..).zip(code.lines()) {
        let line = line.split("//").next().unwrap_or_default();
        for piece in line.split_inclusive(is_other) {
            let word = piece.trim_end_matches(is_other);
            if !word.is_empty() && (!path.is_empty() || ["crate", "super"].contains(&word)) {
                path.push(word);
            }
            match &piece[word.len()..] {
                _ if path.is_empty() => {}
                ":" => {}
                "{" => groups.push(path.len()),
                " " | "" if !groups.is_empty() => {}
                end => {
                    found.push((number, path.clone()));
                    if end == "}" {
                        groups.pop();
                    }
                    path.truncate(groups.last().copied().unwrap_or_default());
                }
            }
        }
    }
    found
}

fn reaches(uses: &Uses, from: &Module, to: &Module) -> bool {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        if module == to {
            return true;
        }
        if seen.insert(module) {
            next.extend(uses.get(module).into_iter().flat_map(BTreeMap::keys));
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the files as one crate and returns the violations.
    fn violations(files: &[(&str, &str)]) -> Vec<String> {
        violations_in("router/src", files)
    }

    fn violations_in(root: &str, files: &[(&str, &str)]) -> Vec<String> {
        let files = [files, &[("main", "")]].concat();
        let file = |(path, text): &(&str, &str)| File {
            path: format!("{root}/{path}.rs"),
            text: (*text).to_owned(),
        };
        let (files, mut violations) =
            (files.iter().map(file).collect::<Vec<_>>(), Violations::default());
        check(&files, &mut violations);
        violations.0
    }

    #[test]
    fn direct_and_indirect_cycles_between_siblings_are_found() {
        let direct = violations(&[
            ("one", "\nfn f(x: super::other::X) {}"),
            ("other", "use crate::{\n    app,\n    one::{self, part::X},\n};"),
            ("one/part", ""),
        ]);
        assert_eq!(direct.len(), 2, "{direct:#?}");
        let prefixes = [
            "router/src/one.rs:2: one uses other, which depends on one: move what",
            "router/src/other.rs:3: other uses one, which depends on other: move what",
        ];
        assert!(direct.iter().zip(prefixes).all(|(found, prefix)| found.starts_with(prefix)));

        let indirect = [
            ("a", ""),
            ("a/x", "use super::y::Y;"),
            ("a/y", "use crate::{b, a::z::Z};"),
            ("a/z", ""),
            ("a/z/inner", "use super::super::x;"),
        ];
        assert_eq!(violations(&indirect).len(), 3, "{:#?}", violations(&indirect));
        assert_eq!(violations(&indirect[..4]), Vec::<String>::new(), "nothing uses x");
    }

    #[test]
    fn cycles_are_found_in_test_crates() {
        let cycle = [("pod", "use crate::kubelet::lock;"), ("kubelet", "use crate::pod::run;")];
        for root in ["testing/judge/src", "testing/e2e/operator", "cli/tests/e2e"] {
            assert_eq!(violations_in(root, &cycle).len(), 2, "{root}");
            assert_eq!(violations_in(root, &cycle[..1]), Vec::<String>::new(), "{root}");
        }
    }

    #[test]
    fn parents_children_other_crates_and_tests_form_no_cycle() {
        let none = violations(&[
            ("one", "mod part;\nuse part::X;\nuse crate::other::Y; // crate::two"),
            ("one/part", "use super::Whole;\nuse crate::one::Other;"),
            ("other", "use ring::one;\n#[cfg(test)]\nmod tests {\n    use crate::one;\n}"),
            ("other/tests", "use crate::one;"),
            ("lib", "mod one;\nuse crate::one::X;"),
        ]);
        assert_eq!(none, Vec::<String>::new());
    }
}
