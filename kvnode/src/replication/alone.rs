//! Shell. Converts a replica into an unreplicated store, whose Raft log becomes a plain WAL.

use std::io;
use std::path::Path;
use std::time::Duration;

use consensus::{ServerCopy, TICK};
use engine::ends_process;
use store::{OpenError, StoreConfig};

use super::storage::CopyDisk;
use crate::run_error::RunError;

/// Converts the replica in `dir`, which must be locked. Unless `force` is set, it must be the only
/// voter of its group, because other voters may have entries that it lacks.
pub(super) fn end_group(dir: &Path, config: StoreConfig, gives_up: bool) -> Result<(), RunError> {
    let mut disk = CopyDisk::open(dir, config, &ends_process(dir))?;
    let failed = |error: io::Error| RunError::ended("replica", &error);
    if gives_up {
        return disk.become_alone().map_err(failed);
    }
    let id = disk.id();
    let ended = |error| RunError::ended("replica", &error);
    let (mut copy, committed) = ServerCopy::start(id, disk, Duration::ZERO).map_err(ended)?;
    if copy.voters() != [id] {
        return Err(OpenError::Copied(dir.to_owned()).into());
    }
    let members = copy.members_after(&committed);
    let apply = |error| failed(io::Error::other(error));
    copy.log().apply(&committed, members).map_err(apply)?;
    // The sole voter elects itself, which commits its entire log.
    let mut now = Duration::ZERO;
    while !copy.may_answer(now, now) {
        now += TICK;
        copy.tick(now);
        while let Some((writing, _)) = copy.begin_write() {
            let (_, committed) = copy.end_write(writing, now).map_err(failed)?;
            let members = copy.members_after(&committed);
            copy.log().apply(&committed, members).map_err(apply)?;
        }
    }
    copy.log().become_alone().map_err(failed)
}
