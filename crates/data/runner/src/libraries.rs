//! Pure. Finds the library that an FCALL refers to.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use commands::CommandError;
use resp::Command;
use resp::redis::{Catalog, FunctionReference, Library, MAX_CATALOG_BYTES, NO_SUCH_FUNCTION};

/// Maximum total size of the libraries that a shard keeps. Old versions count until it is reached.
const MAX_CACHED_BYTES: usize = MAX_CATALOG_BYTES + MAX_CATALOG_BYTES / 2;

/// Where a [`Backend`](crate::Backend) gets libraries of functions from.
#[derive(Clone, Copy, Debug)]
pub enum LibrarySource<'a> {
    /// The request runs in a router, which has this catalog.
    Catalog(&'a Catalog),
    /// The request comes from a router. If it fails with [`CommandError::Interrupted`] for lack of
    /// a library, it must go back to that router, which then attaches the library.
    Router,
    /// The request comes from a direct client of a shard.
    Unavailable,
}

/// The libraries that routers have attached to their calls, by ID.
#[derive(Debug, Default)]
pub(crate) struct LibraryCache {
    libraries: BTreeMap<u64, Arc<Library>>,
    n_bytes: usize,
}

impl LibraryCache {
    /// Returns the library of a call, and the name of its function.
    pub(crate) fn find<'a>(
        &mut self,
        call: &'a Command,
        source: LibrarySource<'_>,
    ) -> Result<(Arc<Library>, &'a [u8]), CommandError> {
        let reference = FunctionReference::of(call).ok_or(NO_SUCH_FUNCTION);
        let library = match source {
            LibrarySource::Catalog(catalog) => {
                Arc::clone(catalog.library_of(reference?.name).ok_or(NO_SUCH_FUNCTION)?)
            }
            LibrarySource::Router => self.get(reference?).ok_or(CommandError::Interrupted)?,
            LibrarySource::Unavailable => {
                return Err("ERR a shard does not know the functions; connect to a router".into());
            }
        };
        Ok((library, reference?.name))
    }

    fn get(&mut self, reference: FunctionReference<'_>) -> Option<Arc<Library>> {
        if let Some(library) = self.libraries.get(&reference.library_id) {
            return Some(Arc::clone(library));
        }
        // The copy keeps the cache from holding on to a whole read buffer.
        let library = Arc::new(Library::decode(&Bytes::copy_from_slice(reference.library))?);
        if self.n_bytes + reference.library.len() > MAX_CACHED_BYTES {
            *self = Self::default();
        }
        self.n_bytes += reference.library.len();
        self.libraries.insert(reference.library_id, Arc::clone(&library));
        Some(library)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use resp::redis::Function;

    use super::*;

    /// Returns a call of a version of a library of 1 MiB, without and with that library.
    fn calls(id: u64) -> [Command; 2] {
        let function = Function { name: "f".to_owned(), description: None, flags: 0 };
        let library = Library::new(id, "l".to_owned(), vec![0; 1 << 20].into(), vec![function]);
        let mut catalog = Catalog::default();
        catalog.insert(&Arc::new(library)).unwrap();
        let bound = catalog.bind(&Command::new(&["FCALL", "f", "0"]));
        let attached = catalog.attach(&bound, &mut BTreeSet::new());
        [bound, attached]
    }

    #[test]
    fn a_shard_keeps_attached_libraries_up_to_a_limit() {
        let mut cache = LibraryCache::default();
        for id in 0..7 {
            let [bound, attached] = calls(id);
            let missing = cache.find(&bound, LibrarySource::Router);
            assert!(matches!(missing, Err(CommandError::Interrupted)));
            assert!(cache.find(&attached, LibrarySource::Unavailable).is_err());
            for call in [&attached, &bound] {
                assert_eq!(cache.find(call, LibrarySource::Router).unwrap().0.id, id);
            }
            assert!(cache.n_bytes <= MAX_CACHED_BYTES);
        }
    }
}
