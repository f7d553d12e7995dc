//! Shell. Closes the databases that a restore or an import fills, and opens them again (ADR 78).

use resp::{Command, Value};
use ring::DatabaseSet;
use router_protocol::settings::{CLOSED, Closure, Target};

use crate::load::LoadError;
use crate::{Cluster, Error, MarkerState, Operation};

/// The closed databases of a cluster, each with its closure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Closures(Vec<(u8, Closure)>);

impl Closures {
    /// The databases whose closure is `wanted`.
    pub fn matching(&self, wanted: impl Fn(Closure) -> bool) -> DatabaseSet {
        self.0.iter().filter(|(_, it)| wanted(*it)).map(|(database, _)| *database).collect()
    }

    /// The databases that are closed for the source of `closure`.
    pub fn of(&self, closure: Closure) -> DatabaseSet {
        self.matching(|it| it.has_source_of(closure))
    }
}

impl FromIterator<(u8, Closure)> for Closures {
    fn from_iter<I: IntoIterator<Item = (u8, Closure)>>(closures: I) -> Self {
        Self(closures.into_iter().collect())
    }
}

impl Cluster {
    /// Reads which databases are closed.
    pub async fn closures(&self) -> Result<Closures, Error> {
        let name = target(DatabaseSet::ALL).to_string();
        let reply = self.call(0, Command::new(&["CONFIG", "GET", &name])).await?;
        let (pairs, _) = reply.as_slice().unwrap_or_default().as_chunks();
        let closure = |(database, [_, value]): (u8, &[Value; 2])| {
            Some((database, Closure::of_value((CLOSED.parse)(value.as_bytes()?).ok()?)?))
        };
        Ok(DatabaseSet::ALL.iter().zip(pairs).filter_map(closure).collect())
    }

    /// Closes empty databases to clients. Returns all that are now closed for this source, which
    /// are none before cluster version 0.6. An earlier run may have `written` to some databases.
    /// If those are open and have keys, they stay open.
    ///
    /// # Errors
    /// [`LoadError::Occupied`] if any other has keys, or gets one before it is closed.
    pub async fn close(
        &self,
        databases: DatabaseSet,
        closure: Closure,
        written: DatabaseSet,
    ) -> Result<DatabaseSet, Error> {
        let closures = self.closures().await?;
        let own = closures.of(closure);
        let empty = self.empty_among(databases - own).await?;
        let occupied = databases - own - empty - written;
        if !occupied.is_empty() {
            return Err(LoadError::Occupied(occupied).into());
        }
        let changing = (own | empty) - closures.matching(|it| it == closure);
        if changing.is_empty() || !self.set_setting(target(changing), closure.value()).await? {
            return Ok(own);
        }
        let occupied = empty - self.empty_among(empty).await?;
        // The keys may come from a concurrent run of the same restore, whose databases these are.
        if occupied.is_empty() || self.is_restore_running().await? {
            return Ok(own | empty);
        }
        self.reopen(empty).await?;
        Err(LoadError::Occupied(occupied).into())
    }

    /// Opens databases to clients.
    pub async fn reopen(&self, databases: DatabaseSet) -> Result<(), Error> {
        if !databases.is_empty() {
            let name = target(databases).to_string();
            let open = Command::new(&["CONFIG", "SET", &name, &(CLOSED.format)(CLOSED.off)]);
            self.call(0, open).await?;
        }
        Ok(())
    }

    /// Those of the databases that have no keys.
    pub async fn empty_among(&self, databases: DatabaseSet) -> Result<DatabaseSet, Error> {
        let mut empty = Vec::new();
        for database in databases.iter() {
            if self.are_empty(DatabaseSet::from_iter([database])).await? {
                empty.push(database);
            }
        }
        Ok(empty.into_iter().collect())
    }

    /// Whether any database is closed. A restore of selected databases sets no marker.
    pub(crate) async fn is_filling(&self) -> Result<bool, Error> {
        Ok(!self.closures().await?.0.is_empty())
    }

    async fn is_restore_running(&self) -> Result<bool, Error> {
        let marker = self.marker().await?;
        Ok(marker.is_some_and(|it| {
            (it.operation, it.state) == (Operation::Restore, MarkerState::Running)
        }))
    }
}

fn target(databases: DatabaseSet) -> Target {
    Target { setting: &CLOSED, databases: Some(databases) }
}
