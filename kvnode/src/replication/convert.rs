//! Shell. Converts a replica into an unreplicated store, whose Raft log becomes a plain WAL.

use std::io;
use std::path::Path;
use std::time::Duration;

use consensus::{Replica, TICK};
use engine::exit_on_failure;
use store::{OpenError, StoreConfig};

use super::storage::ReplicaStorage;
use crate::run_error::RunError;
use crate::volumes;

/// Converts the replica in `dir`, which must be locked. Unless `force` is set, it must be the only
/// voter of its group, because other voters may have entries that it lacks.
pub(super) fn dissolve_group(dir: &Path, config: StoreConfig, force: bool) -> Result<(), RunError> {
    let mut disk = ReplicaStorage::open(volumes::at(dir), config, &exit_on_failure(dir))?;
    let failed = |error: io::Error| RunError::ended("replica", &error);
    if force {
        return disk.convert_to_unreplicated().map_err(failed);
    }
    let id = disk.id();
    let ended = |error| RunError::ended("replica", &error);
    let (mut replica, committed) = Replica::start(id, disk, Duration::ZERO).map_err(ended)?;
    if replica.voters() != [id] {
        return Err(OpenError::Replicated(dir.to_owned()).into());
    }
    let members = replica.members_after(&committed);
    let apply = |error| failed(io::Error::other(error));
    replica.log().apply(&committed, members).map_err(apply)?;
    // The sole voter elects itself, which commits its entire log.
    let mut now = Duration::ZERO;
    while !replica.can_serve_read(now, now) {
        now += TICK;
        replica.tick(now);
        while let Some((pending, _)) = replica.begin_write() {
            let (_, committed) = replica.end_write(pending, now).map_err(failed)?;
            let members = replica.members_after(&committed);
            replica.log().apply(&committed, members).map_err(apply)?;
        }
    }
    replica.log().convert_to_unreplicated().map_err(failed)
}
