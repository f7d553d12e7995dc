//! Pure. The lines that MONITOR shows for a client's commands.

use std::fmt::Write as _;

use super::Session;
use crate::Command;
use crate::commands::{CommandSpec, Id, Kind, lookup};

/// Only this many bytes of an argument are shown.
pub(in crate::redis) const MAX_ARGUMENT_BYTES: usize = 4 << 10;
/// Further arguments are left out once a line has this many bytes.
pub(in crate::redis) const MAX_LINE_BYTES: usize = 64 << 10;
/// Stands for the address of a command that arrived over HTTP. Client libraries expect a port.
const HTTP_ADDRESS: &str = "http:0";

impl Session {
    /// The encoded lines that monitors get for a command that the client has just sent, at the Unix
    /// time `now_ms`. As in Redis, there are none for a rejected or administrative command, and the
    /// commands of a transaction appear with its EXEC.
    pub fn monitor_lines<'a>(
        &'a self,
        command: &'a Command,
        now_ms: u64,
    ) -> impl Iterator<Item = String> {
        let spec = lookup(command.name()).filter(|spec| self.is_monitored(spec, command));
        let is_exec = spec.is_some_and(|spec| spec.id == Id::Exec);
        let queued = self.transaction.with_databases(self.database).take_while(move |_| is_exec);
        let database = self.transaction.selected().filter(|_| is_exec).unwrap_or(self.database);
        let commands = queued.chain(spec.map(|_| (command, database)));
        commands.map(move |(command, database)| self.monitor_line(command, database, now_ms))
    }

    fn is_monitored(&self, spec: &CommandSpec, command: &Command) -> bool {
        let is_shown = match spec.id {
            Id::Multi | Id::Exec | Id::Discard | Id::Quit | Id::Reset => true,
            _ if self.is_in_multi() => false,
            Id::Acl | Id::Config | Id::Latency | Id::Monitor | Id::Sentinel | Id::SlowLog => false,
            Id::Client => !["kill", "list", "unblock"].iter().any(|it| command.arg_is(1, it)),
            _ => spec.kind != Kind::Internal,
        };
        is_shown
            && spec.accepts_arg_count(command.len())
            && self.rights().check(spec, command, self.database).is_ok()
            && (!self.is_locked() || Self::is_allowed_without_auth(spec.id))
    }

    fn monitor_line(&self, command: &Command, database: u8, now_ms: u64) -> String {
        let address =
            if self.client_address.is_empty() { HTTP_ADDRESS } else { &self.client_address };
        let mut line =
            format!("+{}.{:03}000 [{database} {address}]", now_ms / 1_000, now_ms % 1_000);
        for (position, argument) in command.args().enumerate() {
            if line.len() >= MAX_LINE_BYTES {
                let _ = write!(line, " \"... ({} more arguments)\"", command.len() - position);
                break;
            }
            push_quoted(
                &mut line,
                if is_secret(command, position) { b"(redacted)" } else { argument },
            );
        }
        line + "\r\n"
    }
}

/// Whether the argument at this position may be a user's name or password.
fn is_secret(command: &Command, position: usize) -> bool {
    let follows_auth =
        || (position.saturating_sub(2)..position).any(|at| command.arg_is(at, "AUTH"));
    (command.name_is("AUTH") && position > 0) || (command.name_is("HELLO") && follows_auth())
}

/// Appends a space and an argument, quoted and escaped as in Redis.
fn push_quoted(line: &mut String, argument: &[u8]) {
    line.push_str(" \"");
    for byte in argument.iter().take(MAX_ARGUMENT_BYTES) {
        match byte {
            0x07 => line.push_str("\\a"),
            0x08 => line.push_str("\\b"),
            b'\'' => line.push('\''),
            _ => line.extend(byte.escape_ascii().map(char::from)),
        }
    }
    if let n_omitted @ 1.. = argument.len().saturating_sub(MAX_ARGUMENT_BYTES) {
        let _ = write!(line, "... ({n_omitted} more bytes)");
    }
    line.push('"');
}
