//! Shell. Copies the function libraries of a running server.

use std::collections::{BTreeMap, BTreeSet};

use bulk::{Cluster, LibraryPolicy, Progress};
use bytes::Bytes;
use rdb::functions::MAX_LIBRARY_BYTES;
use resp::Command;

use crate::error::Error;
use crate::wire::Reply;

/// The libraries of a source.
#[derive(Debug, Default)]
pub(crate) struct Libraries {
    /// The code of those that fit, by name.
    sources: BTreeMap<Bytes, Bytes>,
    /// The names of the others.
    pub(crate) oversized: Vec<Bytes>,
}

impl Libraries {
    /// Adds the reply to FUNCTION LIST WITHCODE. Servers without functions reject it, each in its
    /// own words. A missing permission has a code of its own, and proves nothing.
    pub(crate) fn add(&mut self, reply: &Reply) -> Result<(), Error> {
        match reply {
            Reply::Array(_) => {}
            Reply::Error(error) if error.split(' ').next() != Some("NOPERM") => {}
            _ => return Err(Error::unexpected("FUNCTION LIST", reply)),
        }
        for library in reply.items() {
            let field = |name: &str| {
                let is_field = |pair: &&[Reply]| pair[0].text().is_some_and(|it| it == name);
                library.items().chunks_exact(2).find(is_field)?[1].text().cloned()
            };
            let name = field("library_name").unwrap_or_default();
            match field("library_code").filter(|code| code.len() <= MAX_LIBRARY_BYTES) {
                Some(code) => drop(self.sources.insert(name, code)),
                None => self.oversized.push(name),
            }
        }
        Ok(())
    }
}

/// What this run has done with the libraries of the source.
#[derive(Debug, Default)]
pub(crate) struct CopiedLibraries {
    /// The source's libraries at the last update.
    seen: BTreeMap<Bytes, Bytes>,
    /// The names of those that this run has loaded, and may therefore replace and delete.
    owned: BTreeSet<Bytes>,
}

impl CopiedLibraries {
    /// Makes the copies equal to `current`. The cluster's other libraries stay.
    pub(crate) async fn update(
        &mut self,
        current: Libraries,
        to: &Cluster,
        policy: LibraryPolicy,
        progress: &Progress,
    ) -> Result<(), Error> {
        if current.sources == self.seen {
            return Ok(());
        }
        for name in self.owned.iter().filter(|name| !current.sources.contains_key(*name)) {
            // Its error is ignored, because a repeated deletion finds no library.
            to.pipeline(0, &[Command::new(&[&b"FUNCTION"[..], b"DELETE", name])]).await?;
        }
        let may_replace = |name: &Bytes| policy.replaces || self.owned.contains(name);
        let mut loaded = BTreeSet::new();
        for replaces in [true, false] {
            let mut libraries = bulk::Libraries::default();
            let mut group =
                current.sources.iter().filter(|(name, _)| may_replace(name) == replaces);
            group.try_for_each(|(_, source)| libraries.add(source))?;
            loaded
                .extend(libraries.load(to, LibraryPolicy { replaces, ..policy }, progress).await?);
        }
        let owned = current
            .sources
            .iter()
            .filter(|(name, it)| self.owned.contains(*name) || loaded.contains(*it));
        self.owned = owned.map(|(name, _)| name.clone()).collect();
        self.seen = current.sources;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_cannot_list_functions_has_none_unless_permission_is_missing() {
        let is_ok = |error: &str| Libraries::default().add(&Reply::Error(error.to_owned())).is_ok();
        assert!(is_ok("ERR unknown command 'FUNCTION'"));
        assert!(is_ok("ERR Unknown subcommand or wrong number of arguments"));
        assert!(!is_ok("NOPERM this user has no permissions"));
    }
}
