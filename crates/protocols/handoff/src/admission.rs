//! Pure. Decides whether a shard may serve, based on a fresh read of the committed ring document.

use ring::{Phase, RingDocument};

use crate::decisions::Decisions;
use crate::{Epoch, Shard};

/// The reason that a shard may not serve.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each variant is documented by its error message")]
pub enum NotAdmitted {
    #[error("the ring document cannot be read: {reason}")]
    RingUnreadable { reason: String },
    #[error("the ring document is for cluster {requested}; this volume belongs to {own}")]
    OtherCluster { requested: String, own: String },
    #[error("the cluster is bootstrapping: some shards have not recorded their initial ranges")]
    Bootstrapping,
    #[error(
        "this volume (incarnation {}) is declared dead and can never serve again",
        .shard.incarnation
    )]
    Dead { shard: Shard },
    #[error("ring epoch {committed} is committed, {recorded} is recorded on this volume")]
    Behind { committed: Epoch, recorded: Epoch },
    #[error("the ring lists {name} with a different volume, incarnation {listed}")]
    OtherIncarnation { name: String, listed: String },
}

impl Decisions {
    /// Checks whether this shard may serve its ranges. `committed` must be freshly read.
    ///
    /// # Errors
    /// Fails if the volume is dead, behind the committed ring, from another cluster or not the
    /// listed incarnation, or if the cluster is still bootstrapping.
    pub fn admit(&self, committed: &RingDocument) -> Result<(), NotAdmitted> {
        let own = self.cluster.to_string();
        if committed.cluster != own {
            return Err(NotAdmitted::OtherCluster { requested: committed.cluster.clone(), own });
        }
        if self.shard.is_dead_in(committed) || self.is_declared_dead(&self.shard) {
            return Err(NotAdmitted::Dead { shard: self.shard.clone() });
        }
        if committed.phase != Phase::Bootstrapped {
            return Err(NotAdmitted::Bootstrapping);
        }
        let recorded = self.ring_epoch();
        if recorded < committed.epoch {
            return Err(NotAdmitted::Behind { committed: committed.epoch, recorded });
        }
        let incarnation = self.shard.incarnation.to_string();
        match committed.member(&self.shard.name) {
            Some(member) if member.incarnation != incarnation => {
                Err(NotAdmitted::OtherIncarnation {
                    name: member.name.clone(),
                    listed: member.incarnation.clone(),
                })
            }
            Some(_) | None => Ok(()),
        }
    }
}
