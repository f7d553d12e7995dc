//! Pure. Reports the colocated databases, and whether they are those in the spec.

use crd::{ColocatedDatabase, condition_reasons as reason};

use super::Reporter;
use crate::condition::ConditionState;

impl Reporter<'_> {
    pub(super) fn colocated_databases(&self) -> Vec<ColocatedDatabase> {
        let located = self.view.ring.colocated_databases.iter();
        located
            .map(|it| ColocatedDatabase { database: it.database.into(), shard: it.shard.clone() })
            .collect()
    }

    /// Builds `Colocated`, if the spec has `colocatedDatabases`.
    pub(super) fn colocated(&self) -> Option<ConditionState> {
        let desired = self.view.cluster.colocated()?;
        let is_done = self.view.document.is_some_and(|document| {
            document.colocated_databases == desired && document.closed_databases.is_empty()
        });
        Some(match &self.view.ring.colocation_refusals[..] {
            _ if is_done => {
                ConditionState::yes(reason::AS_SPECIFIED, "the databases are placed as specified")
            }
            [] => ConditionState::no(reason::COLOCATING, "changing which databases are colocated"),
            refusals => ConditionState::no(reason::COLOCATION_REFUSED, refusals.join("; ")),
        })
    }
}
