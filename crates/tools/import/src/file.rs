//! Shell. Imports an RDB file in two passes. The first validates all of it and writes nothing.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bulk::{
    Cluster, DatabaseMap, HashExpiries, KeyPatterns, Libraries, OnConflict, Progress, Write,
    Written,
};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use rdb::{Item, Limits, Part, Reader};
use shell::rng::{OsRng, Rng as _};
use tokio::sync::{mpsc, oneshot};

use crate::admission::Kind;
use crate::adopt::Adoption;
use crate::behavior::Behavior;
use crate::claim::Claim;
use crate::contents::{Comparison, Contents};
use crate::document;
use crate::error::Error;
use crate::libraries::refusal;
use crate::options::Options;
use crate::selection::Filter;
use crate::summary::{Checked, NO_SUCH_DATABASE, Summary, Unsupported, has_database};
use crate::survey::Prefixes;
use crate::unsupported::SkipList;

const MAX_BATCH_KEYS: usize = 4_096;
/// Limits both the values in a batch and the part of the file that they are slices of.
const MAX_BATCH_BYTES: u64 = 1 << 20;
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
    let input = Input { counts_prefixes: true, ..Input::open(path, options, progress)? };
    let list = options.skip_file.as_deref().map(SkipList::create).transpose()?;
    let pass = input.pass("checking", list.unwrap_or_default(), None).await?;
    let behavior = input.behavior(&pass.contents, pass.has_documents);
    let adoption = Adoption { behavior, libraries: &pass.libraries, options, progress };
    let plan = pass.prefixes.complete(adoption.survey(cluster).await?);
    Ok(Checked { plan, ..pass.list.into_checked(pass.keys)? })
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
    let mut input = Input::open(path, options, progress)?;
    input.start_ms = cluster.now_ms().await?;
    let list = if options.skip_file.is_some() { SkipList::default() } else { SkipList::strict() };
    let Pass { identity, keys, list, contents, libraries, has_documents, .. } =
        input.pass("checking", list, None).await?;
    let has_keys =
        |source| contents.databases().any(|it| options.databases.source(it) == Some(source));
    options.warn_of_empty_databases(has_keys, progress);
    let only = &options.only;
    let summary =
        Summary { keys, skipped: list.count, has_patterns: !only.is_all(), ..Summary::default() };
    let Some(claim) = Claim::acquire(cluster, &identity, Kind::File, options, progress).await?
    else {
        let summary = compared(&summary, &contents.compare(cluster, only, progress).await?);
        if let Some(mismatch) = summary.mismatch().filter(|_| !options.allow_differences) {
            return Err(Error::ChangedSince(mismatch));
        }
        if options.replace_libraries {
            libraries.load(cluster, options.library_policy(), progress).await?;
        }
        return Ok(Summary { already_finished: true, ..summary });
    };
    let work = async {
        let list = options.skip_file.as_deref().map(SkipList::create).transpose()?;
        let behavior = input.behavior(&contents, has_documents);
        Adoption { behavior, libraries: &libraries, options, progress }.adopt(cluster).await?;
        claim.start().await?;
        claim.add_databases(contents.databases()).await?;
        let (sender, mut receiver) = mpsc::channel(1);
        let read = input.pass("importing", list.unwrap_or_else(SkipList::strict), Some(sender));
        let (claim, mut latest) = (&claim, None);
        let write = stream::poll_fn(move |cx| receiver.poll_recv(cx))
            .map(|batch: Vec<Write>| {
                let (done, is_done) = oneshot::channel();
                write_in_order(claim, batch, latest.replace(is_done), done)
            })
            .buffer_unordered(MAX_BATCHES_IN_FLIGHT)
            .try_fold(Written::default(), async |mut sum, written| {
                sum += written;
                Ok(sum)
            });
        let (Written { written, skipped_existing, expired }, pass) = tokio::try_join!(write, read)?;
        if pass.identity != identity {
            let cause = "it changed during the import; import a copy of it into a new cluster";
            return Err(file_error(path, cause));
        }
        claim.beat().await?;
        libraries.load(cluster, options.library_policy(), progress).await?;
        let summary = compared(&summary, &contents.compare(cluster, only, progress).await?);
        let summary = Summary { written, existing: skipped_existing, expired, ..summary };
        if let Some(mismatch) = summary.mismatch().filter(|_| !options.allow_differences) {
            let remark = cluster.eviction_remark(options.databases.targets()).await;
            return Err(Error::FileDiffers(mismatch + &remark));
        }
        claim.finish(&summary).await?;
        Ok(summary)
    };
    claim.hold(Box::pin(work)).await
}

fn compared(summary: &Summary, comparison: &Comparison) -> Summary {
    let difference =
        comparison.different.map(|it| format!("database {it} has other keys or values"));
    Summary { cluster_keys: Some(comparison.n_keys), difference, ..*summary }
}

/// Writes a batch, and then drops `_done`. If it continues a collection, it first waits for the
/// `previous` batch, which has the part before.
async fn write_in_order(
    claim: &Claim<'_>,
    batch: Vec<Write>,
    previous: Option<oneshot::Receiver<()>>,
    _done: oneshot::Sender<()>,
) -> Result<Written, Error> {
    let continues = matches!(batch.first(), Some(Write::Part { part, .. }) if part.offset > 0);
    if let Some(previous) = previous.filter(|_| continues) {
        let _ = previous.await;
    }
    claim.write(&batch).await
}

/// An open file. Both passes use one descriptor, in case a server renames a new dump over the path.
#[derive(Clone)]
struct Input {
    path: PathBuf,
    file: Arc<File>,
    length: u64,
    limits: Limits,
    databases: DatabaseMap,
    only: KeyPatterns,
    counts_prefixes: bool,
    /// The cluster's time when the import started, in Unix milliseconds.
    start_ms: u64,
    progress: Progress,
}

struct Pass {
    /// Identifies the contents in the marker. The RDB checksum cannot, because it may be zero.
    identity: String,
    keys: u64,
    list: SkipList,
    contents: Contents,
    libraries: Libraries,
    prefixes: Prefixes,
    has_documents: bool,
}

impl Input {
    fn open(path: &Path, options: &Options, progress: &Progress) -> Result<Self, Error> {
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
            limits: options.limits,
            databases: options.databases.clone(),
            only: options.only.clone(),
            counts_prefixes: false,
            start_ms: 0,
            progress: progress.clone(),
        })
    }

    /// What the file reveals of its server. A database takes one file, so that was standalone.
    fn behavior(&self, contents: &Contents, has_documents: bool) -> Behavior {
        // Before it had a header of its own, Valkey named itself in the first field.
        let mut start = [0; 21];
        let is_read = self.file.read_exact_at(&mut start, 0).is_ok();
        let is_valkey = start.starts_with(b"VALKEY") || start.ends_with(b"valkey-ver");
        Behavior {
            is_file: true,
            has_json: has_documents,
            has_valkey_dialect: is_read && is_valkey,
            selected: self.databases.targets(),
            used: contents.databases().filter_map(|it| u8::try_from(it).ok()).collect(),
            ..Behavior::default()
        }
    }

    /// Reads the file from its start, and sends what fits to `batches`.
    async fn pass(
        &self,
        phase: &'static str,
        list: SkipList,
        batches: Option<mpsc::Sender<Vec<Write>>>,
    ) -> Result<Pass, Error> {
        self.progress.set_phase(phase, Some(self.length));
        let input = self.clone();
        let pass = shell::blocking::run(move || input.read(list, batches.as_ref())).await;
        pass.map_err(|error| file_error(&self.path, error))?
    }

    fn read(
        &self,
        mut list: SkipList,
        batches: Option<&mpsc::Sender<Vec<Write>>>,
    ) -> Result<Pass, Error> {
        let failed = |error: io::Error| file_error(&self.path, error);
        self.file.as_ref().rewind().map_err(failed)?;
        let mut metered = Metered { input: self, crc: crc32fast::Hasher::new() };
        let mut reader = Reader::new(&mut metered, self.limits);
        let (mut batch, mut batch_bytes, mut position, mut keys) = (Vec::new(), 0, 0, 0);
        let mut contents = Contents::new(self.start_ms);
        let mut libraries = Libraries::default();
        let mut hash_expiries = HashExpiries::default();
        let mut filter = Filter::new(&self.databases, &self.only, self.counts_prefixes);
        let nonce = OsRng.next_u64();
        let send = |batch: Vec<Write>| {
            let is_whole =
                |write: &&Write| !matches!(write, Write::Part { part, .. } if !part.is_last);
            self.progress.add(batch.iter().filter(is_whole).count() as u64, 0);
            // The receiver is gone only if writing has failed, and that error is the one reported.
            batches.map_or(Ok(()), |it| it.blocking_send(batch).map_err(|_| Error::Superseded))
        };
        while let Some(item) = reader.next() {
            batch_bytes += reader.position() - position;
            position = reader.position();
            let item = item.map_err(|error| file_error(&self.path, error))?;
            let item = self.admit(item, &mut filter, &mut list, &mut keys)?;
            let Some(mut item) = item else { continue };
            hash_expiries.mark_if_expired(&mut item, self.start_ms);
            match item {
                Item::Entry(entry) if has_database(entry.database) => {
                    keys += 1;
                    batch_bytes += entry.value.n_bytes() as u64;
                    contents.add(&entry);
                    batch.push(Write::Insert(entry));
                }
                Item::Part(part) if has_database(part.entry.database) => {
                    keys += u64::from(part.is_last);
                    batch_bytes += part.entry.value.n_bytes() as u64;
                    contents.add_part(&part);
                    batch.push(Write::Part { part, nonce, on_conflict: OnConflict::Keep });
                }
                Item::Part(Part { is_last: false, .. }) => {}
                Item::Entry(entry) | Item::Part(Part { entry, .. }) => {
                    keys += 1;
                    let (database, reason) = (Some(entry.database), NO_SUCH_DATABASE.to_owned());
                    list.report(Unsupported { database, key: entry.key, reason })?;
                }
                Item::Script(script) => batch.push(Write::Script(script)),
                Item::Library(source) => add_library(&source, &mut libraries, &mut list)?,
                Item::Skipped(skipped) => {
                    let item = Unsupported::from(skipped);
                    keys += u64::from(item.database.is_some());
                    list.report(item)?;
                }
            }
            if batch.len() >= MAX_BATCH_KEYS || batch_bytes >= MAX_BATCH_BYTES {
                batch_bytes = 0;
                send(std::mem::take(&mut batch))?;
            }
        }
        send(batch)?;
        list.flush()?;
        warn_if_newer(&reader, &self.progress);
        drop(reader);
        filter.unmatched.report(&self.progress)?;
        let identity = metered.into_identity().map_err(failed)?;
        let Filter { prefixes, has_documents, .. } = filter;
        Ok(Pass { identity, keys, list, contents, libraries, prefixes, has_documents })
    }

    /// Selects, normalizes and renumbers an item. Counts and reports a key that is not supported.
    fn admit(
        &self,
        item: Item,
        filter: &mut Filter<'_>,
        list: &mut SkipList,
        n_keys: &mut u64,
    ) -> Result<Option<Item>, Error> {
        if !filter.selects(&item)? {
            return Ok(None);
        }
        let unsupported = match document::normalize_item(item, self.limits.string_bytes) {
            Ok(item) => return Ok(self.renumber(item)),
            Err(unsupported) => unsupported,
        };
        *n_keys += 1;
        list.report(unsupported)?;
        Ok(None)
    }

    fn renumber(&self, mut item: Item) -> Option<Item> {
        if let Item::Entry(entry) | Item::Part(Part { entry, .. }) = &mut item {
            entry.database = self.databases.target(entry.database)?;
        }
        Some(item)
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

fn add_library(
    source: &Bytes,
    libraries: &mut Libraries,
    list: &mut SkipList,
) -> Result<(), Error> {
    match refusal(source) {
        Some(item) => list.report(item),
        None => Ok(libraries.add(source)?),
    }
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
