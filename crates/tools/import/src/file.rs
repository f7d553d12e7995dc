//! Shell. Imports an RDB file in two passes. The first validates all of it and writes nothing.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bulk::load::{
    self, Admission, Destination, Inventory, ItemBatch, Kind, Load, Plan, Records, Survey,
};
use bulk::{Cluster, Progress, Written};
use futures_util::{StreamExt, TryStreamExt, stream};
use rdb::{Item, Part, Reader};
use ring::DatabaseSet;
use tokio::sync::{mpsc, oneshot};

use crate::adopt::Adoption;
use crate::behavior::Behavior;
use crate::claim::Claim;
use crate::document;
use crate::error::Error;
use crate::libraries::refusal;
use crate::options::Options;
use crate::selection::Filter;
use crate::summary::{Checked, NO_SUCH_DATABASE, Summary, Unsupported, has_database};
use crate::survey::Prefixes;
use crate::unsupported::SkipList;

/// Concurrent batches share the shards' fsyncs.
const MAX_BATCHES_IN_FLIGHT: usize = 4;

/// Reads a whole RDB file, and lists what does not fit. Compares what it needs with the settings
/// of `cluster`, or else of a new one.
///
/// # Errors
/// The file is unreadable or invalid, it conflicts with the settings or libraries of the cluster,
/// or the skip file cannot be written.
pub async fn check_file(
    cluster: Option<&Cluster>,
    path: &Path,
    options: &Options,
    progress: &Progress,
) -> Result<Checked, Error> {
    let input = Input::open(path, Purpose::Check, options, progress)?;
    let (inventory, pass) = input.inventory(None).await?;
    let survey = input.adoption(&inventory, &pass).survey(cluster, progress).await?;
    Ok(Checked { plan: pass.prefixes.complete(survey), ..pass.list.into_checked(pass.keys)? })
}

/// Imports an RDB file, and compares the cluster with it. It never overwrites a key, so an
/// interrupted import can be repeated.
///
/// # Errors
/// Nothing has been written if the file is invalid, has something that does not fit, or the cluster
/// has other keys or cannot get the behavior that the file needs. After any other error, run the
/// import again.
pub async fn import_file(
    cluster: &Cluster,
    path: &Path,
    options: &Options,
    progress: &Progress,
) -> Result<Summary, Error> {
    let input = Input::open(path, Purpose::Survey, options, progress)?;
    // Only the whole file identifies the import, so it is read before the cluster is.
    let (inventory, pass) = input.inventory(Some(cluster.now_ms().await?)).await?;
    let has_keys = |source| {
        let target = options.load.databases.target(source).and_then(|it| u8::try_from(it).ok());
        target.is_some_and(|target| inventory.databases().contains(target))
    };
    options.warn_of_empty_databases(has_keys, progress);
    let claim = &Claim::acquire(cluster, &pass.identity, Kind::File, options, progress).await?;
    let summary = Summary {
        keys: pass.keys,
        skipped: pass.list.count,
        has_patterns: !options.load.only.is_all(),
        already_finished: claim.load.admission == Admission::AlreadyFinished,
        ..Summary::default()
    };
    let mut source = Surveyed { input, inventory, pass, claim, summary };
    match source.summary.already_finished {
        true => Box::pin(claim.load.run(&mut source)).await?,
        false => claim.hold(Box::pin(claim.load.run(&mut source))).await?,
    }
    Ok(source.summary)
}

/// A file that has been read once.
struct Surveyed<'a> {
    input: Input,
    inventory: Inventory,
    pass: Pass,
    claim: &'a Claim<'a>,
    summary: Summary,
}

impl load::Source for Surveyed<'_> {
    type Error = Error;

    fn databases(&self) -> DatabaseSet {
        self.inventory.databases()
    }

    async fn survey(&mut self, _: &Load<'_>) -> Result<Survey, Error> {
        let libraries = self.inventory.libraries.clone();
        Ok(Survey { databases: self.databases(), libraries, has_all_keys: false })
    }

    async fn prepare(&mut self, load: &Load<'_>, settings: &Destination) -> Result<Plan, Error> {
        // A skip file that cannot be written must not leave an unfinished import.
        self.input.options.skip_file.as_deref().map(SkipList::create).transpose()?;
        load.check_capacity(&self.input, &self.inventory).await?;
        Ok(self.input.adoption(&self.inventory, &self.pass).plan(load.cluster, settings).await?.0)
    }

    async fn copy(&mut self, load: &Load<'_>) -> Result<(), Error> {
        self.claim.start().await?;
        self.claim.add_databases(self.databases()).await?;
        self.input.purpose = Purpose::Import;
        if load.copy_records(&self.input, "importing").await?.identity != self.pass.identity {
            let cause = "it changed during the import; import a copy of it into a new cluster";
            return Err(file_error(&self.input.path, cause));
        }
        let Written { written, skipped_existing: existing, expired } = load.written();
        self.summary = Summary { written, existing, expired, ..self.summary.clone() };
        Ok(())
    }

    async fn compare(&mut self, load: &Load<'_>) -> Result<Option<String>, Error> {
        let (n_keys, difference) = load.compare_records(&self.input, &self.inventory).await?;
        (self.summary.cluster_keys, self.summary.difference) = (Some(n_keys), difference.clone());
        Ok(difference)
    }

    async fn record(&mut self, _: &Load<'_>) -> Result<(), Error> {
        self.claim.record(&self.summary).await
    }
}

/// Why a file is read, which decides what becomes of the items that do not fit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Check,
    Survey,
    Import,
}

/// An open file. All passes use one descriptor, in case a server renames a new dump over the path.
#[derive(Clone)]
struct Input {
    path: PathBuf,
    file: Arc<File>,
    length: u64,
    purpose: Purpose,
    options: Options,
    progress: Progress,
}

/// What a pass learns besides the items that fit.
struct Pass {
    /// Identifies the contents in the marker. The RDB checksum cannot, because it may be zero.
    identity: String,
    keys: u64,
    list: SkipList,
    prefixes: Prefixes,
    has_documents: bool,
}

impl Records for Input {
    type Error = Error;
    type Report = Pass;

    async fn read(
        &self,
        phase: &'static str,
        consume: &impl AsyncFn(Vec<Item>) -> Result<(), bulk::Error>,
    ) -> Result<Pass, Error> {
        self.progress.set_phase(phase, Some(self.length));
        let ((sender, mut receiver), input) = (mpsc::channel(1), self.clone());
        let parse = async {
            let pass = shell::blocking::run(move || input.parse(&sender)).await;
            pass.map_err(|error| file_error(&self.path, error))?
        };
        let mut latest = None;
        let consume = stream::poll_fn(move |cx| receiver.poll_recv(cx))
            .map(|items: Vec<Item>| {
                let (done, is_done) = oneshot::channel::<()>();
                let continues = matches!(items.first(), Some(Item::Part(part)) if part.offset > 0);
                let previous = latest.replace(is_done).filter(|_| continues);
                async move {
                    // The previous batch has the part before, and drops its sender when it is done.
                    if let Some(previous) = previous {
                        let _ = previous.await;
                    }
                    let _done = done;
                    Ok(consume(items).await?)
                }
            })
            .buffer_unordered(MAX_BATCHES_IN_FLIGHT)
            .try_collect::<()>();
        Ok(tokio::try_join!(consume, parse)?.1)
    }
}

impl Input {
    fn open(
        path: &Path,
        purpose: Purpose,
        options: &Options,
        progress: &Progress,
    ) -> Result<Self, Error> {
        let failed = |error: io::Error| file_error(path, error);
        let metadata = path.metadata().map_err(failed)?;
        if has_append_only_files(path) {
            return Err(file_error(path, rdb::ErrorKind::AppendOnly));
        }
        if !metadata.is_file() {
            return Err(file_error(
                path,
                "it is not a regular file; name an RDB file, such as dump.rdb",
            ));
        }
        Ok(Self {
            path: path.to_owned(),
            file: Arc::new(File::open(path).map_err(failed)?),
            length: metadata.len(),
            purpose,
            options: options.clone(),
            progress: progress.clone(),
        })
    }

    /// What the file reveals of its server. A database takes one file, so that was standalone.
    fn adoption<'a>(&'a self, inventory: &'a Inventory, pass: &Pass) -> Adoption<'a> {
        // Before it had a header of its own, Valkey named itself in the first field.
        let mut start = [0; 21];
        let is_read = self.file.read_exact_at(&mut start, 0).is_ok();
        let is_valkey = start.starts_with(b"VALKEY") || start.ends_with(b"valkey-ver");
        let behavior = Behavior {
            is_file: true,
            has_json: pass.has_documents,
            has_valkey_dialect: is_read && is_valkey,
            selected: self.options.load.databases.targets(),
            used: inventory.databases(),
            ..Behavior::default()
        };
        Adoption { behavior, libraries: &inventory.libraries, options: &self.options }
    }

    /// Reads the file from its start, and sends what fits to `batches`.
    fn parse(&self, batches: &mpsc::Sender<Vec<Item>>) -> Result<Pass, Error> {
        let failed = |error: io::Error| file_error(&self.path, error);
        let mut list = match (&self.options.skip_file, self.purpose) {
            (None, Purpose::Check) | (Some(_), Purpose::Survey) => SkipList::default(),
            (None, _) => SkipList::strict(),
            (Some(path), _) => SkipList::create(path)?,
        };
        self.file.as_ref().rewind().map_err(failed)?;
        let mut metered = Metered { input: self, crc: crc32fast::Hasher::new() };
        let mut reader = Reader::new(&mut metered, self.options.limits);
        let (mut batch, mut position, mut keys) = (ItemBatch::default(), 0, 0);
        let load::Options { databases, only, .. } = &self.options.load;
        let mut filter = Filter::new(databases, only, self.purpose == Purpose::Check);
        let is_key =
            |item: &Item| matches!(item, Item::Entry(_) | Item::Part(Part { is_last: true, .. }));
        let send = |ItemBatch { items, .. }| {
            self.progress.add(items.iter().filter(|it| is_key(it)).count() as u64, 0);
            // The receiver is gone only if its consumer has failed, and that error is reported.
            batches.blocking_send(items).map_err(|_| Error::Superseded)
        };
        while let Some(item) = reader.next() {
            let item = item.map_err(|error| file_error(&self.path, error))?;
            let item = match filter.selects(&item)?.then(|| self.admit(item)) {
                Some(Err(unsupported)) => {
                    keys += u64::from(unsupported.database.is_some());
                    list.report(unsupported).map(|()| None)?
                }
                item => item.and_then(Result::ok).flatten(),
            };
            keys += u64::from(item.as_ref().is_some_and(is_key));
            let n_bytes = reader.position() - std::mem::replace(&mut position, reader.position());
            batch.push(item, n_bytes).map_or(Ok(()), send)?;
        }
        send(batch)?;
        list.flush()?;
        warn_if_newer(&reader, &self.progress);
        drop(reader);
        filter.unmatched.report(&self.progress)?;
        let identity = metered.into_identity().map_err(failed)?;
        let Filter { prefixes, has_documents, .. } = filter;
        Ok(Pass { identity, keys, list, prefixes, has_documents })
    }

    /// Normalizes and renumbers a selected item. A collection that does not fit is reported by its
    /// last part.
    fn admit(&self, item: Item) -> Result<Option<Item>, Unsupported> {
        let item = document::normalize_item(item, self.options.limits.string_bytes)?;
        match self.options.load.databases.renumber(item) {
            Some(Item::Part(part)) if !part.is_last && !has_database(part.entry.database) => {
                Ok(None)
            }
            Some(Item::Entry(entry) | Item::Part(Part { entry, .. }))
                if !has_database(entry.database) =>
            {
                let (database, reason) = (Some(entry.database), NO_SUCH_DATABASE.to_owned());
                Err(Unsupported { database, key: entry.key, reason })
            }
            Some(Item::Library(source)) if let Some(unsupported) = refusal(&source) => {
                Err(unsupported)
            }
            Some(Item::Skipped(skipped)) => Err(skipped.into()),
            item => Ok(item),
        }
    }
}

/// Reads the file, reports progress, and computes its CRC.
struct Metered<'a> {
    input: &'a Input,
    crc: crc32fast::Hasher,
}

impl Metered<'_> {
    /// Reads the rest of the file, and describes all of it.
    fn into_identity(mut self) -> io::Result<String> {
        io::copy(&mut self, &mut io::sink())?;
        let (length, crc) = (self.input.length, self.crc.finalize());
        Ok(format!("a file of {length} bytes with CRC-32 {crc:08x}"))
    }
}

impl Read for Metered<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.file.as_ref().read(buffer)?;
        self.crc.update(&buffer[..count]);
        self.input.progress.advance(count as u64);
        self.input.progress.add(0, count as u64);
        Ok(count)
    }
}

/// Whether `path` is a directory like the `appendonlydir` of Redis 7.
fn has_append_only_files(path: &Path) -> bool {
    let mut entries = path.read_dir().into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().as_encoded_bytes().ends_with(b".incr.aof"))
}

fn warn_if_newer(reader: &Reader<impl Read>, progress: &Progress) {
    if let Some(version) = reader.newer_version() {
        progress.warn(format!(
            "the file has RDB version {version}, which is newer than those that ringkv knows, but \
             it uses only known encodings"
        ));
    }
}

fn file_error(path: &Path, cause: impl std::fmt::Display) -> Error {
    Error::File { path: path.to_owned(), cause: cause.to_string() }
}
