//! Pure. A client's command or transaction, and the slots that it is known to use.

use bytes::Bytes;
use resp::commands::{CommandSpec, Id, lookup, sorts_by_other_keys};
use resp::redis::{Transaction, is_function_call};
use resp::{Command, Limits};
use ring::KeyHash;
use router_protocol::{exec, parse_exec};

/// What a client expects to run atomically.
#[derive(Clone, Debug)]
pub(crate) enum ClientRequest {
    Command(Command),
    Transaction(Transaction),
}

impl ClientRequest {
    /// Recovers the request from the frame that was built for its shard.
    pub(crate) fn from_frame(frame: &Bytes) -> Option<Self> {
        // A part of a command still has the frame of the whole.
        let standalone = |part: &Command| Command::new(&Vec::from_iter(part.args()));
        let command = Command::from_frame(frame)?;
        if !command.name_is("RINGKV.EXEC") {
            return Some(Self::Command(command));
        }
        let Transaction { watched, commands, .. } = parse_exec(&command)?;
        Some(Self::Transaction(Transaction::new(
            watched,
            commands.iter().map(standalone).collect(),
        )))
    }

    /// Encodes the request for a shard.
    pub(crate) fn frame(&self) -> Bytes {
        match self {
            Self::Command(command) => command.raw().clone(),
            Self::Transaction(transaction) => exec(transaction).into_raw(),
        }
    }

    /// Approximate size in bytes, as the client sent it.
    pub(crate) fn n_bytes(&self) -> usize {
        match self {
            Self::Command(command) => command.raw().len(),
            Self::Transaction(transaction) => transaction.n_bytes(),
        }
    }

    pub(crate) fn commands(&self) -> &[Command] {
        match self {
            Self::Command(command) => std::slice::from_ref(command),
            Self::Transaction(transaction) => &transaction.commands,
        }
    }

    pub(crate) fn commands_mut(&mut self) -> &mut [Command] {
        match self {
            Self::Command(command) => std::slice::from_mut(command),
            Self::Transaction(transaction) => &mut transaction.commands,
        }
    }

    /// Appends a user's rules to each call of a script or function, and returns the added bytes.
    pub(crate) fn attach_rules(&mut self, rules: &[u8]) -> usize {
        for call in self.commands_mut().iter_mut().filter(|it| is_script_call(it)) {
            *call = runner::attach_rules(call, rules);
        }
        rules.len() * n_script_calls(self.commands())
    }

    /// Whether this is a transaction that does not fit into one command for a shard.
    pub(crate) fn has_too_many_arguments(&self) -> bool {
        /// The arguments of the commands that wrap a transaction, and some to spare.
        const WRAPPER_ARGUMENTS: usize = 8;
        let Self::Transaction(Transaction { watched, commands, .. }) = self else { return false };
        let max_args = Limits::default().max_args;
        // A byte adds at most two arguments. The size is 0 unless a session has measured it.
        if (1..max_args / 4).contains(&self.n_bytes()) {
            return false;
        }
        let n_queued: usize = commands.iter().map(|command| 1 + command.len()).sum();
        WRAPPER_ARGUMENTS + 2 * watched.len() + n_queued > max_args
    }

    /// Whether the request must fail if its scripts cannot be looked up. A lone EVALSHA may get
    /// NOSCRIPT instead, and its client then sends the text. Other commands would run without it.
    pub(crate) fn needs_lookup(&self, has_pipelined: bool) -> bool {
        let is_call = |it: &Command| it.name_is("EVALSHA") || it.name_is("EVALSHA_RO");
        (has_pipelined || matches!(self, Self::Transaction(_)))
            && self.commands().iter().any(is_call)
    }

    /// Whether the request is or contains an FCALL.
    pub(crate) fn calls_functions(&self) -> bool {
        self.commands().iter().any(is_function_call)
    }

    /// The command, if the request is FUNCTION.
    pub(crate) fn function_command(&self) -> Option<&Command> {
        self.commands().first().filter(|command| command.name_is("FUNCTION"))
    }

    /// Whether the request may write or publish.
    pub(crate) fn has_effects(&self) -> bool {
        self.commands().iter().filter_map(|it| lookup(it.name())).any(CommandSpec::has_effects)
    }
}

fn is_script_call(command: &Command) -> bool {
    lookup(command.name()).is_some_and(CommandSpec::is_script)
}

/// The number of commands that call a script or a function.
pub(crate) fn n_script_calls(commands: &[Command]) -> usize {
    commands.iter().filter(|command| is_script_call(command)).count()
}

/// Whether a command may use a slot that none of its keys has in the client's database: through a
/// pattern of SORT, or by crossing into or out of a colocated database.
#[inline]
pub(crate) fn uses_other_slots(id: Id, command: &Command, hash: KeyHash) -> bool {
    matches!(id, Id::Sort | Id::SortRo | Id::Move | Id::Copy)
        && names_other_slots(id, command, hash)
}

fn names_other_slots(id: Id, command: &Command, hash: KeyHash) -> bool {
    match id {
        Id::Sort | Id::SortRo => !hash.is_colocated() && sorts_by_other_keys(command),
        Id::Move | Id::Copy => {
            let Ok(Some((_, database))) = commands::destination(id, command) else { return false };
            database != hash.database && (hash.is_colocated() || hash.colocated.contains(database))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(line: &str) -> Command {
        Command::new(&Vec::from_iter(line.split(' ')))
    }

    #[test]
    fn a_request_is_recovered_from_its_frame() {
        let transaction = Transaction::new(Vec::new(), vec![command("INCR a"), command("PING")]);
        for request in
            [ClientRequest::Command(command("GET a")), ClientRequest::Transaction(transaction)]
        {
            let recovered = ClientRequest::from_frame(&request.frame()).unwrap();
            assert_eq!(recovered.commands(), request.commands());
        }
    }

    #[test]
    fn patterns_and_colocated_destinations_lie_in_other_slots() {
        for (database, line, expected) in [
            (0, "SORT a BY nosort GET #", false),
            (0, "SORT_RO a BY w*", true),
            (2, "SORT a GET w*", false),
            (0, "MOVE a 1", false),
            (0, "MOVE a 2", true),
            (2, "COPY a b DB 0", true),
            (2, "COPY a b DB 2", false),
            (2, "MOVE a x", false),
        ] {
            let hash =
                KeyHash { colocated: [2].into_iter().collect(), database, ..KeyHash::default() };
            let command = command(line);
            let id = lookup(command.name()).unwrap().id;
            assert_eq!(uses_other_slots(id, &command, hash), expected, "{line}");
        }
    }
}
