//! Shell. What a load holds while it writes: closed databases, and usually the marker.

use std::cell::Cell;

use ring::DatabaseSet;
use router_protocol::settings::{Closure, Purpose};

use super::admission::{Keys, Kind, Origin, Target};
use super::{LoadError, Options, Survey};
use crate::{Cluster, Error, Marker, MarkerState};

pub(super) struct Claim<'a> {
    cluster: &'a Cluster,
    pub(super) origin: Origin,
    /// The marker on which the admission rests.
    pub(super) found: Option<Marker>,
    /// False if clients may use the databases meanwhile.
    pub(super) may_close: bool,
    pub(super) closed: Cell<DatabaseSet>,
    pub(super) has_marker: Cell<bool>,
}

impl Target {
    /// Reads the state of a cluster, as a restore with these options sees it.
    pub async fn observe(cluster: &Cluster, options: &Options) -> Result<Self, Error> {
        observe(cluster, Kind::Restore, options, DatabaseSet::EMPTY).await
    }
}

/// Reads where the cluster has keys, and the marker that it had meanwhile. The last import may have
/// `written` to these databases.
pub(super) async fn observe(
    cluster: &Cluster,
    kind: Kind,
    options: &Options,
    written: DatabaseSet,
) -> Result<Target, Error> {
    let targets = options.databases.targets();
    loop {
        let marker = cluster.marker().await?;
        let keys = if cluster.is_empty().await? {
            Keys::Nowhere
        } else if kind == Kind::Merge {
            Keys::Unselected
        } else if !options.only.is_all() {
            let found = cluster.find_key(targets, &options.only).await?;
            found.map_or(Keys::Unselected, |(database, key)| Keys::Matching { database, key })
        } else if !options.databases.is_all() && cluster.are_empty(targets).await? {
            Keys::Unselected
        } else {
            Keys::InTargetDatabases
        };
        let has_imported_keys = kind.is_import() && !cluster.are_empty(written).await?;
        let closures = cluster.closures().await?;
        if cluster.marker().await? == marker {
            return Ok(Target { keys, marker, closures, has_imported_keys });
        }
    }
}

impl<'a> Claim<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        origin: Origin,
        found: Option<Marker>,
        options: &Options,
    ) -> Self {
        let may_close = origin.kind != Kind::Merge && options.only.is_all();
        let (closed, has_marker) = Default::default();
        Self { cluster, origin, found, may_close, closed, has_marker }
    }

    pub(super) async fn close(&self, databases: DatabaseSet) -> Result<(), Error> {
        if !self.may_close || planted::is(planted::Bug::RestoreAdmitsClients) {
            return Ok(());
        }
        let is_resumed = self.found.as_ref().and_then(|it| self.origin.state(it));
        let is_resumed = is_resumed.is_some_and(|state| state != MarkerState::Finished);
        let written = if is_resumed { self.origin.written } else { DatabaseSet::EMPTY };
        self.closed.set(self.cluster.close(databases, self.origin.closure(), written).await?);
        Ok(())
    }

    /// Opens the databases that get no keys after all. A merge instead checks that no other load
    /// has closed its databases, and takes over an interrupted restore that it completes.
    pub(super) async fn narrow(&self, survey: &Survey) -> Result<(), Error> {
        if self.origin.kind != Kind::Merge {
            let closed = self.closed.get();
            self.closed.set(closed & survey.databases);
            return self.cluster.reopen(closed - survey.databases).await;
        }
        let closures = self.cluster.closures().await?;
        let own = closures.of(self.origin.closure());
        let foreign = (closures.matching(|_| true) - own) & survey.databases;
        if !foreign.is_empty() {
            return Err(LoadError::ClosedByAnother(foreign).into());
        }
        if survey.has_all_keys {
            self.closed.set(own);
            self.has_marker.set(self.found == Some(self.origin.marker(MarkerState::Running)));
        }
        Ok(())
    }

    pub(super) async fn set_marker(&self) -> Result<(), Error> {
        let running = self.origin.marker(MarkerState::Running);
        // A waiting `--finish` may have changed the state of a resumed import.
        let is_set = self.cluster.set_marker(self.found.as_ref(), &running).await?;
        require(is_set || self.state().await? == Some(MarkerState::FinishRequested))?;
        self.has_marker.set(true);
        // An earlier import has either finished or left no keys. Another restore may have been
        // interrupted before it had set its marker.
        let closures = self.cluster.closures().await?;
        let own = closures.of(self.origin.closure());
        let stale = match self.origin.kind.is_import() {
            true => closures.matching(is_import) - own,
            false => self.cluster.empty_among(closures.matching(|_| true) - own).await?,
        };
        self.cluster.reopen(stale).await
    }

    /// Opens the databases after a refusal, unless an earlier or concurrent run is filling them.
    pub(super) async fn release(&self) -> Result<(), Error> {
        let closed = self.closed.get();
        if !closed.is_empty() && self.state().await?.is_none_or(|it| it == MarkerState::Finished) {
            let empty = self.cluster.empty_among(closed).await?;
            self.closed.set(closed - empty);
            self.cluster.reopen(empty).await?;
        }
        Ok(())
    }

    pub(super) async fn check(&self) -> Result<(), Error> {
        let (closed, has_marker) = (self.closed.get(), self.has_marker.get());
        // Databases open after the marker is finished, so they are read first.
        let is_closed = closed.is_empty() || (closed - self.read_closed().await?).is_empty();
        require(match if has_marker { self.state().await? } else { Some(MarkerState::Running) } {
            // Either `--finish` has ended the import, or this run has done so meanwhile.
            Some(MarkerState::Finished) => {
                self.origin.kind == Kind::FollowedServer || !self.has_marker.get()
            }
            state => state.is_some() && is_closed,
        })
    }

    pub(super) async fn finish(&self) -> Result<(), Error> {
        if self.has_marker.take() {
            let [running, finished] =
                [MarkerState::Running, MarkerState::Finished].map(|it| self.origin.marker(it));
            require(self.cluster.set_marker(Some(&running), &finished).await?)?;
        }
        self.cluster.reopen(self.closed.get()).await?;
        self.closed.take();
        Ok(())
    }

    pub(super) async fn read_closed(&self) -> Result<DatabaseSet, Error> {
        Ok(self.cluster.closures().await?.of(self.origin.closure()))
    }

    async fn state(&self) -> Result<Option<MarkerState>, Error> {
        Ok(self.cluster.marker().await?.and_then(|marker| self.origin.state(&marker)))
    }
}

impl Cluster {
    /// Opens the databases that an import has closed. A cluster has only one import at a time.
    pub async fn reopen_imported(&self) -> Result<(), Error> {
        self.reopen(self.closures().await?.matching(is_import)).await
    }
}

fn is_import(closure: Closure) -> bool {
    closure.purpose != Purpose::Restore
}

fn require(is_held: bool) -> Result<(), Error> {
    is_held.then_some(()).ok_or(LoadError::ClaimLost.into())
}
