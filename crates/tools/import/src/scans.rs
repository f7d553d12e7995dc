//! Pure. The scans that an import has yet to do.
//!
//! A database is scanned on each server of the source, to copy its keys, and then on the target, to
//! compare them and to find those that the source lacks. Databases have the source's numbers.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use crate::changes::Rescans;
use crate::status::Status;

/// A SCAN of one database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scan {
    /// The address of a server of the source, or `None` for the target.
    pub(crate) server: Option<String>,
    pub(crate) database: u32,
    pub(crate) cursor: Bytes,
}

impl Scan {
    pub(crate) fn new(server: Option<String>, database: u32) -> Self {
        Self { server, database, cursor: "0".into() }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Scans(VecDeque<Scan>);

impl Scans {
    /// Restarts the scans of these databases, and leaves the others where they are. `status` must
    /// have been read after the rescans were requested, or it may lack a database. `on_target` has
    /// the databases in which the target has or will have keys.
    pub(crate) fn restart(
        &mut self,
        rescans: &Rescans,
        status: &Status,
        on_target: &BTreeSet<u32>,
    ) {
        let is_wanted =
            |database: u32| rescans.contains(&None) || rescans.contains(&Some(database));
        self.0.retain(|scan| !is_wanted(scan.database));
        let on_source = status.servers.iter().flat_map(|server| {
            server.info.keys.keys().map(|database| (Some(&server.address), *database))
        });
        let on_target = on_target.iter().map(|database| (None, *database));
        let scans = on_source.chain(on_target).filter(|(_, database)| is_wanted(*database));
        self.0.extend(scans.map(|(server, database)| Scan::new(server.cloned(), database)));
    }

    pub(crate) fn current(&self) -> Option<&Scan> {
        self.0.front()
    }

    /// Records that a page of the current scan is done. Without a `next` cursor, the scan is done.
    pub(crate) fn advance(&mut self, next: Option<Bytes>) {
        if let (Some(scan), Some(cursor)) = (self.0.pop_front(), next) {
            self.0.push_front(Scan { cursor, ..scan });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{Info, Server};

    #[test]
    fn a_rescan_of_one_database_does_not_set_back_the_others() {
        let info = Info { keys: [(0, 1), (3, 1), (20, 1)].into(), ..Info::default() };
        let status = Status { servers: vec![Server { info, ..Server::default() }] };
        let (mut scans, on_target) = (Scans::default(), BTreeSet::from([0, 3, 5]));
        scans.restart(&Rescans::from([None]), &status, &on_target);
        scans.advance(Some("17".into()));
        scans.restart(&Rescans::from([Some(3)]), &status, &on_target);
        assert_eq!(scans.current().unwrap().cursor, "17");

        let order: Vec<_> = scans.0.iter().map(|it| (it.server.is_some(), it.database)).collect();
        assert_eq!(order, [(true, 0), (true, 20), (false, 0), (false, 5), (true, 3), (false, 3)]);

        scans.restart(&Rescans::from([None]), &status, &on_target);
        assert_eq!((scans.0.len(), &scans.0[0].cursor[..]), (6, &b"0"[..]));
    }
}
