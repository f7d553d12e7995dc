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

/// Fails if the cluster would refuse one of these libraries because of one that it has.
pub(crate) async fn require_no_conflict(
    libraries: &bulk::Libraries,
    cluster: &Cluster,
    replaces: bool,
) -> Result<(), Error> {
    if libraries.sources().is_empty() {
        return Ok(());
    }
    let (new, stored) = (libraries.sources().clone(), cluster.libraries().await?);
    let check = move || find_conflict(&new, &stored, replaces);
    shell::blocking::run(check).await.map_err(Error::Compilation)?.map_or(Ok(()), Err)
}

fn find_conflict(new: &BTreeSet<Bytes>, stored: &BTreeSet<Bytes>, replaces: bool) -> Option<Error> {
    let load = |source: &Bytes| scripting::load_libraries(vec![source.clone()], || 0).ok()?.pop();
    let new: Vec<_> = new.difference(stored).filter_map(load).collect();
    let owners: BTreeMap<_, _> = new
        .iter()
        .flat_map(|library| library.functions().map(|it| (it.name.to_lowercase(), &library.name)))
        .collect();
    stored.iter().filter_map(load).find_map(|other| {
        if new.iter().any(|library| library.name == other.name) {
            return (!replaces).then(|| Error::LibraryDiffers(other.name.clone()));
        }
        other.functions().find_map(|function| {
            let library = (*owners.get(&function.name.to_lowercase())?).clone();
            let (function, other) = (function.name.clone(), other.name.clone());
            Some(Error::FunctionTaken { function, library, other })
        })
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
                let is_field = |pair: &&[Reply; 2]| pair[0].text().is_some_and(|it| it == name);
                library.items().as_chunks().0.iter().find(is_field)?[1].text().cloned()
            };
            let name = field("library_name").unwrap_or_default();
            match field("library_code").filter(|code| code.len() <= MAX_LIBRARY_BYTES) {
                Some(code) => drop(self.sources.insert(name, code)),
                None => self.unsupported.push(Unsupported::function(name)),
            }
        }
        Ok(())
    }

    /// Those that fit.
    pub(crate) fn supported(&self) -> Result<bulk::Libraries, Error> {
        let mut libraries = bulk::Libraries::default();
        self.sources.values().try_for_each(|source| libraries.add(source))?;
        Ok(libraries)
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
    fn a_library_conflicts_by_its_name_or_by_that_of_a_function() {
        let library = |name: &str, function: &str| {
            let code = format!("redis.register_function('{function}', function() end)");
            BTreeSet::from([Bytes::from(format!("#!lua name={name}\n{code}"))])
        };
        let conflict = |name, function, replaces| {
            find_conflict(&library(name, function), &library("a", "f"), replaces)
        };
        assert!(conflict("a", "f", false).is_none() && conflict("b", "g", false).is_none());
        assert!(matches!(conflict("a", "g", false), Some(Error::LibraryDiffers(_))));
        assert!(conflict("a", "g", true).is_none());
        assert!(matches!(conflict("b", "F", true), Some(Error::FunctionTaken { .. })));
    }

    #[test]
    fn a_server_that_cannot_list_functions_has_none_unless_permission_is_missing() {
        let is_ok = |error: &str| Libraries::default().add(&Reply::Error(error.to_owned())).is_ok();
        assert!(is_ok("ERR unknown command 'FUNCTION'"));
        assert!(is_ok("ERR Unknown subcommand or wrong number of arguments"));
        assert!(!is_ok("NOPERM this user has no permissions"));
    }
}
