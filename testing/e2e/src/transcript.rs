//! Pure. Extracts console transcripts from a Markdown document and compares them with real output.
//!
//! In a fenced `console` block, a line that starts with `$ ` is a command, and the lines below it
//! are its expected output. The amount of whitespace is ignored. A line of `...` matches any number
//! of lines. A word such as `abc...` matches any word that starts with `abc`, and the rest of its
//! line. Ages such as `42s` vary between runs, so any two of them match.

/// A command and its expected output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The command's line number in the document, starting at 1.
    pub line: usize,
    /// The command.
    pub command: String,
    /// The expected lines of output.
    pub output: Vec<String>,
}

/// Returns the steps under a heading such as `## On Kubernetes`, up to the next of the same level.
#[must_use]
pub fn steps(document: &str, heading: &str) -> Vec<Step> {
    let level = heading.split(' ').next().unwrap_or_default().to_owned() + " ";
    let lines = document.lines().enumerate();
    let section = lines.skip_while(|(_, line)| line.trim_end() != heading).skip(1);
    let section = section.take_while(|(_, line)| !line.starts_with(&level));
    let mut steps: Vec<Step> = Vec::new();
    let (mut is_console, mut is_fenced) = (false, false);
    for (index, line) in section {
        if let Some(language) = line.strip_prefix("```") {
            is_fenced = !is_fenced;
            is_console = is_fenced && language.trim() == "console";
            continue;
        }
        if !is_console {
            continue;
        }
        if let Some(command) = line.strip_prefix("$ ") {
            let command = command.to_owned();
            steps.push(Step { line: index + 1, command, output: Vec::new() });
        } else if let Some(step) = steps.last_mut().filter(|_| !line.trim().is_empty()) {
            step.output.push(line.to_owned());
        }
    }
    steps
}

/// Compares actual output with expected output.
///
/// # Errors
/// Describes the first line that differs.
pub fn compare(expected: &[String], printed: &str) -> Result<(), String> {
    let printed: Vec<&str> = printed.lines().filter(|line| !line.trim().is_empty()).collect();
    let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
    compare_lines(&expected, &printed)
}

fn compare_lines(expected: &[&str], printed: &[&str]) -> Result<(), String> {
    let Some((line, rest)) = expected.split_first() else {
        return printed.first().map_or(Ok(()), |line| Err(format!("unexpected line: {line}")));
    };
    if line.trim() == "..." {
        let ends = (0..=printed.len()).map(|skipped| compare_lines(rest, &printed[skipped..]));
        return ends.reduce(Result::or).unwrap_or(Ok(()));
    }
    match printed.split_first() {
        None => Err(format!("missing line: {line}")),
        Some((other, others)) if is_same_line(line, other) => compare_lines(rest, others),
        Some((other, _)) => Err(format!("expected: {line}\nprinted:  {other}")),
    }
}

fn is_same_line(expected: &str, printed: &str) -> bool {
    let mut words = printed.split_whitespace();
    for expected in expected.split_whitespace() {
        if let Some(beginning) = expected.strip_suffix("...") {
            return words.next().unwrap_or_default().starts_with(beginning);
        }
        if !words
            .next()
            .is_some_and(|printed| expected == printed || is_age(expected) && is_age(printed))
        {
            return false;
        }
    }
    words.next().is_none()
}

/// Whether `word` is an age such as `42s`, `3m10s` or `2d`.
fn is_age(word: &str) -> bool {
    let mut digits = 0;
    for letter in word.chars() {
        match letter {
            '0'..='9' => digits += 1,
            's' | 'm' | 'h' | 'd' if digits > 0 => digits = 0,
            _ => return false,
        }
    }
    !word.is_empty() && digits == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOCUMENT: &str = "# x\n```console\n$ no\n```\n## Here\ntext\n```console\n$ one\n\
        printed\n\n$ three\n```\n```\n$ not this\n```\n### Below\n```console\n$ four\na\nb\n\
        ```\n## There\n```console\n$ no\n```\n";

    #[test]
    fn steps_come_only_from_the_given_section() {
        let found = steps(DOCUMENT, "## Here");
        let commands: Vec<&str> = found.iter().map(|step| step.command.as_str()).collect();
        assert_eq!(commands, ["one", "three", "four"]);
        let outputs: Vec<usize> = found.iter().map(|step| step.output.len()).collect();
        assert_eq!(outputs, [1, 0, 2]);
        assert_eq!(found.first().map(|step| step.line), Some(8));
    }

    /// Compares outputs whose lines are separated by `/`.
    fn same(expected: &str, printed: &str) -> bool {
        let expected: Vec<String> = expected.split('/').map(ToOwned::to_owned).collect();
        compare(&expected, &printed.replace('/', "\n")).is_ok()
    }

    #[test]
    fn output_is_compared_word_for_word() {
        assert!(same("NAME  READY  AGE/demo  3/3  5s", "NAME READY   AGE/demo 3/3  1m10s"));
        assert!(!same("demo 3/3", "demo 2/3"));
        assert!(!same("a", "a/b") && !same("a/b", "a") && !same("a b", "a") && !same("a", "a b"));
        assert!(same("a/.../z", "a/b/c/z") && same("a/.../z", "a/z") && !same("a/.../z", "a/b"));
        assert!(same("NAME ...", "NAME of something") && same("...", ""));
        assert!(same("a deleted...", "a deleted from b") && same("a deleted...", "a deleted"));
        assert!(!same("a deleted...", "a created"));
    }

    #[test]
    fn only_ages_vary() {
        assert!(same("5s", "3m10s") && same("2d", "1h") && !same("5s", "5"));
        assert!(!same("demo-0", "demo-1") && !same("12", "13") && !same("s", "m"));
    }
}
