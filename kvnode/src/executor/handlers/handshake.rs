//! Shell. Access control and the RINGKV.HELLO handshake by which routers authenticate.

use commands::{CommandError, ShardSession};
use resp::Command;
use resp::commands::{CommandSpec, Id};
use resp::redis::Reply;
use router_protocol::{Hello, Welcome};
use store::Durability;

use crate::Access;
use crate::executor::{Identity, ShardState};

/// Whether this is a router handshake, whose token replaces the password.
pub(super) fn is_handshake(access: &Access, spec: Option<&CommandSpec>) -> bool {
    access.token.is_some() && spec.is_some_and(|spec| spec.id == Id::RingkvHello)
}

/// Runs RINGKV.HELLO: checks the router's token, and that it has reached the intended shard.
pub(super) fn hello(
    state: &mut ShardState,
    access: &Access,
    session: &mut ShardSession,
    command: &Command,
) -> Result<Reply, CommandError> {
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
    session.authenticate_router(&hello);
    state.add_router_limit(session.client.id(), Some(hello.max_value_bytes));
    let welcome = Welcome {
        numbers_replies: hello.numbers_replies,
        replies_after_fsync: state.data.writer.store().durability() == Durability::Always,
        commits_messages: state.is_replicated(),
        sends_checkpoints: true,
    };
    Ok(welcome.reply())
}
