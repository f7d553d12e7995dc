//! Shell. Access control and the RINGKV.HELLO handshake by which routers authenticate.

use commands::{CommandError, ShardSession};
use resp::Command;
use resp::commands::{CommandSpec, Id};
use resp::redis::Reply;
use router_protocol::{Hello, Welcome};
use store::Durability;

use crate::Access;
use crate::executor::{Executor, Identity};

impl Executor {
    /// Sets the password and token that connections must present.
    pub(crate) fn with_access(self, access: Access) -> Self {
        Self { access, ..self }
    }

    pub(crate) const fn requires_password(&self) -> bool {
        self.access.password.is_some()
    }

    /// Whether this is a router handshake, whose token replaces the password.
    pub(super) fn is_handshake(&self, spec: Option<&CommandSpec>) -> bool {
        self.access.token.is_some() && spec.is_some_and(|spec| spec.id == Id::RingkvHello)
    }

    /// Runs RINGKV.HELLO: checks the router's token, and that it has reached the intended shard.
    pub(super) fn hello(
        &mut self,
        session: &mut ShardSession,
        command: &Command,
    ) -> Result<Reply, CommandError> {
        let Identity { cluster, shard } = &self.identity;
        let hello = Hello::parse(command).ok_or(
            "ERR this shard serves only routers of release 0.5.0 or later; upgrade the router",
        )?;
        if !self.access.admits(hello.token) {
            let text = "WRONGTOKEN the router and shard tokens differ; give both the same \
                        --token-file";
            return Err(text.into());
        }
        let (cluster, incarnation) = (cluster.to_string(), shard.incarnation.to_string());
        if (hello.cluster, hello.incarnation) != (cluster.as_bytes(), incarnation.as_bytes()) {
            let name = &shard.name;
            let text = format!(
                "WRONGNODE this is {name} of incarnation {incarnation} in cluster {cluster}"
            );
            return Err(text.into());
        }
        session.authenticate_router(&hello);
        self.add_router_limit(session.client.id(), Some(hello.max_value_bytes));
        let welcome = Welcome {
            numbers_replies: hello.numbers_replies,
            replies_after_fsync: self.data.writer.store().durability() == Durability::Always,
            commits_messages: self.is_replicated(),
            sends_checkpoints: true,
        };
        Ok(welcome.reply())
    }
}
