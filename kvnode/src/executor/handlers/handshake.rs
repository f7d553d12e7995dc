//! Shell. Access control and the RINGKV.HELLO handshake by which routers authenticate.

use std::sync::Arc;

use commands::ShardSession;
use resp::Command;
use resp::commands::{CommandSpec, Id};
use router_protocol::{Hello, Welcome};
use store::Durability;

use crate::Access;
use crate::executor::{CommandOutcome, Identity, NotRun, ShardState};

/// Whether this is a router handshake, whose token replaces the password.
pub(super) fn is_handshake(access: &Access, spec: Option<&CommandSpec>) -> bool {
    access.token.is_some() && spec.is_some_and(|spec| spec.id == Id::RingkvHello)
}

/// Runs RINGKV.HELLO: checks the router's token, and that it has reached the intended shard.
/// If the router has seen a higher term, this leader has been replaced, or else the shard's terms
/// have started over. Only a quorum can tell.
pub(super) fn hello(
    state: &mut ShardState,
    access: &Access,
    session: &mut ShardSession,
    command: &Command,
) -> Result<CommandOutcome, NotRun> {
    let Identity { cluster, shard } = &state.identity;
    let hello = Hello::parse(command).ok_or(
        "ERR this shard serves only routers of release 0.5.0 or later; upgrade the router",
    )?;
    if !access.admits(hello.token) {
        let text = "WRONGTOKEN the router and shard tokens differ; give both the same \
                    --token-file";
        return Err(text.into());
    }
    let (cluster, incarnation) = (cluster.to_string(), shard.incarnation.to_string());
    if (hello.cluster, hello.incarnation) != (cluster.as_bytes(), incarnation.as_bytes()) {
        let name = &shard.name;
        let text =
            format!("WRONGNODE this is {name} of incarnation {incarnation} in cluster {cluster}");
        return Err(text.into());
    }
    let term = state.data.broker.succession.term.unwrap_or(0);
    if let Some(lease) = state.data.writer.store().lease()
        && term < hello.term
        && let Err(arrived) = lease.challenge(&session.arrived_by)
    {
        return Err(NotRun::NoLease(Arc::clone(lease), arrived));
    }
    session.authenticate_router(&hello);
    state.add_router_limit(session.client.id(), Some(hello.max_value_bytes));
    let welcome = Welcome {
        numbers_replies: hello.numbers_replies,
        replies_after_fsync: state.data.writer.store().durability() == Durability::Always,
        commits_messages: state.is_replicated(),
        sends_checkpoints: true,
        term,
    };
    Ok(CommandOutcome::Reply(welcome.reply(), 0))
}
