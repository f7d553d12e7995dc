//! Shell. Loads function libraries into a cluster that may have libraries of its own.

use std::collections::BTreeSet;

use bytes::Bytes;
use resp::Command;
use resp::redis::{ErrorKind, MAX_CATALOG_BYTES};

use crate::cluster::{Cluster, error_text};
use crate::{Error, Progress, escape_key};

/// The sources of some function libraries.
#[derive(Clone, Debug, Default)]
pub struct Libraries {
    sources: BTreeSet<Bytes>,
    n_bytes: usize,
}

/// How a restore or an import treats the libraries of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct LibraryPolicy {
    /// Whether a library replaces one with the same name.
    pub replaces: bool,
    /// Whether only a part of the source is copied, so that a new library may be unexpected.
    pub is_partial: bool,
}

impl Libraries {
    /// Adds a library.
    ///
    /// # Errors
    /// The libraries have become larger than any cluster allows.
    pub fn add(&mut self, source: &[u8]) -> Result<(), Error> {
        if self.sources.insert(Bytes::copy_from_slice(source)) {
            self.n_bytes += source.len();
        }
        (self.n_bytes <= MAX_CATALOG_BYTES).then_some(()).ok_or(Error::LibrariesTooLarge)
    }

    /// The code of each library.
    pub const fn sources(&self) -> &BTreeSet<Bytes> {
        &self.sources
    }

    /// Loads the libraries that the cluster lacks, all or none, and returns their sources.
    ///
    /// # Errors
    /// The cluster is unavailable, or rejects a library, for instance because of a conflict.
    pub async fn load(
        &self,
        cluster: &Cluster,
        policy: LibraryPolicy,
        progress: &Progress,
    ) -> Result<BTreeSet<Bytes>, Error> {
        if self.sources.is_empty() {
            return Ok(BTreeSet::new());
        }
        let before = cluster.libraries().await?;
        let missing = &self.sources - &before;
        let taken: BTreeSet<_> = before.iter().map(|it| name(it)).collect();
        if let Some(source) =
            missing.iter().find(|it| !policy.replaces && taken.contains(&name(it)))
        {
            let reason = "the cluster has another library of that name".to_owned();
            return Err(Error::LibraryConflict { name: name(source), reason });
        }
        let refusal = load_all(cluster, &missing, policy.replaces).await?;
        // The reply to a repeated request does not show whether the first attempt took effect.
        let after = cluster.libraries().await?;
        if let Some(reason) = refusal.filter(|_| !missing.is_subset(&after)) {
            let name = Vec::from_iter(missing.iter().map(|it| name(it))).join(" or ");
            return Err(match ErrorKind::of(&reason) {
                ErrorKind::KeyExists => Error::LibraryConflict { name, reason },
                _ => Error::LibraryRefused { name, reason },
            });
        }
        let loaded = &missing & &after;
        // A client may have changed or deleted others meanwhile.
        let names: BTreeSet<_> = loaded.iter().map(|it| name(it)).collect();
        for name in before.iter().map(|it| name(it)).filter(|name| names.contains(name)) {
            progress.warn(format!("replaced the cluster's function library {name}"));
        }
        for name in names.iter().filter(|_| policy.is_partial) {
            progress.warn(format!(
                "loaded the function library {name}, because libraries belong to no database or \
                 key; FUNCTION DELETE removes it"
            ));
        }
        Ok(loaded)
    }
}

impl Cluster {
    /// Reads the code of the cluster's function libraries.
    pub async fn libraries(&self) -> Result<BTreeSet<Bytes>, Error> {
        let reply = self.call(0, Command::new(&["FUNCTION", "DUMP"])).await?;
        let payload =
            reply.as_bytes().ok_or_else(|| Error::invalid("FUNCTION DUMP has no payload"))?;
        let sources = rdb::functions::decode(payload, MAX_CATALOG_BYTES).map_err(Error::invalid)?;
        Ok(sources.into_iter().collect())
    }
}

/// Loads libraries in one step, so that a refusal changes nothing, and a function may have moved
/// between them. Returns the cluster's error reply, if any.
async fn load_all(
    cluster: &Cluster,
    sources: &BTreeSet<Bytes>,
    replaces: bool,
) -> Result<Option<String>, Error> {
    if sources.is_empty() {
        return Ok(None);
    }
    let payload = rdb::functions::encode(sources);
    let policy: &[u8] = if replaces { b"REPLACE" } else { b"APPEND" };
    let restore = Command::new(&[b"FUNCTION", &b"RESTORE"[..], &payload, policy]);
    let replies = cluster.pipeline(0, &[restore]).await?;
    Ok(replies.iter().find_map(error_text).map(|it| String::from_utf8_lossy(it).into_owned()))
}

/// The name of a library, quoted.
fn name(source: &[u8]) -> String {
    let mut words = source.split(u8::is_ascii_whitespace).map(String::from_utf8_lossy);
    let name = words.find_map(|word| {
        let word = word.replace(['"', '\''], "");
        let (key, value) = word.split_once('=')?;
        key.eq_ignore_ascii_case("name").then(|| value.to_owned())
    });
    escape_key(name.unwrap_or_default().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_count_once_towards_the_size_of_a_catalog() {
        let mut libraries = Libraries::default();
        let largest = vec![b' '; MAX_CATALOG_BYTES];
        assert!(libraries.add(&largest).is_ok() && libraries.add(&largest).is_ok());
        assert!(matches!(libraries.add(b" "), Err(Error::LibrariesTooLarge)));
    }
}
