//! Pure. Converts requests to and from the form in which workers exchange them.

use std::collections::BTreeMap;

use bytes::Bytes;
use resp::Command;
use resp::redis::{Transaction, WatchedKey, script_sha};
use router_protocol::attempt::Mode;
use router_protocol::digests::SCRIPT_BYTES;
use runner::Body;
use transactions::forwarding::{Form, Forwarded, Run};

use crate::data::transactions::job::Job;

/// Returns a run that includes the texts of its scripts.
pub(super) fn pack<'a>(jobs: impl Iterator<Item = &'a Job>) -> Run {
    let mut digests = BTreeMap::new();
    let requests = jobs.map(|job| {
        let body = job.request.body();
        let form = match body {
            Body::Command(_) => Form::Command,
            Body::Exec(Transaction { watched, .. }) => {
                Form::Exec(watched.iter().map(|it| (it.key.clone(), it.version)).collect())
            }
            Body::Attempt(Mode::First, _) => Form::FirstAttempt,
            Body::Attempt(..) => Form::LaterAttempt,
        };
        let commands = body.commands().iter().map(|command| abbreviate(command, &mut digests));
        Forwarded {
            context: *job.request.context(),
            form,
            commands: commands.collect(),
            undeclared: job.undeclared.clone(),
            spans_shards: job.spans_shards,
        }
    });
    Run { requests: requests.collect(), scripts: digests.into_keys().collect(), receipts: None }
}

fn abbreviate(command: &Command, digests: &mut BTreeMap<Bytes, String>) -> Command {
    let names = [("EVAL", "EVALSHA"), ("EVAL_RO", "EVALSHA_RO")];
    let name = names.into_iter().find(|(name, _)| command.name_is(name));
    let text = command.arg_bytes(1).filter(|text| SCRIPT_BYTES.contains(&text.len()));
    let Some(((_, name), text)) = name.zip(text) else { return command.clone() };
    let digest = digests.entry(text).or_insert_with_key(|text| script_sha(text));
    let words = [name.as_bytes(), digest.as_bytes()].into_iter().chain(command.args().skip(2));
    Command::new(&Vec::from_iter(words))
}

/// Returns `None` if the form needs a command, and there is none.
pub(super) fn unpack(form: Form, mut commands: Vec<Command>) -> Option<Body> {
    Some(match form {
        Form::Command => Body::Command(commands.pop()?),
        Form::Exec(watched) => {
            let watched = watched.into_iter().map(|(key, version)| WatchedKey::new(key, version));
            Body::Exec(Transaction::new(watched.collect(), commands))
        }
        Form::FirstAttempt => Body::Attempt(Mode::First, commands.pop()?),
        Form::LaterAttempt => Body::Attempt(Mode::Retry, commands.pop()?),
    })
}
