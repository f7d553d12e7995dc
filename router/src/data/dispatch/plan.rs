//! Pure. Chooses the work for scripts, transactions and commands on several keys: a request to one
//! shard, a transaction across shards, or one part for each shard.

use std::sync::Arc;

use resp::Command;
use resp::commands::{CommandSpec, Id};
use resp::redis::{CROSSSLOT, DATABASES, ScriptSource, Transaction};
use ring::{KeyHash, Point};
use router_protocol::digests::SCRIPT_BYTES;

use super::transaction::{Placement, place, split};
use crate::commands::merge::Gather;
use crate::commands::request::ClientRequest;
use crate::commands::script_history::{Fingerprint, ScriptHistory};
use crate::data::client::{Scope, Work};
use crate::routing::table::Table;

/// The settings under which a request is planned. An error is always the text of its reply.
#[derive(Clone, Copy)]
pub(super) struct Planner {
    /// The hash function of the client's database.
    pub(super) hash: KeyHash,
    /// See [`crate::OptionValues::split_multi_key`].
    pub(super) split_multi_key: bool,
    pub(super) is_restoring: bool,
}

impl Planner {
    /// Plans an EXEC whose scripts have been resolved.
    pub(super) fn exec(
        self,
        transaction: Transaction,
        history: &ScriptHistory,
    ) -> Result<Work, String> {
        let placement = place(&transaction, self.hash);
        let request = ClientRequest::Transaction(transaction);
        match placement {
            Placement::InSlot { .. } if request.has_too_many_arguments() => self.spanning(request),
            Placement::InSlot { point, writes } => {
                Ok(self.in_slot(request, point, writes, history))
            }
            Placement::Spanning => self.spanning(request),
        }
    }

    /// Plans a request whose declared keys are in the slot of `point`. A script may use others.
    pub(super) fn in_slot(
        self,
        request: ClientRequest,
        point: Point,
        writes: bool,
        history: &ScriptHistory,
    ) -> Work {
        let mut scope = Scope::Slot;
        if let Some(script) = Fingerprint::of(request.commands(), false) {
            match self.scope_of(script, history) {
                Some(predicted) => scope = predicted,
                None => return Work::spanning(request, Some(script)),
            }
        }
        let frame = match request {
            ClientRequest::Command(command) => command.into_raw(),
            transaction => transaction.frame(),
        };
        Work::one(frame, point, writes, scope)
    }

    /// Like [`Self::in_slot`], for one call and its pinned script. A script that can travel as a
    /// digest is not copied into the frame.
    pub(super) fn call_in_slot(
        self,
        (call, pinned): (Command, Option<Arc<ScriptSource>>),
        point: Point,
        writes: bool,
        history: &ScriptHistory,
    ) -> Work {
        let Some(source) = pinned else {
            return self.in_slot(ClientRequest::Command(call), point, writes, history);
        };
        let script = Fingerprint::of_pinned(&call, &source);
        let Some(scope) = self.scope_of(script, history) else {
            return Work::spanning(ClientRequest::Command(source.expand(&call)), Some(script));
        };
        let (call, pinned) = if SCRIPT_BYTES.contains(&source.text.len()) {
            (call, Some(source))
        } else {
            (source.expand(&call), None)
        };
        Work::One { frame: call.into_raw(), point, writes, scope, sent: false, pinned }
    }

    /// Returns `None` if the script is expected to leave its slot.
    fn scope_of(self, script: Fingerprint, history: &ScriptHistory) -> Option<Scope> {
        let is_confined = !self.uses_transactions() || self.hash.is_colocated();
        (is_confined || !history.has_escaped(script)).then_some(Scope::Script(script))
    }

    /// Plans a request that is known to use several slots.
    pub(super) fn spanning(self, request: ClientRequest) -> Result<Work, String> {
        if !self.uses_transactions() {
            return split(&request, self.hash).ok_or_else(|| CROSSSLOT.to_owned());
        }
        let script = Fingerprint::of(request.commands(), true);
        Ok(Work::spanning(request, script))
    }

    /// Plans a command such as MGET, which can be split by key.
    pub(super) fn gather(
        self,
        spec: &'static CommandSpec,
        command: Command,
        table: &Table,
    ) -> Work {
        let hash = self.hash;
        // A restore has the cluster to itself.
        let is_split = matches!(spec.id, Id::Watch | Id::RingkvInsert)
            || self.split_multi_key
            || self.is_restoring
            || !self.uses_transactions();
        if is_split {
            return Work::Gather(Box::new(Gather::new(spec, command, hash)));
        }
        let keys = spec.key_positions(&command).filter_map(|position| command.arg(position));
        let mut points = Vec::new();
        let hashed = keys.map(|key| hash.point(key)).inspect(|point| points.push(*point));
        if table.has_one_owner(hashed) {
            Work::Gather(Box::new(Gather::atomic(spec, command, points)))
        } else {
            Work::spanning(ClientRequest::Command(command), None)
        }
    }

    /// Whether the request may run as a transaction across shards, unlike in a reserved database.
    fn uses_transactions(self) -> bool {
        self.hash.database < DATABASES
    }
}

#[cfg(test)]
mod tests;
