//! Shell. Storage in a bucket. It needs only the basic requests to put, get, list and delete
//! objects, which every S3-compatible service implements alike.

mod client;
mod hedge;
mod problem;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::time::{Instant, sleep, timeout};

use self::hedge::{Hedger, may_hedge, patience};
use self::problem::{Failure, classify};
use super::{Files, MAX_LISTED_FILES, StorageOptions};
use crate::error::{Error, StorageProblem};
use crate::location::Provider;

/// How long a request is retried while the storage is busy, or is down after it has worked.
const MAX_OUTAGE: Duration = Duration::from_secs(5 * 60);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

type Result<T, E = StorageProblem> = std::result::Result<T, E>;

pub(super) struct Bucket {
    store: Box<dyn ObjectStore>,
    /// Sends checksums with its uploads. Some S3-compatible services reject them, so this client
    /// exists only once the bucket has asked for one.
    checksumming: OnceLock<Box<dyn ObjectStore>>,
    provider: Provider,
    name: String,
    options: StorageOptions,
    prefix: String,
    /// Until a request has succeeded, a wrong endpoint is more likely than an outage.
    has_responded: AtomicBool,
    hedger: Hedger,
}

impl Bucket {
    pub(super) fn new(
        provider: Provider,
        bucket: &str,
        prefix: &str,
        options: &StorageOptions,
    ) -> Result<Self, Error> {
        let store = client::build(provider, bucket, options).map_err(Error::Usage)?;
        Ok(Self {
            store,
            checksumming: OnceLock::new(),
            provider,
            name: bucket.to_owned(),
            options: options.clone(),
            prefix: prefix.to_owned(),
            has_responded: AtomicBool::new(false),
            hedger: Hedger::new(),
        })
    }

    pub(super) async fn prepare(&self) -> Result<()> {
        self.directories("").await.map(drop)
    }

    pub(super) async fn put(&self, path: &str, data: Bytes) -> Result<()> {
        let (object, n_bytes) = (&self.path(path)?, data.len());
        let send = || async {
            let store = self.checksumming.get().unwrap_or(&self.store);
            let Err(failure) = store.put(object, data.clone().into()).await.map_err(classify)
            else {
                return Ok(());
            };
            // A write-once bucket refuses to repeat an upload whose response was lost.
            let is_stored =
                matches!(failure.problem, StorageProblem::Denied(_) | StorageProblem::Other(_))
                    && self.get(path, n_bytes as u64).await.is_ok_and(|it| it[..] == data[..]);
            if is_stored { Ok(()) } else { Err(failure) }
        };
        let put = || async {
            if may_hedge(n_bytes) {
                self.hedger.run(patience(n_bytes), send).await
            } else {
                send().await
            }
        };
        match self.retry(put).await {
            Err(StorageProblem::ChecksumRequired) => {
                self.send_checksums()?;
                self.retry(put).await
            }
            result => result,
        }
    }

    fn send_checksums(&self) -> Result<()> {
        if self.checksumming.get().is_none() {
            let mut options = self.options.clone();
            options.environment.0.insert("AWS_CHECKSUM_ALGORITHM".to_owned(), "sha256".to_owned());
            let store = client::build(self.provider, &self.name, &options)
                .map_err(StorageProblem::Other)?;
            self.checksumming.get_or_init(|| store);
        }
        Ok(())
    }

    pub(super) async fn get(&self, path: &str, max_bytes: u64) -> Result<Vec<u8>> {
        let path = &self.path(path)?;
        let request = || async { self.store.get(path).await.map_err(classify) };
        let n_stalls = AtomicU32::new(0);
        self.retry(|| async {
            let object = self.hedger.run(patience(0), request).await?;
            self.has_responded.store(true, Ordering::Relaxed);
            let mut data = Vec::with_capacity(object.meta.size.min(max_bytes) as usize);
            let mut body = object.into_stream();
            // Doubles with each stall, so that storage that is merely slow still succeeds.
            let max_stall = patience(0) * 2_u32.saturating_pow(n_stalls.load(Ordering::Relaxed));
            while let Ok(part) = timeout(max_stall, body.try_next()).await {
                let Some(part) = part.map_err(classify)? else { return Ok(data) };
                if (data.len() + part.len()) as u64 > max_bytes {
                    return Err(StorageProblem::TooLarge.into());
                }
                data.extend_from_slice(&part);
            }
            n_stalls.fetch_add(1, Ordering::Relaxed);
            Err(StorageProblem::Unavailable("the download has stalled".to_owned()).into())
        })
        .await
    }

    pub(super) async fn directories(&self, path: &str) -> Result<Vec<String>> {
        let path = &self.path(path)?;
        let list = || async { self.store.list_with_delimiter(Some(path)).await.map_err(classify) };
        let prefixes = self.retry(list).await?.common_prefixes;
        Ok(prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    pub(super) async fn files(&self, path: &str) -> Result<Files> {
        let path = &self.path(path)?;
        self.retry(|| async {
            let (mut objects, mut files) = (self.store.list(Some(path)), Files::new());
            while let Some(object) = objects.try_next().await.map_err(classify)? {
                if object.location.parent().as_ref() == Some(path) {
                    files.extend(object.location.filename().map(|name| (name.into(), object.size)));
                }
                if files.len() > MAX_LISTED_FILES {
                    return Err(StorageProblem::TooLarge.into());
                }
            }
            Ok(files)
        })
        .await
    }

    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        let path = &self.path(path)?;
        self.retry(|| async { self.store.delete(path).await.map_err(classify) }).await
    }

    /// Azure's hierarchical namespace keeps an empty directory, which looks like an empty object.
    /// Other providers' directories vanish by themselves, or cannot be deleted as objects.
    pub(super) async fn remove_if_empty(&self, path: &str) {
        if let (Provider::Azure, Ok(directory)) = (self.provider, self.path(path))
            && self.store.head(&directory).await.is_ok_and(|it| it.size == 0)
            && self.files(path).await.is_ok_and(|files| files.is_empty())
        {
            // This fails if it has subdirectories, and then it should stay.
            let _ = self.delete(path).await;
        }
    }

    fn path(&self, path: &str) -> Result<Path> {
        Path::parse(format!("{}/{path}", self.prefix))
            .map_err(|error| StorageProblem::Other(format!("{error}; check the location")))
    }

    async fn retry<T, F>(&self, request: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let started = Instant::now();
        loop {
            let failure = match request().await {
                Ok(response) => {
                    self.has_responded.store(true, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(failure) => failure,
            };
            self.hedger.observe(&failure);
            let is_outage = matches!(failure.problem, StorageProblem::Unavailable(_))
                && self.has_responded.load(Ordering::Relaxed);
            if !(failure.is_busy || is_outage) || started.elapsed() >= MAX_OUTAGE {
                return Err(failure.problem);
            }
            shell::retrying::report(started, failure.problem);
            sleep(RETRY_INTERVAL).await;
        }
    }
}
