//! Shell. Accounts for the execution time of a client's commands, and logs the slow ones.

use std::time::Duration;

use resp::Command;
use resp::commands::{CommandSpec, Id, lookup};
use resp::redis::{DATABASES, SlowCommand, script_sha};

use super::Client;
use super::entry::Work;

impl Client {
    /// Records the execution time of a command, or of one of its parts. `charged` is the time that
    /// counts for its user, which is more if it stands for other commands too.
    #[cold]
    pub(crate) fn record_execution(&self, sequence: u64, time: Duration, charged: Duration) {
        let state = &mut *self.state.borrow_mut();
        // Commands in the reserved databases are the cluster's own, not its clients'.
        if state.session.database() >= DATABASES {
            return;
        }
        let thread = &state.thread;
        let position = state.pipeline.position_of(sequence);
        // The command has left the pipeline if its client was disconnected.
        let is_pending = position < state.pipeline.len();
        let entry = is_pending.then(|| state.pipeline.entry(position)).flatten();
        // A later command of the pipeline may have logged in as another user.
        let user = entry.as_ref().map_or(state.session.user_id(), |entry| entry.context.user);
        thread.counters.users.0.lock().entry(user).or_default().execution_time += charged;
        let Some(entry) = entry else { return };
        let micros = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        entry.timing.execution_micros = entry.timing.execution_micros.saturating_add(micros);
        let duration = Duration::from_micros(entry.timing.execution_micros.into());
        if !thread.router.is_slow(duration) {
            return;
        }
        let Some(command) = reconstruct(entry.timing.command, &entry.work) else { return };
        let has_rules = entry.context.has_script_rules
            && lookup(command.name()).is_some_and(CommandSpec::is_script);
        let command = command.slice(0..command.len() - usize::from(has_rules)).unwrap_or(command);
        let user_name = if user == state.session.user_id() {
            state.session.user_name().to_owned()
        } else {
            thread.router.accounts.names().remove(&user).unwrap_or_default()
        };
        let finished_at = Duration::from_millis(thread.clock.unix_ms());
        thread.router.metrics.latency_monitor.lock().record(finished_at, duration);
        thread.router.metrics.slow_log.lock().record(SlowCommand {
            id: (state.session.id(), sequence),
            finished_at,
            duration,
            command,
            client: state.session.client_address().to_owned(),
            client_name: state.session.name().clone(),
            user: user_name,
            database: entry.context.database,
        });
    }
}

/// The command `id` that `work` was planned from, if it is still available.
fn reconstruct(id: Option<Id>, work: &Work) -> Option<Command> {
    let command = match work {
        Work::One { frame, .. } => Command::from_frame(frame)?,
        Work::Gather(gather) => gather.command(),
        Work::Spanning(spanning) => spanning.command(),
        Work::Walk(_) if id == Some(Id::Script) => Command::new(&["SCRIPT", "FLUSH"]),
        Work::Walk(walk) => walk.command(),
        Work::Blocking(blocking) => blocking.command.clone(),
        Work::Done(_) | Work::Task(_) | Work::Lookup { .. } => return None,
    };
    let has_text = command.name_is("EVAL") || command.name_is("EVAL_RO");
    match id {
        Some(Id::EvalSha) if has_text => by_digest("EVALSHA", &command),
        Some(Id::EvalShaRo) if has_text => by_digest("EVALSHA_RO", &command),
        _ if command.name_is("RINGKV.EXEC") => Some(Command::new(&["EXEC"])),
        _ => Some(command),
    }
}

/// Undoes the rewriting of the command `name` as an EVAL.
fn by_digest(name: &str, eval: &Command) -> Option<Command> {
    let sha = script_sha(eval.arg(1)?);
    let words = [name.as_bytes(), sha.as_bytes()].into_iter().chain(eval.args().skip(2));
    Some(Command::new(&words.collect::<Vec<_>>()))
}

#[cfg(test)]
mod tests {
    use ring::Point;

    use super::*;
    use crate::commands::request::ClientRequest;
    use crate::commands::walk::Walk;
    use crate::data::client::entry::Scope;

    fn command(line: &str) -> Command {
        Command::new(&Vec::from_iter(line.split(' ')))
    }

    #[test]
    fn a_script_is_logged_by_its_digest_if_the_client_sent_that() {
        let sha = script_sha(b"return");
        let evalsha = format!("EVALSHA {sha} 1 k");
        for (id, planned, sent) in [
            (Id::Eval, "EVAL return 1 k", "EVAL return 1 k"),
            (Id::EvalSha, "EVAL return 1 k", &evalsha),
            (Id::EvalSha, &evalsha, &evalsha),
            (Id::EvalShaRo, "EVAL_RO return 0", &format!("EVALSHA_RO {sha} 0")),
        ] {
            let planned = command(planned);
            let in_slot = Work::one(planned.raw().clone(), Point(0), true, Scope::Slot);
            for work in [in_slot, Work::spanning(ClientRequest::Command(planned), None)] {
                let logged = reconstruct(Some(id), &work).unwrap();
                assert!(logged.args().eq(command(sent).args()), "{sent}: {logged:?}");
            }
        }
    }

    #[test]
    fn a_flush_of_scripts_is_not_logged_as_a_flush_of_keys() {
        let flush = Work::Walk(Box::new(Walk::flush(false)));
        assert_eq!(reconstruct(Some(Id::Script), &flush), Some(command("SCRIPT FLUSH")));
        assert_eq!(reconstruct(Some(Id::FlushDb), &flush), Some(command("FLUSHDB")));
    }
}
