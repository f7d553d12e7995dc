//! Pure. Parses the table of cases, and checks it against the table of supported commands.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use resp::Command;
use resp::commands::{COMMANDS, Kind, lookup};

use super::template::{commands, expand};

const TEXT: &str = include_str!("cases.txt");

#[derive(Clone, Debug)]
pub(super) enum Line<'a> {
    /// `word NAME | TEXT` defines a named argument, in which `\n` is a line break.
    Word(&'a str, &'a str),
    /// `save NAME | COMMAND` defines one as each server's reply.
    Save(&'a str, &'a str),
    /// `load N | COMMANDS` repeats the commands without timing them.
    Load(u64, &'a str),
    /// `untimed COMMAND | REASON` excuses a command from having a case.
    Untimed(&'a str),
    /// `restart | COMMENT` restarts the servers that have a cache, with a small one.
    Restart,
    Case(Case<'a>),
    Files(Files<'a>),
}

#[derive(Clone, Debug)]
pub(super) struct Case<'a> {
    /// Starts with the heading of its section.
    pub(super) name: String,
    pub(super) work: Work<'a>,
    pub(super) commands: &'a str,
}

/// How the commands of a case are sent. One repetition of them counts as one operation.
#[derive(Clone, Copy, Debug)]
pub(super) enum Work<'a> {
    /// `N`: in pipelines of N repetitions.
    Pipeline(u64),
    /// `after COMMANDS`: once in each round, after these commands, which are not timed.
    After(&'a str),
    /// `scan N`: until `=cursor` is 0 again, which counts as N operations.
    Scan(u64),
    /// `connect`: on a new connection.
    Connect,
    /// `listening N COMMAND`: N other clients have sent this once, and wait for the word `last`.
    Listening(usize, &'a str),
    /// `blocked N COMMAND`: the same, but they send it before each repetition.
    Blocked(usize, &'a str),
    /// `instead COMMANDS`: ringkv gets these commands instead, in pipelines.
    Instead(&'a str),
    /// `http METHOD PATH [BODY]`: ringkv gets this request instead. The body is a named argument,
    /// or commands.
    Http { method: &'a str, path: &'a str, body: &'a str },
}

/// `files REPETITIONS ITEMS | COMMANDS | NAME`: data that is imported, exported, backed up and
/// restored, on servers of its own.
#[derive(Clone, Debug)]
pub(super) struct Files<'a> {
    /// The names of the four cases, in that order.
    pub(super) names: [String; 4],
    pub(super) n_repetitions: u64,
    pub(super) n_items: u64,
    pub(super) commands: &'a str,
}

impl Case<'_> {
    /// One repetition of the timed commands that ringkv gets through RESP.
    fn timed_commands(&self) -> Vec<Command> {
        let text = match self.work {
            Work::Listening(_, other) | Work::Blocked(_, other) => {
                format!("{other}; {}", self.commands)
            }
            Work::Instead(ours) => ours.to_owned(),
            Work::Http { .. } => String::new(),
            _ => self.commands.to_owned(),
        };
        let text = expand(&text, 0);
        commands(&text).map(|words| Command::new(&words)).collect()
    }

    /// Whether a repetition names exactly one key, does no other work, and comes from one client.
    pub(super) fn has_one_key(&self) -> bool {
        let commands = self.timed_commands();
        let keys = commands.iter().flat_map(|command| {
            let spec = lookup(command.name()).into_iter();
            spec.flat_map(|spec| spec.key_positions(command)).map(|at| command.arg(at))
        });
        let is_alone =
            !matches!(self.work, Work::Connect | Work::Listening(..) | Work::Blocked(..));
        let is_keyless = |command: &Command| {
            lookup(command.name())
                .is_some_and(|it| !matches!(it.kind, Kind::Read | Kind::Write | Kind::Connection))
        };
        is_alone && !commands.iter().any(is_keyless) && BTreeSet::from_iter(keys).len() == 1
    }
}

/// Returns the lines of the table.
///
/// # Errors
/// Fails if a line is malformed, or if a command that clients can send has no case.
pub(super) fn lines() -> anyhow::Result<Vec<Line<'static>>> {
    let lines = parse(TEXT)?;
    let missing = commands_without_case(&lines).join(", ");
    ensure!(missing.is_empty(), "add a case to wide/cases.txt in testing/compare for: {missing}");
    Ok(lines)
}

fn commands_without_case(lines: &[Line<'_>]) -> Vec<&'static str> {
    let specs = lines.iter().flat_map(|line| match line {
        Line::Case(case) => case.timed_commands().iter().map(|it| lookup(it.name())).collect(),
        Line::Untimed(name) => vec![lookup(name.as_bytes())],
        _ => Vec::new(),
    });
    let covered = BTreeSet::from_iter(specs.flatten().map(|spec| spec.id));
    let missing =
        COMMANDS.iter().filter(|it| it.kind != Kind::Internal && !covered.contains(&it.id));
    missing.map(|spec| spec.name).collect()
}

fn parse(text: &str) -> anyhow::Result<Vec<Line<'_>>> {
    let mut section = "";
    let mut lines = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.strip_circumfix('[', ']') {
            Some(heading) => section = heading,
            None => lines.push(parse_line(section, line).with_context(|| line.to_owned())?),
        }
    }
    Ok(lines)
}

fn parse_line<'a>(section: &str, line: &'a str) -> anyhow::Result<Line<'a>> {
    let (how, rest) = line.split_once(" | ").context("the second column is missing")?;
    let (commands, name) = rest.split_once(" | ").unwrap_or((rest, rest));
    let (kind, argument) = first_word(how);
    let (first, others) = first_word(argument);
    let work = match kind {
        "word" => return Ok(Line::Word(argument, rest)),
        "save" => return Ok(Line::Save(argument, commands)),
        "load" => return Ok(Line::Load(argument.parse()?, commands)),
        "untimed" => return Ok(Line::Untimed(argument)),
        "restart" => return Ok(Line::Restart),
        "files" => {
            let tools = ["import", "export", "backup", "restore"];
            let names = tools.map(|tool| format!("{section}: {tool}, {name}"));
            let (n_repetitions, n_items) = (first.parse()?, others.parse()?);
            return Ok(Line::Files(Files { names, n_repetitions, n_items, commands }));
        }
        "after" => Work::After(argument),
        "scan" => Work::Scan(argument.parse()?),
        "connect" => Work::Connect,
        "listening" => Work::Listening(first.parse()?, others),
        "blocked" => Work::Blocked(first.parse()?, others),
        "instead" => Work::Instead(argument),
        "http" => {
            let (path, body) = first_word(others);
            Work::Http { method: first, path, body }
        }
        _ => match how.parse() {
            Ok(depth @ 1..) => Work::Pipeline(depth),
            _ => bail!("unknown kind of line"),
        },
    };
    Ok(Line::Case(Case { name: format!("{section}: {name}"), work, commands }))
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cases<'a>(lines: Vec<Line<'a>>) -> impl Iterator<Item = Case<'a>> {
        lines.into_iter().filter_map(|it| if let Line::Case(case) = it { Some(case) } else { None })
    }

    #[test]
    fn every_supported_command_has_a_case_with_a_name_of_its_own() {
        let mut names = BTreeSet::new();
        for case in cases(lines().unwrap()) {
            for command in case.timed_commands() {
                let spec = lookup(command.name());
                assert!(spec.is_some_and(|it| it.has_arity(command.len())), "{}", case.name);
            }
            assert!(names.insert(case.name.clone()), "{} is repeated", case.name);
        }
    }

    #[test]
    fn a_command_counts_only_if_ringkv_is_timed_on_it_or_it_is_excused() {
        let text =
            "load 1 | SET a 1\nafter INCR a | GET a\nhttp GET /kv/a | TTL a\nuntimed del | Why";
        let missing = commands_without_case(&parse(text).unwrap());
        let is_missing = ["set", "incr", "ttl", "get", "del"].map(|name| missing.contains(&name));
        assert_eq!(is_missing, [true, true, true, false, false]);
    }

    #[test]
    fn the_keys_of_a_case_come_from_the_command_table() {
        let text = "1 | SET a b; GET a\n1 | XINFO GROUPS s\n1 | MGET 2*(k@)\n1 | GET a; DBSIZE";
        let has_one_key = Vec::from_iter(cases(parse(text).unwrap()).map(|it| it.has_one_key()));
        assert_eq!(has_one_key, [true, true, false, false]);
    }

    #[test]
    fn malformed_lines_are_refused() {
        for line in ["GET a", "0 | GET a", "often | GET a", "scan | SCAN 0", "files 1 | SET a 1"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
