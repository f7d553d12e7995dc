//! Shell. Reads the pages that a chain asks for, and stores its segments and manifests.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use bulk::{Cluster, LogPage};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use invariant::invariant;
use shard_api::ARCHIVE_PAGE_BYTES;
use tokio::sync::{Mutex, MutexGuard};

use super::chain::{BaseTask, Chain, Cut, Shipped};
use crate::archive::catalog::{newest, peek, read_point};
use crate::archive::names::{ArchivePath, PointName};
use crate::archive::point::RestorePoint;
use crate::archive::segment::{self, Findings, MAX_SEGMENT_BYTES, Segment};
use crate::create::random;
use crate::crypto::{Cipher, Hex256, Key};
use crate::error::{Defect, Error};
use crate::layout::BackupId;
use crate::manifest::{Encryption, seal};
use crate::storage::Storage;

const MAX_CONCURRENT_LOGS: usize = 4;
/// Only one larger page of a log, and one of a base, is in memory at a time.
const MAX_ORDINARY_PAGE_BYTES: usize = ARCHIVE_PAGE_BYTES + (4 << 20);

pub(super) struct Writer<'a> {
    storage: &'a Storage,
    pub(super) path: ArchivePath,
    encryption: Option<Encryption>,
    cipher: Option<Arc<Cipher>>,
    pub(super) chain: RefCell<Chain>,
    /// The newest point of the chain whose manifest exists.
    pub(super) stored: Cell<Option<PointName>>,
    /// Why that point cannot be restored, once this has been noticed.
    pub(super) damage: Cell<Option<Error>>,
    /// Numbers the segments, from a random start.
    counter: Cell<u32>,
    large_log_page: Mutex<()>,
    large_base_page: Mutex<()>,
}

impl<'a> Writer<'a> {
    /// Starts a chain that depends on no stored file.
    pub(super) fn new(storage: &'a Storage, path: ArchivePath, key: Option<&Key>) -> Self {
        let salt = Hex256(random());
        Self {
            storage,
            path,
            encryption: key.map(|key| Encryption { key_fingerprint: key.fingerprint(), salt }),
            cipher: key.map(|key| Arc::new(Cipher::derive(key, salt))),
            chain: RefCell::default(),
            stored: Cell::new(None),
            damage: Cell::new(None),
            counter: Cell::new(u32::from_le_bytes(random())),
            large_log_page: Mutex::new(()),
            large_base_page: Mutex::new(()),
        }
    }

    /// Continues the newest point in the lineage of `cut`, if there is one.
    pub(super) async fn resume(
        storage: &'a Storage,
        cut: &Cut,
        key: Option<&Key>,
    ) -> Result<Self, Error> {
        let new = Self::new(storage, cut.source.archive(), key);
        let Some(name) = newest(storage, &new.path, cut.id.unix_ms()).await? else {
            return Ok(new);
        };
        let (point, cipher) = read_point(storage, &new.path, name, key).await?;
        new.stored.set(Some(name));
        let encryption = point.encryption.clone();
        Ok(Self { encryption, cipher, chain: RefCell::new(Chain::after(point)), ..new })
    }

    /// Fails if new points could not be restored, for example because the location was emptied.
    pub(super) async fn check(&self) -> Result<(), Error> {
        match (self.damage.take(), self.stored.get()) {
            (Some(error), _) => Err(error),
            (None, Some(name)) => peek(self.storage, &self.path, name).await.map(drop),
            (None, None) => Ok(()),
        }
    }

    /// Reads a stored segment, and compares its checksum.
    pub(super) async fn reread(&self, segment: Segment) -> Result<(), Error> {
        let is_large = segment.bytes > MAX_ORDINARY_PAGE_BYTES as u64;
        let _permit = if is_large { Some(self.large_base_page.lock().await) } else { None };
        let path = self.path.segment(segment.id);
        let file = self.storage.get(&path, segment.bytes).await?;
        if shell::blocking::run(move || Hex256::sha256(&file)).await? == segment.sha256 {
            return Ok(());
        }
        Err(self.storage.unusable(&path, Defect::corrupt("its checksum does not match")))
    }

    /// Stores all logs up to `cut`. After a failure, another call continues with the rest.
    pub(super) async fn ship_logs(
        &self,
        cluster: &Cluster,
        cut: &Cut,
        may_give_up: &dyn Fn(&str) -> bool,
        on_gap: &dyn Fn(&str),
    ) -> Result<(), Error> {
        let logs = stream::iter(cut.shards.keys())
            .map(|shard| self.ship_log(cluster, shard, cut, may_give_up, on_gap));
        let results: Vec<_> = logs.buffer_unordered(MAX_CONCURRENT_LOGS).collect().await;
        results.into_iter().collect()
    }

    async fn ship_log(
        &self,
        cluster: &Cluster,
        shard: &str,
        cut: &Cut,
        may_give_up: &dyn Fn(&str) -> bool,
        on_gap: &dyn Fn(&str),
    ) -> Result<(), Error> {
        let next_query = || self.chain.borrow().next_log_page(shard, cut);
        while let Some(query) = next_query() {
            let read = async |max_bytes| cluster.log_page(shard, query, max_bytes).await;
            let (page, _permit) = match self.read_page(read).await {
                Err(_) if may_give_up(shard) => (None, None),
                page => page?,
            };
            if let Some(LogPage { changes, last_index, next }) = page {
                let (segment, findings) = self.put_segment(cut.id.unix_ms(), changes).await?;
                let shipped = Shipped { segment, findings, last_index, next };
                self.chain.borrow_mut().on_log_page(shard, cut, &shipped);
            } else if self.chain.borrow_mut().on_log_gone(shard, cut) {
                on_gap(shard);
            }
        }
        Ok(())
    }

    /// Returns the page's segment unless it is empty, and where the next page starts.
    pub(super) async fn copy_base_page(
        &self,
        cluster: &Cluster,
        task: &BaseTask,
    ) -> Result<(Option<Segment>, Option<ring::Point>), Error> {
        // The read cannot be repeated under the same marker, so it must expect any size.
        let permit = self.large_base_page.lock().await;
        let (changes, next) =
            cluster.base_page(&task.shard, task.query, MAX_SEGMENT_BYTES as usize).await?;
        let _permit = (changes.len() > MAX_ORDINARY_PAGE_BYTES).then_some(permit);
        Ok((self.put_segment(task.unix_ms, changes).await?.0, next))
    }

    /// Abandons a large page, and reads it again once it has the permit for one.
    async fn read_page<T>(
        &self,
        read: impl AsyncFn(usize) -> Result<T, bulk::Error>,
    ) -> Result<(T, Option<MutexGuard<'_, ()>>), Error> {
        match read(MAX_ORDINARY_PAGE_BYTES).await {
            Err(bulk::Error::ResponseTooLarge(_)) => {
                let permit = self.large_log_page.lock().await;
                Ok((read(MAX_SEGMENT_BYTES as usize).await?, Some(permit)))
            }
            page => Ok((page?, None)),
        }
    }

    async fn put_segment(
        &self,
        unix_ms: u64,
        page: Bytes,
    ) -> Result<(Option<Segment>, Findings), Error> {
        self.counter.update(|number| number.wrapping_add(1));
        let id = BackupId::new(unix_ms, self.counter.get());
        let cipher = self.cipher.clone();
        let encoded = shell::blocking::run(move || {
            let invalid = || Error::InvalidSnapshot("a page is malformed".to_owned());
            let (id, (changes, findings)) = id.zip(segment::collapse(page)).ok_or_else(invalid)?;
            let encode = || segment::encode(id, &changes, cipher.as_deref(), random());
            Ok::<_, Error>(((!changes.is_empty()).then(encode).transpose()?, findings))
        });
        let (encoded, findings) = encoded.await??;
        let Some((file, segment)) = encoded else { return Ok((None, findings)) };
        self.storage.put(&self.path.segment(segment.id), file).await?;
        Ok((Some(segment), findings))
    }

    /// See [`Chain::close`].
    pub(super) fn close(&self, cut: &Cut) -> Option<RestorePoint> {
        let point = self.chain.borrow_mut().close(cut)?;
        Some(RestorePoint { encryption: self.encryption.clone(), ..point })
    }

    pub(super) async fn put_manifest(&self, point: &RestorePoint) -> Result<(), Error> {
        invariant!(
            point.name.previous == self.stored.get().map(|stored| stored.id),
            "a manifest is stored only after the one that it continues"
        );
        let file = seal(point, self.cipher.as_deref())?;
        self.storage.put(&self.path.point(&point.name), file.into()).await?;
        self.stored.set(Some(point.name));
        Ok(())
    }
}
