//! Shell. Copies the function libraries of a running server.

use std::collections::BTreeMap;

use bulk::Cluster;
use bytes::Bytes;
use rdb::functions::{MAX_LIBRARY_BYTES, encode};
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

/// The libraries that this run has copied.
#[derive(Debug, Default)]
pub(crate) struct CopiedLibraries(BTreeMap<Bytes, Bytes>);

impl CopiedLibraries {
    /// Makes the copies equal to `current`. The cluster's other libraries stay.
    pub(crate) async fn update(&mut self, current: Libraries, to: &Cluster) -> Result<(), Error> {
        for name in self.0.keys().filter(|name| !current.sources.contains_key(*name)) {
            // Its error is ignored, because a repeated deletion finds no library.
            to.pipeline(0, &[Command::new(&[&b"FUNCTION"[..], b"DELETE", name])]).await?;
        }
        if !current.sources.is_empty() && current.sources != self.0 {
            // All are replaced at once, because a function may have moved between them.
            let payload = encode(current.sources.values());
            to.call(0, Command::new(&[&b"FUNCTION"[..], b"RESTORE", &payload, b"REPLACE"])).await?;
        }
        self.0 = current.sources;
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
