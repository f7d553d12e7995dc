//! Shell. A transaction as scripts, EXEC and blocking attempts see it.

use std::cell::Cell;
use std::time::Duration;

use commands::{CommandError, Growth};
use resp::Command;
use resp::commands::{Id, Kind};
use resp::redis::Reply;
use ring::KeyHash;
use router_protocol::{RangeRefusal, RequestContext};
use runner::{Backend, Call, LibrarySource, Limits, Scripts, role_of, suits_part};
use store::RecordKey;

use super::listing;
use super::reach::Reach;
use crate::executor::eviction::check_room;
use crate::executor::keys::Guards;
use crate::executor::{NotRun, Transaction, messaging};

pub(super) struct ShardBackend<'a, 'data> {
    transaction: &'a mut Transaction<'data>,
    guards: Guards<'a>,
    reach: Reach,
    /// Whether a script has selected another database than that of the request.
    has_switched: bool,
    interruption: Interruption,
    /// The reply to TIME, once it has been called.
    time: Option<Duration>,
    /// The only keys that a script may use, if it runs in a part of a unit.
    confined_to: Option<&'a [RecordKey]>,
}

/// The reason behind a [`CommandError::Interrupted`].
#[derive(Default)]
struct Interruption(Cell<Option<NotRun>>);

impl Interruption {
    #[cold]
    fn raise(&self, reason: NotRun) -> CommandError {
        if let NotRun::Failed(error) = reason {
            return error;
        }
        self.0.set(Some(reason));
        CommandError::Interrupted
    }
}

impl<'a, 'data> ShardBackend<'a, 'data> {
    /// Runs `body` on a transaction whose declared keys have passed all checks.
    pub(super) fn with<T>(
        transaction: &'a mut Transaction<'data>,
        guards: Guards<'a>,
        reach: Reach,
        body: impl FnOnce(&mut Self) -> Result<T, CommandError>,
    ) -> Result<T, NotRun> {
        // A request without keys must not overtake a refused one in its colocated database.
        if let Some(slot) = guards.hash.database_slot()
            && guards.blocked_ranges.is_some_and(|blocked| blocked.contains(slot.start()))
        {
            return Err(NotRun::Refused(RangeRefusal::Frozen(slot)));
        }
        let interruption = Interruption::default();
        let (has_switched, time, confined_to) = (false, None, None);
        let mut backend =
            Self { transaction, guards, reach, has_switched, interruption, time, confined_to };
        let result = body(&mut backend);
        let may_escape = reach == Reach::Shard && backend.confined_to.is_none();
        match (backend.interruption.0.into_inner(), result) {
            (Some(reason), _) => Err(reason),
            // The router may be able to run it in parts.
            (None, Err(CommandError::TooLarge(_))) if may_escape => Err(NotRun::Escaped),
            // The shard lacks a library, which the router attaches when the request comes back.
            (None, Err(CommandError::Interrupted)) => Err(NotRun::Escaped),
            (None, result) => Ok(result?),
        }
    }

    /// Runs a key command or a script.
    #[inline]
    pub(super) fn run_call(
        call: Call<'_>,
        transaction: &'a mut Transaction<'data>,
        guards: Guards<'a>,
        reach: Reach,
        scripts: &mut Scripts,
        limits: Limits,
    ) -> Result<Reply, NotRun> {
        if call.spec.is_script() {
            Self::with(transaction, guards, reach, |backend| scripts.run(call, backend, limits))
        } else if reach == Reach::Shard || matches!(call.spec.id, Id::Sort | Id::SortRo) {
            Self::with(transaction, guards, reach, |backend| backend.run(call, limits))
        } else {
            // Nothing can interrupt the other commands.
            Ok(transaction.run(call, None, limits)?)
        }
    }

    /// Makes the script escape if it does anything that the locks on `keys` do not cover.
    pub(super) const fn confine_to(&mut self, keys: &'a [RecordKey]) {
        self.confined_to = Some(keys);
    }

    fn check_unconfined(&self) -> Result<(), CommandError> {
        if self.confined_to.is_some() {
            Err(self.interruption.raise(NotRun::Escaped))
        } else {
            Ok(())
        }
    }

    fn check_call(&mut self, call: Call<'_>, first_key: Option<&RecordKey>) -> Result<(), NotRun> {
        if let Some(keys) = self.confined_to
            && !(suits_part(call.spec) && call.keys.iter().all(|key| keys.contains(key)))
        {
            return Err(NotRun::Escaped);
        }
        self.transaction.check_space(call)?;
        self.reach.check_declared(call.spec, self.guards.hash, call.keys)?;
        for key in call.keys {
            self.reach.check_undeclared(self.guards.hash, first_key, key)?;
            self.guards.check(key, call.spec.kind == Kind::Write)?;
        }
        self.guards.locks.check_waiters(call.keys, role_of(call.spec).within(|| true))?;
        // The request's own database was checked before it started.
        if self.has_switched && call.growth(false) == Growth::Data {
            check_room(self.transaction.shard_data(), Some(self.guards.hash.database))?;
        }
        Ok(())
    }
}

impl Backend for ShardBackend<'_, '_> {
    fn context(&self) -> &RequestContext {
        &self.transaction.context
    }

    fn hash(&self) -> KeyHash {
        self.guards.hash
    }

    fn select(&mut self, database: u8) -> Result<(), CommandError> {
        if database != self.guards.hash.database {
            let checked = self.reach.check_switch(self.guards.hash, database);
            checked.map_err(|reason| self.interruption.raise(reason))?;
            self.guards.hash.database = database;
            self.has_switched = true;
        }
        Ok(())
    }

    fn time(&mut self) -> Duration {
        *self.time.get_or_insert_with(|| self.transaction.next_time())
    }

    fn max_time(&self) -> Duration {
        self.transaction.max_time()
    }

    fn library_source(&self) -> LibrarySource<'_> {
        if self.reach == Reach::Slot { LibrarySource::Unavailable } else { LibrarySource::Router }
    }

    fn check_limits(&mut self) -> Result<(), CommandError> {
        self.transaction.check_limits()
    }

    fn admit(&mut self, call: Call<'_>, first_key: Option<&RecordKey>) -> Result<(), CommandError> {
        self.check_call(call, first_key).map_err(|reason| self.interruption.raise(reason))
    }

    fn run(&mut self, call: Call<'_>, limits: Limits) -> Result<Reply, CommandError> {
        let Self { transaction, guards, reach, interruption, .. } = self;
        let resolve_key = |name: &[u8]| {
            let key = RecordKey::of(guards.hash, name);
            reach
                .check_undeclared(guards.hash, call.keys.first(), &key)
                .and_then(|()| guards.check(&key, false))
                .map_err(|reason| interruption.raise(reason))?;
            Ok(key)
        };
        let allows_patterns = *reach != Reach::Slot || guards.hash.is_colocated();
        transaction.run(call, if allows_patterns { Some(&resolve_key) } else { None }, limits)
    }

    fn inspect(&mut self, call: Call<'_>, limits: Limits) -> Result<Reply, CommandError> {
        // A rehearsal does not make these lookups, so no prefetch would read their records.
        self.transaction.wait_for_disk();
        call.run(self.transaction, None, limits)
    }

    fn publish(
        &mut self,
        id: Id,
        command: &Command,
        limits: Limits,
    ) -> Result<Reply, CommandError> {
        self.check_unconfined()?;
        let context = self.transaction.context;
        let broker = self.transaction.broker();
        messaging::stage(id, command, &context, broker, self.guards.range_table, limits)
            .map_err(|reason| self.interruption.raise(reason))
    }

    fn list(&mut self, id: Id, command: &Command, limits: Limits) -> Result<Reply, CommandError> {
        self.check_unconfined()?;
        listing::run(id, command, self.transaction, self.guards, self.reach, limits)
            .map_err(|reason| self.interruption.raise(reason))
    }

    fn roll_back(&mut self) {
        self.transaction.roll_back();
    }
}
