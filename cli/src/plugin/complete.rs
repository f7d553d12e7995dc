//! Shell. `kubectl_complete-ringkv`, which kubectl runs to complete the plugin's arguments.
//!
//! It gets the words after `kubectl ringkv`, of which the last is incomplete. It prints one
//! candidate per line, optionally with a tab and a description, and then a directive.

use std::env;
use std::time::Duration;

use clap::{Arg, Command, CommandFactory as _, FromArgMatches as _};
use shell::exit;
use tokio::time::timeout;

use super::Plugin;
use super::kubectl::{Kubectl, KubectlOptions};
use super::resource::KVCLUSTERS;
use crate::failure::Failure;
use crate::output::terminal::Terminal;

/// The directives that do and do not let the shell complete file names.
const FILES: &str = ":0\n";
const NO_FILES: &str = ":4\n";
/// How long a key press may wait for kubectl.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, PartialEq)]
enum Candidates {
    Words(Vec<String>),
    Files,
    /// The names that kubectl prints for these arguments.
    Names(&'static [&'static str]),
}

pub(super) async fn run() -> Result<u8, Failure> {
    let words: Vec<String> = env::args_os().skip(1).map(|it| it.display().to_string()).collect();
    let (current, before) = words.split_last().map_or(("", &[][..]), |(last, rest)| (last, rest));
    let (candidates, prefix) = candidates(before, current);
    let words = match candidates {
        Candidates::Words(words) => words,
        Candidates::Names(arguments) => {
            let names = async { Kubectl::new(options(before)).await?.run(arguments).await };
            let names = timeout(TIMEOUT, names).await.ok().and_then(Result::ok).unwrap_or_default();
            // Objects are printed as TYPE/NAME, but a context's name may contain a slash.
            let has_type = arguments.first() == Some(&"get");
            let name = |line: &str| match line.split_once('/') {
                Some((_, name)) if has_type => name.to_owned(),
                _ => line.to_owned(),
            };
            names.lines().map(name).collect()
        }
        Candidates::Files => {
            Terminal::print(FILES);
            return Ok(exit::OK);
        }
    };
    let lines = words.into_iter().filter(|word| word.starts_with(prefix)).map(|word| word + "\n");
    Terminal::print(&(lines.collect::<String>() + NO_FILES));
    Ok(exit::OK)
}

/// The options for kubectl in an incomplete command line.
fn options(words: &[String]) -> KubectlOptions {
    let command = Plugin::command().no_binary_name(true).ignore_errors(true);
    let matches = command.try_get_matches_from(words).ok();
    matches.and_then(|it| KubectlOptions::from_arg_matches(&it).ok()).unwrap_or_default()
}

/// Returns what may follow the words `before`, and the part of `current` that it must start with.
fn candidates<'a>(before: &[String], current: &'a str) -> (Candidates, &'a str) {
    let mut root = Plugin::command().disable_help_subcommand(true);
    root.build();
    let (mut command, mut pending, mut has_name) = (&root, None, false);
    for word in before {
        if word == "--" {
            return (Candidates::Words(Vec::new()), current);
        } else if pending.take().is_some() {
            continue;
        } else if word.starts_with('-') {
            pending = option(command, word)
                .filter(|it| it.get_action().takes_values() && !it.is_require_equals_set());
        } else if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        } else {
            has_name = true;
        }
    }
    let attached = current.split_once('=');
    let attached = attached.and_then(|(name, value)| Some((option(command, name)?, value)));
    if let Some((option, prefix)) = pending.map(|option| (option, current)).or(attached) {
        return (values(option), prefix);
    }
    let words = if current.starts_with('-') {
        let visible = command.get_arguments().filter(|option| !option.is_hide_set());
        visible.filter_map(|it| Some(format!("--{}\t{}", it.get_long()?, it.get_help()?))).collect()
    } else if command.has_subcommands() || has_name {
        let subcommands = command.get_subcommands();
        subcommands
            .filter_map(|it| Some(format!("{}\t{}", it.get_name(), it.get_about()?)))
            .collect()
    } else {
        return (Candidates::Names(&["get", KVCLUSTERS, "--output=name"]), current);
    };
    (Candidates::Words(words), current)
}

/// The option that is written as `word`, without a value.
fn option<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|option| {
        let long = option.get_long_and_visible_aliases().into_iter().flatten();
        let short = option.get_short().map(|short| format!("-{short}"));
        long.map(|long| format!("--{long}")).chain(short).any(|name| name == word)
    })
}

fn values(option: &Arg) -> Candidates {
    match option.get_long() {
        Some("namespace" | "operator-namespace") => {
            Candidates::Names(&["get", "namespaces", "--output=name"])
        }
        Some("context") => Candidates::Names(&["config", "get-contexts", "--output=name"]),
        _ if option.get_value_names().is_some_and(|names| names == ["FILE"]) => Candidates::Files,
        _ => {
            let values = option.get_possible_values();
            Candidates::Words(values.iter().map(|value| value.get_name().to_owned()).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    /// Describes the completions of the last word of `line`.
    fn complete(line: &str) -> String {
        let words = words(line);
        let (current, before) = words.split_last().unwrap();
        match candidates(before, current) {
            (Candidates::Words(words), prefix) => {
                let names = words.iter().filter_map(|word| word.split('\t').next());
                names.filter(|name| name.starts_with(prefix)).collect::<Vec<_>>().join(" ")
            }
            (Candidates::Files, _) => "files".to_owned(),
            (Candidates::Names(arguments), prefix) => format!("{} {prefix}*", arguments[1]),
        }
    }

    #[test]
    fn each_position_has_its_own_candidates() {
        for (line, expected) in [
            ("", "status plan cli console backup restore history report"),
            ("-n status c", "cli console"),
            ("plan --re", "--replicas"),
            ("status --kube", "--kubeconfig --kube-user"),
            ("status -o ", "json yaml"),
            ("status --output=j", "json"),
            ("report --file ", "files"),
            ("status -n sh", "namespaces sh*"),
            ("--context=", "get-contexts *"),
            ("plan --shards 3 --json d", "kvclusters.ringkv.dev d*"),
            ("status demo ", ""),
            ("cli -- -", ""),
        ] {
            assert_eq!(complete(line), expected, "{line}");
        }
    }

    #[test]
    fn an_incomplete_line_still_selects_the_namespace() {
        for line in ["-n shop status", "plan -n shop", "-n shop report --operator-namespace"] {
            assert_eq!(options(&words(line)).namespace.as_deref(), Some("shop"), "{line}");
        }
    }
}
