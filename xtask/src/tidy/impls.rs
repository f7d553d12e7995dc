//! Pure. Limits the number of files with methods of one type. The limit on lines splits files, but
//! not types, and every method can still use every field.

use std::collections::BTreeMap;

use super::{File, Violations};

/// That of the most scattered type. Lower it as types are split.
const MAX_FILES_PER_TYPE: usize = 16;

pub(super) fn check(files: &[File], violations: &mut Violations) {
    let mut n_files = BTreeMap::<_, usize>::new();
    for file in files.iter().filter(|file| file.path.ends_with(".rs")) {
        let Some((package, module)) = file.path.split_once("/src/") else { continue };
        let mut names = Vec::from_iter(file.text.lines().filter_map(implemented_type));
        names.sort_unstable();
        names.dedup();
        for name in names.into_iter().filter(|_| !module.contains("tests")) {
            let count = n_files.entry((package, name)).or_default();
            *count += 1;
            if *count > MAX_FILES_PER_TYPE {
                let message = format!(
                    "{name} has methods in more than {MAX_FILES_PER_TYPE} files: split the type, \
                     or write functions that borrow only the parts that they use"
                );
                violations.add(file, 0, message);
            }
        }
    }
}

/// The type whose methods begin at this line. Implementations of traits do not count.
fn implemented_type(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("impl").filter(|_| !line.contains(" for "))?;
    let rest = rest.strip_prefix(' ').or_else(|| Some(rest.split_once("> ")?.1))?;
    rest.split([' ', '<']).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_over_the_limit_are_reported() {
        let text = "impl<'a> Big<'a> {\n}\nimpl Big<'_> {\n}\nimpl Drop for Small {\n}\n";
        let file = |n| File { path: format!("router/src/part{n}.rs"), text: text.to_owned() };
        let mut violations = Violations::default();
        check(&Vec::from_iter((0..=MAX_FILES_PER_TYPE).map(file)), &mut violations);
        assert_eq!(violations.0.len(), 1, "{:#?}", violations.0);
        assert!(violations.0[0].contains("Big has methods in more than"));
    }
}
