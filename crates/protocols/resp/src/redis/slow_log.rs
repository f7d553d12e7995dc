//! Pure. The slow log, and the SLOWLOG command that reads it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use super::{CommandResult, Reply, parse_integer};
use crate::Command;
use crate::commands::{arity_error, unknown_subcommand_error};

/// The setting for the execution time from which a command is logged, in microseconds.
pub const SLOW_THRESHOLD_SETTING: &str = "slowlog-log-slower-than";
/// Its default, as in Redis.
pub const DEFAULT_SLOW_THRESHOLD_MICROS: i64 = 10_000;
/// Maximum number of entries in the slow log.
pub const MAX_SLOW_COMMANDS: usize = 128;
/// Limits on the number of arguments stored per entry, and on the size of each.
const MAX_WORDS: usize = 32;
const MAX_WORD_BYTES: usize = 128;
/// The number of entries that SLOWLOG GET returns without a count.
const DEFAULT_COUNT: usize = 10;

const HELP: &str = "\
SLOWLOG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:
GET [<count>]
    Return the most recent commands whose execution took at least slowlog-log-slower-than
    microseconds (default: 10, -1 means all).
LEN
    Return the number of entries in the slow log.
RESET
    Clear the slow log.
HELP
    Print this help.";

/// The most recent slow commands, each with a sequence number.
#[derive(Debug, Default)]
pub struct SlowLog {
    latest: VecDeque<(u64, SlowCommand)>,
    next: u64,
}

/// A command whose execution was slow.
#[derive(Clone, Debug)]
pub struct SlowCommand {
    /// The connection ID, and the command's sequence number on that connection.
    pub id: (u64, u64),
    /// When the command finished, as time since the Unix epoch.
    pub finished_at: Duration,
    /// The execution time of all its parts so far.
    pub duration: Duration,
    /// The command as the client sent it.
    pub command: Command,
    /// The client's address.
    pub client: String,
    /// The name that the client set.
    pub client_name: Bytes,
    /// The name of the client's user.
    pub user: String,
    /// The command's database.
    pub database: u8,
}

impl SlowLog {
    /// Records a command, truncating long ones. A split command keeps a single entry.
    pub fn record(&mut self, slow: SlowCommand) {
        if let Some((_, known)) = self.latest.iter_mut().find(|(_, known)| known.id == slow.id) {
            known.duration = slow.duration;
            known.finished_at = slow.finished_at;
            return;
        }
        let command = truncated(&slow.command);
        self.latest.push_front((self.next, SlowCommand { command, ..slow }));
        self.latest.truncate(MAX_SLOW_COMMANDS);
        self.next += 1;
    }

    /// The commands that SLOWLOG GET returns by default, latest first.
    pub fn latest(&self) -> impl Iterator<Item = &SlowCommand> {
        self.latest.iter().take(DEFAULT_COUNT).map(|(_, slow)| slow)
    }

    /// Executes a SLOWLOG command. Unless `shows_arguments`, an entry has only its command's name.
    pub fn execute(&mut self, command: &Command, shows_arguments: bool) -> CommandResult {
        let subcommand = command.arg(1).unwrap_or_default().to_ascii_lowercase();
        match (subcommand.as_slice(), command.len()) {
            (b"get", 2 | 3) => {
                let count = match command.arg(2).map(parse_integer) {
                    None => DEFAULT_COUNT,
                    Some(Some(-1)) => usize::MAX,
                    Some(count) => count
                        .and_then(|count| usize::try_from(count).ok())
                        .ok_or("ERR count should be greater than or equal to -1")?,
                };
                let entries = self.latest.iter().take(count);
                Ok(Reply::Array(entries.map(|entry| describe(entry, shows_arguments)).collect()))
            }
            (b"len", 2) => Ok(Reply::count(self.latest.len())),
            (b"reset", 2) => {
                self.latest.clear();
                Ok(Reply::Ok)
            }
            (b"help", 2) => Ok(Reply::lines(HELP)),
            (b"get" | b"len" | b"reset" | b"help", _) => {
                let name = format!("slowlog|{}", String::from_utf8_lossy(&subcommand));
                Err(arity_error(&name).into())
            }
            _ => {
                Err(unknown_subcommand_error("slowlog", command.arg(1).unwrap_or_default()).into())
            }
        }
    }
}

fn describe((number, slow): &(u64, SlowCommand), shows_arguments: bool) -> Reply {
    let integer = |number: u128| Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX));
    let n_words = if shows_arguments { slow.command.len() } else { 1 };
    let words = (0..n_words).map(|position| Reply::value(slow.command.arg_bytes(position)));
    Reply::Array(vec![
        integer((*number).into()),
        integer(slow.finished_at.as_secs().into()),
        integer(slow.duration.as_micros()),
        Reply::Array(words.collect()),
        Reply::text(slow.client.clone()),
        Reply::Bulk(slow.client_name.clone()),
    ])
}

/// Truncates a command as Redis does, noting how many arguments and bytes were omitted.
fn truncated(command: &Command) -> Command {
    let n_shown = if command.len() > MAX_WORDS { MAX_WORDS - 1 } else { MAX_WORDS };
    let mut words: Vec<Vec<u8>> = command
        .args()
        .take(n_shown)
        .map(|word| match word.split_at_checked(MAX_WORD_BYTES) {
            Some((shown, rest)) if !rest.is_empty() => {
                [shown, format!("... ({} more bytes)", rest.len()).as_bytes()].concat()
            }
            _ => word.to_vec(),
        })
        .collect();
    if command.len() > n_shown {
        words.push(format!("... ({} more arguments)", command.len() - n_shown).into_bytes());
    }
    Command::new(&words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_slow_commands_are_reported_as_in_redis() {
        let mut log = SlowLog::default();
        let mut n_commands = 0;
        let mut record = |words: &[&str]| {
            n_commands += 1;
            log.record(SlowCommand {
                id: (1, n_commands),
                finished_at: Duration::from_secs(7),
                duration: Duration::from_micros(12_345),
                command: Command::new(words),
                client: "1.2.3.4:5".to_owned(),
                client_name: Bytes::from_static(b"me"),
                user: "default".to_owned(),
                database: 0,
            });
        };
        (0..200).for_each(|_| record(&["GET", "k"]));
        record(&["SET", &"k".repeat(130), "v"]);
        record(&["DEL"; 40]);
        let mut send = |line: &str| {
            let command = Command::new(&line.split(' ').collect::<Vec<_>>());
            log.execute(&command, true).unwrap_or_else(Reply::Error)
        };
        assert_eq!(send("SLOWLOG LEN"), Reply::Integer(128));
        let Reply::Array(latest) = send("slowlog get 2") else { panic!("expected an array") };
        let text = format!("{latest:?}");
        for part in ["201", "12345", "(9 more arguments)", "1.2.3.4:5", "(2 more bytes)", "200"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        let length = |reply| if let Reply::Array(entries) = reply { entries.len() } else { 0 };
        assert_eq!((length(send("SLOWLOG GET")), length(send("SLOWLOG GET -1"))), (10, 128));
        for wrong in ["SLOWLOG GET -2", "SLOWLOG GET x", "SLOWLOG LEN 1", "SLOWLOG NONE"] {
            assert!(matches!(send(wrong), Reply::Error(_)), "{wrong}");
        }
        let (_, latest) = log.latest.front().cloned().unwrap();
        log.record(SlowCommand { duration: Duration::from_micros(1_012_345), ..latest });
        let latest = format!("{:?}", log.execute(&Command::new(&["SLOWLOG", "GET", "1"]), true));
        let hidden = format!("{:?}", log.execute(&Command::new(&["SLOWLOG", "GET", "1"]), false));
        assert_eq!((latest.matches("DEL").count(), hidden.matches("DEL").count()), (31, 1));
        assert!(latest.contains("1012345"), "the second part adds one second: {latest}");
        let mut send = |line: &str| {
            let command = Command::new(&line.split(' ').collect::<Vec<_>>());
            log.execute(&command, true).unwrap_or_else(Reply::Error)
        };
        assert_eq!(send("SLOWLOG LEN"), Reply::Integer(128));
        assert_eq!(send("SLOWLOG RESET"), Reply::Ok);
        assert_eq!(send("SLOWLOG LEN"), Reply::Integer(0));
    }
}
