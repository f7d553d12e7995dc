//! Shell. Adapts the shard's limit on values to its routers and to the cluster version.

use std::collections::BTreeMap;

use commands::ShardSession;
use resp::commands::{CommandSpec, Id, Kind};
use resp::{Command, MAX_PAYLOAD_OVERHEAD_BYTES};
use shard_api::value_limit::{MAX_BYTES, lowest};

use super::ShardState;
use crate::Config;

/// The sizes of a value that the shard and its routers have memory for.
pub(super) struct AdaptiveLimit {
    own_bytes: usize,
    /// By connection ID.
    routers: BTreeMap<u64, Option<usize>>,
}

impl ShardState {
    pub(super) fn configure_value_limit(&mut self, config: &Config) {
        let limit = AdaptiveLimit { own_bytes: config.value_bytes_max, routers: BTreeMap::new() };
        self.adaptive_limit = config.adapts_value_limit.then_some(limit);
        self.adapt_value_limit();
    }

    /// Records the limit in a router's handshake.
    pub(super) fn add_router_limit(&mut self, connection: u64, max_bytes: Option<usize>) {
        if let Some(limit) = &mut self.adaptive_limit {
            limit.routers.insert(connection, max_bytes);
            self.adapt_value_limit();
        }
    }

    pub(crate) fn remove_router_limit(&mut self, connection: u64) {
        if let Some(limit) = &mut self.adaptive_limit
            && limit.routers.remove(&connection).is_some()
        {
            self.adapt_value_limit();
        }
    }

    pub(super) fn adapt_value_limit(&mut self) {
        let Some(limit) = &self.adaptive_limit else { return };
        let max_bytes = lowest(limit.routers.values().copied()).min(limit.own_bytes);
        self.limits.max_value_bytes = max_bytes;
        if std::mem::replace(&mut self.data.stats.max_value_bytes, max_bytes) != max_bytes {
            self.publish_view();
        }
    }

    /// The limits of a single command. A router passes on a value over the current limit only to
    /// restore it.
    #[inline]
    pub(super) fn limits_of(
        &self,
        session: &ShardSession,
        spec: &CommandSpec,
        command: &Command,
    ) -> runner::Limits {
        let mut limits = self.limits.for_session(session);
        if session.is_reply_limit_assumed && spec.kind == Kind::Read {
            limits.max_reply_bytes = self.limits.max_reply_bytes;
        }
        let id = spec.id;
        if matches!(id, Id::Set | Id::Restore | Id::RingkvLoad)
            && session.is_router
            && self.adaptive_limit.is_some()
        {
            // A client's compressed payload must not expand beyond what the router has checked.
            let checked_bytes = command.raw().len() + MAX_PAYLOAD_OVERHEAD_BYTES;
            let allowed_bytes = if id == Id::Restore { checked_bytes } else { usize::MAX };
            limits.max_value_bytes = limits.max_value_bytes.max(allowed_bytes.min(MAX_BYTES));
        }
        limits
    }
}
