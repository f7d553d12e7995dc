//! Shell. Checks function libraries, and copies those of a running server.

use std::collections::{BTreeMap, BTreeSet};

use bulk::{Cluster, LibraryPolicy, Progress};
use bytes::Bytes;
use rdb::functions::MAX_LIBRARY_BYTES;
use resp::Command;

use crate::error::Error;
use crate::summary::Unsupported;
use crate::wire::Reply;

/// How much of Lua's error is shown. A library can raise an error of any length.
const MAX_ERROR_CHARS: usize = 256;

/// Loads a library as a router would, which can take seconds. Returns any failure.
pub(crate) fn refusal(source: &Bytes) -> Option<Unsupported> {
    let error = scripting::load_libraries(vec![source.clone()], || 0).err()?;
    let error: String = error.chars().take(MAX_ERROR_CHARS).collect();
    let error = error.replace(char::is_control, " ");
    Some(Unsupported {
        database: None,
        key: Bytes::copy_from_slice(rdb::library_name(source)),
        reason: format!("the function library does not load ({error})"),
    })
}

/// The libraries of a source.
#[derive(Debug, Default)]
pub(crate) struct Libraries {
    /// The code of those that fit, by name.
    sources: BTreeMap<Bytes, Bytes>,
    /// The others.
    pub(crate) unsupported: Vec<Unsupported>,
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
                None => self.unsupported.push(Unsupported::function(name)),
            }
        }
        Ok(())
    }

    /// Moves the libraries that do not load to the unsupported ones.
    pub(crate) async fn compile(mut self) -> Result<Self, Error> {
        let compile = move || {
            self.sources.retain(|_, source| {
                let Some(item) = refusal(source) else { return true };
                self.unsupported.push(item);
                false
            });
            self
        };
        shell::blocking::run(compile).await.map_err(Error::Compilation)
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
    fn the_error_of_a_library_is_one_short_line() {
        let valid = "#!lua name=l\nredis.register_function('f', function() end)";
        assert_eq!(refusal(&valid.into()), None);
        let field = "\\n".repeat(10 * MAX_ERROR_CHARS);
        let item = refusal(&format!("{valid} x = redis['{field}'].y").into()).unwrap();
        assert_eq!(item.key, "l");
        assert!(item.reason.len() < 2 * MAX_ERROR_CHARS && !item.reason.contains('\n'), "{item}");
    }

    #[test]
    fn a_server_that_cannot_list_functions_has_none_unless_permission_is_missing() {
        let is_ok = |error: &str| Libraries::default().add(&Reply::Error(error.to_owned())).is_ok();
        assert!(is_ok("ERR unknown command 'FUNCTION'"));
        assert!(is_ok("ERR Unknown subcommand or wrong number of arguments"));
        assert!(!is_ok("NOPERM this user has no permissions"));
    }
}
