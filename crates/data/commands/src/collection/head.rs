//! Pure. The value that is stored under a collection's key.

use btree::{Corrupt, Tree};
use bytes::{Buf as _, BufMut as _, Bytes};
use ring::PageRange;
use store::{FieldExpiry, Kind, RecordKey};

/// A collection's head. It is stored as the generation (8 bytes, big-endian), the length of the
/// metadata (2 bytes), the metadata, and the root of the tree.
#[derive(Clone, Debug)]
pub struct Head {
    /// Distinguishes the collection's pages from all others in its slot. 0 if it has no pages.
    pub generation: u64,
    /// A few bytes that belong to the type, such as the last ID of a stream.
    pub metadata: Bytes,
    /// The entries.
    pub tree: Tree,
}

impl Head {
    /// Decodes the value of a record whose kind is a tree.
    pub fn decode(stored: &Bytes) -> Result<Self, Corrupt> {
        let (generation, metadata, tree) = split(stored)?;
        let tree = Tree::decode(&stored.slice_ref(tree))?;
        Ok(Self { generation, metadata: stored.slice_ref(metadata), tree })
    }

    /// Encodes the head.
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(10 + self.metadata.len());
        bytes.put_u64(self.generation);
        bytes.put_u16(u16::try_from(self.metadata.len()).unwrap_or(u16::MAX));
        bytes.put_slice(&self.metadata);
        self.tree.encode(&mut bytes);
        bytes.into()
    }

    /// The number of elements in a collection of this kind, if the head alone tells. A stream's
    /// tree also holds its consumer groups, and a sorted set has two entries for each member.
    pub fn n_elements(&self, kind: Kind) -> Option<u64> {
        match kind {
            Kind::LargeHash | Kind::List | Kind::Set => Some(self.tree.len()),
            Kind::ExpiringHash => FieldExpiry::decode(&self.metadata).map(|it| it.n_fields),
            Kind::SortedSet => Some(self.tree.len() / 2),
            Kind::Stream | Kind::String | Kind::PagedString | Kind::Hash | Kind::Json => None,
        }
    }

    /// Where the pages of the collection at `key` are, if it has any. See [`RecordKey::page`].
    pub fn pages(&self, key: &RecordKey) -> Option<PageRange> {
        (self.generation != 0).then(|| PageRange::new(key.point(), self.generation))
    }
}

/// The pages that a stored head may reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageExtent {
    /// See [`Head::generation`]. Never 0.
    pub generation: u64,
    /// The highest page number that the collection has used.
    pub last_page: u64,
}

impl PageExtent {
    /// Reads the start of a stored head, which is cheaper than [`Head::decode`]. Returns `None` if
    /// the collection has no pages.
    #[inline]
    pub fn decode(stored: &[u8]) -> Result<Option<Self>, Corrupt> {
        match split(stored)? {
            (0, ..) => Ok(None),
            (generation, _, tree) => {
                Ok(Some(Self { generation, last_page: Tree::last_page(tree)? }))
            }
        }
    }
}

/// Splits a stored head into the generation, the metadata and the tree.
#[inline]
fn split(mut stored: &[u8]) -> Result<(u64, &[u8], &[u8]), Corrupt> {
    let generation = stored.try_get_u64().map_err(|_| Corrupt)?;
    let n_bytes = stored.try_get_u16().map_err(|_| Corrupt)?;
    let (metadata, tree) = stored.split_at_checked(n_bytes.into()).ok_or(Corrupt)?;
    Ok((generation, metadata, tree))
}
