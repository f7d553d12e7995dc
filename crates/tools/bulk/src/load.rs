//! Shell. The one sequence that loads a backup, a restore point, a file or a server into a cluster.
//!
//! For `ringkv restore backups --db 0:5`, it does this (ADR 78):
//!
//! 1. [`Load::admit`] finds that database 5 is empty, or was closed by the same command.
//! 2. [`Load::run`] closes the database to clients, and the [`Source`] surveys its contents.
//! 3. The cluster gets the source's settings and libraries, unless something rules the load out.
//! 4. The marker claims the cluster, if the load is an import or has the cluster to itself.
//! 5. The source copies its keys, and compares them with the cluster's.
//! 6. The marker is finished, and the database opens.
//!
//! Every crash is thus recoverable: whatever is still closed is written and compared again.

mod admission;
mod claim;
mod differences;
mod error;
mod expiry;
mod inventory;
mod merge;
mod records;
mod settings;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use ring::DatabaseSet;
use router_protocol::settings::Adoption;

pub use self::admission::{Admission, Kind, Origin, Target};
use self::claim::Claim;
pub use self::differences::{Differences, DifferentKey};
pub use self::error::LoadError;
pub use self::inventory::Inventory;
pub use self::records::{ItemBatch, Records};
pub use self::settings::{Change, Conflict, Destination, Plan, Wanted};
use crate::{Cluster, DatabaseMap, Error, KeyPatterns, Libraries, LibraryPolicy, Progress};
use crate::{MarkerState, Written};

/// How far the clock of a shard, which expires keys, may be ahead of the router's.
const MAX_CLOCK_SKEW_MS: u64 = 30_000;

/// The options that all sources share.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The databases to load, and their numbers in the cluster.
    pub databases: DatabaseMap,
    /// The keys to load. With patterns, the databases may be in use, and are not closed.
    pub only: KeyPatterns,
    /// Whether the source's keys replace those that clients may have written.
    pub overwrite: bool,
    /// Whether function libraries replace those of the cluster that have the same names.
    pub replace_libraries: bool,
    /// Whether the load finishes even if the cluster differs from the source.
    pub allow_differences: bool,
    /// Whether the cluster keeps its settings, even if they differ from those of the source.
    pub keep_settings: bool,
}

impl Options {
    /// Whether the source may have keys that the load leaves out.
    pub fn is_partial(&self) -> bool {
        !self.databases.is_all() || !self.only.is_all()
    }

    /// How the source's libraries treat those of the cluster.
    pub fn library_policy(&self) -> LibraryPolicy {
        let is_partial = self.is_partial();
        LibraryPolicy {
            replaces: self.replace_libraries || self.overwrite && !is_partial,
            is_partial,
        }
    }

    /// The databases that the user has named.
    pub fn named(&self) -> DatabaseSet {
        if self.databases.is_all() { DatabaseSet::EMPTY } else { self.databases.targets() }
    }
}

/// What a [`Load`] reads. All database numbers are those of the cluster.
#[expect(async_fn_in_trait, reason = "a load runs on one thread")]
pub trait Source {
    /// The source's own failures, and those of the load.
    type Error: From<Error>;

    /// The databases that may get keys, as far as that is known before the survey.
    fn databases(&self) -> DatabaseSet;

    /// Finds out what the source has, and whether it is usable. Changes nothing.
    async fn survey(&mut self, load: &Load<'_>) -> Result<Survey, Self::Error>;

    /// Fails unless the cluster suits the keys. Compares its settings with the source's.
    async fn prepare(
        &mut self,
        load: &Load<'_>,
        cluster: &Destination,
    ) -> Result<Plan, Self::Error>;

    /// Writes the keys.
    async fn copy(&mut self, load: &Load<'_>) -> Result<(), Self::Error>;

    /// Describes one way in which the cluster differs from the source, if it does.
    async fn compare(&mut self, load: &Load<'_>) -> Result<Option<String>, Self::Error>;

    /// Stores whatever must be in the cluster once the load counts as finished.
    async fn record(&mut self, load: &Load<'_>) -> Result<(), Self::Error>;
}

/// What a source has.
#[derive(Debug, Default)]
pub struct Survey {
    /// The databases that get keys.
    pub databases: DatabaseSet,
    /// The function libraries, which are loaded before the keys.
    pub libraries: Libraries,
    /// Whether the load covers all keys of these databases, so that a merge completes an
    /// interrupted restore of the same source.
    pub has_all_keys: bool,
}

/// A load that has been admitted.
pub struct Load<'a> {
    /// The cluster that is loaded.
    pub cluster: &'a Cluster,
    /// What is loaded, and how.
    pub options: &'a Options,
    /// Takes the phases and the warnings.
    pub progress: &'a Progress,
    /// Whether an earlier run has started or finished this load.
    pub admission: Admission,
    /// Whether all keys of the cluster, if it has any, are from this load.
    is_vacant: bool,
    claim: Claim<'a>,
    written: Cell<Written>,
    differences: RefCell<Differences>,
}

impl<'a> Load<'a> {
    /// Checks that the cluster's state allows the load. Changes nothing.
    ///
    /// # Errors
    /// The databases have other keys, or another load is unfinished.
    pub async fn admit(
        cluster: &'a Cluster,
        origin: Origin,
        options: &'a Options,
        progress: &'a Progress,
    ) -> Result<Self, Error> {
        let target = claim::observe(cluster, origin.kind, options, origin.written).await?;
        let admission = target.admit(&origin, options)?;
        let is_vacant = target.is_vacant_for(&origin, options);
        let claim = Claim::new(cluster, origin, target.marker, options);
        let (written, differences) = Default::default();
        Ok(Self { cluster, options, progress, admission, is_vacant, claim, written, differences })
    }

    /// Makes the selected keys of the cluster those of the source. After any failure, including a
    /// crash, the load can be repeated.
    ///
    /// # Errors
    /// The source is unusable, the cluster does not suit it, either one has failed, or the two
    /// differ at the end. A merge instead reports its [differences](Self::differences).
    pub async fn run<S: Source>(&self, source: &mut S) -> Result<(), S::Error> {
        if self.admission == Admission::AlreadyFinished {
            return self.confirm(source).await;
        }
        self.close(source.databases()).await?;
        let after_keys = match Box::pin(self.prepare(source)).await {
            Ok(changes) => changes,
            Err(refusal) => {
                self.claim.release().await?;
                return Err(refusal);
            }
        };
        Box::pin(source.copy(self)).await?;
        self.check_claim().await?;
        self.apply(after_keys).await?;
        Box::pin(self.compare(source, self.admission)).await?;
        // A flush during the comparison must not leave the record of a load.
        self.check_claim().await?;
        Box::pin(source.record(self)).await?;
        Ok(self.claim.finish().await?)
    }

    /// Checks a load that another run has finished. Its marker outlives changes by clients.
    pub async fn confirm<S: Source>(&self, source: &mut S) -> Result<(), S::Error> {
        let Survey { libraries, .. } = Box::pin(source.survey(self)).await?;
        Box::pin(self.compare(source, Admission::AlreadyFinished)).await?;
        if self.options.replace_libraries {
            libraries.load(self.cluster, self.options.library_policy(), self.progress).await?;
        }
        Ok(self.open().await?)
    }

    /// Takes the steps between closing the databases and writing to them. Returns the changes of
    /// settings that follow the last key.
    async fn prepare<S: Source>(&self, source: &mut S) -> Result<Vec<Change>, S::Error> {
        let survey = source.survey(self).await?;
        self.claim.narrow(&survey).await?;
        let destination = self.destination(survey.databases).await?;
        let plan = source.prepare(self, &destination).await?;
        let changes = plan.approve(self.options, self.progress)?;
        // The process that ends a followed import knows nothing of the source's settings.
        let is_early = |it: &Change| {
            self.claim.origin.kind.is_import() || it.target.setting.adoption == Adoption::BeforeKeys
        };
        let (before_keys, after_keys) = changes.into_iter().partition(is_early);
        self.apply(before_keys).await?;
        survey.libraries.load(self.cluster, self.options.library_policy(), self.progress).await?;
        if self.claim.origin.kind.is_import() || self.is_vacant && !self.is_merge() {
            self.claim.set_marker().await?;
        }
        Ok(after_keys)
    }

    async fn compare<S: Source>(&self, source: &mut S, run: Admission) -> Result<(), S::Error> {
        let Some(difference) = source.compare(self).await? else { return Ok(()) };
        if self.options.allow_differences {
            self.progress
                .warn(format!("the cluster is not an exact copy of the source: {difference}"));
            return Ok(());
        }
        let difference =
            difference + &self.cluster.eviction_remark(self.options.databases.targets()).await;
        Err(Error::from(LoadError::differs(difference, &self.claim.origin, run)).into())
    }

    /// Reads the cluster's settings, for a source that fills these databases.
    pub async fn destination(&self, filled: DatabaseSet) -> Result<Destination, Error> {
        let own = if self.is_vacant { DatabaseSet::ALL } else { self.held() };
        self.cluster.destination(filled | self.options.named(), own).await
    }

    /// Changes settings, and warns of each change.
    ///
    /// # Errors
    /// The cluster refuses a change on which the keys may depend, as an older one may.
    pub async fn apply(&self, changes: Vec<Change>) -> Result<(), Error> {
        for change in changes {
            let Change { target, value, is_required } = change;
            let text = (target.setting.format)(value);
            self.progress.warn(match self.cluster.set_setting(target, value).await? {
                true => {
                    format!("{target} is now '{text}', as in the source; CONFIG SET changes it")
                }
                false if is_required => {
                    return Err(LoadError::Settings(Conflict::Refused(change)).into());
                }
                false => format!(
                    "{target} stays as it is, because the cluster has refused to change it; \
                     finalize its upgrade, and run {change}"
                ),
            });
        }
        Ok(())
    }

    /// Closes databases that are about to get keys, unless the load shares them with clients.
    pub async fn close(&self, databases: DatabaseSet) -> Result<(), Error> {
        Box::pin(self.claim.close(databases)).await
    }

    /// Opens the databases that an earlier run has left closed, although it had finished.
    pub async fn open(&self) -> Result<(), Error> {
        self.cluster.reopen(self.closed().await?).await
    }

    /// Reads which databases are closed for this load.
    pub async fn closed(&self) -> Result<DatabaseSet, Error> {
        self.claim.read_closed().await
    }

    /// The databases that this run has closed, and has not opened again.
    pub fn held(&self) -> DatabaseSet {
        self.claim.closed.get()
    }

    /// Fails once a flush or another run has ended the load. It would undo what clients delete.
    pub async fn check_claim(&self) -> Result<(), Error> {
        self.claim.check().await
    }

    /// Whether this run holds the marker.
    pub fn has_marker(&self) -> bool {
        self.claim.has_marker.get()
    }

    /// Whether a concurrent run of the same load has finished it first.
    pub async fn is_overtaken(&self) -> Result<bool, Error> {
        let finished = Some(self.claim.origin.marker(MarkerState::Finished));
        Ok(!self.is_merge()
            && self.claim.found != finished
            && self.cluster.marker().await? == finished)
    }

    /// The source as markers and messages name it.
    pub const fn origin(&self) -> &Origin {
        &self.claim.origin
    }

    /// How long clients may have to wait for a snapshot.
    pub fn max_pause(&self) -> Duration {
        let has_clients = !(self.is_vacant && self.claim.may_close);
        let ms = if has_clients { shard_api::DEFAULT_PAUSE_MS } else { shard_api::MAX_PAUSE_MS };
        Duration::from_millis(ms)
    }

    /// What has become of the keys that this run has copied from [`Records`].
    pub fn written(&self) -> Written {
        self.written.get()
    }

    /// Takes the keys that a merge has left different from the source.
    pub fn differences(&self) -> Differences {
        self.differences.take()
    }

    fn is_merge(&self) -> bool {
        self.claim.origin.kind == Kind::Merge
    }

    fn count(&self, mut written: Written) {
        written += self.written.get();
        self.written.set(written);
    }
}
