//! Pure. Reconstructs a client's command from its pipeline entry, for the slow log.

use resp::Command;
use resp::commands::Id;
use resp::redis::script_sha;

use super::entry::Work;

/// The command `id` that `work` was planned from, if it is still available.
pub(super) fn reconstruct(id: Option<Id>, work: &Work) -> Option<Command> {
    let command = match work {
        Work::One { frame, .. } => Command::from_frame(frame)?,
        Work::Gather(gather) => gather.command(),
        Work::Spanning(spanning) => spanning.command(),
        Work::Walk(_) if id == Some(Id::Script) => Command::new(&["SCRIPT", "FLUSH"]),
        Work::Walk(walk) => Command::new(&[walk.name()]),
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
