//! Pure. What a request needs from the shard or the router that runs it.

use std::time::Duration;

use commands::CommandError;
use resp::Command;
use resp::commands::Id;
use resp::redis::Reply;
use ring::KeyHash;
use router_protocol::RequestContext;
use store::RecordKey;

use crate::call::Call;
use crate::libraries::LibrarySource;
use crate::limits::Limits;

/// Executes the commands of one request, and stages their writes and messages. These must be
/// dropped if the request ends with an error that [aborts](CommandError::aborts).
pub trait Backend {
    /// Who has sent the request, and with which settings.
    fn context(&self) -> &RequestContext;
    /// The hash function of the selected database.
    fn hash(&self) -> KeyHash;
    /// Selects the database of the later commands. The user's rights must have been checked.
    fn select(&mut self, database: u8) -> Result<(), CommandError>;
    /// The request's time since the Unix epoch, which does not advance. It is later than that of
    /// every earlier request on the same keys, unless a clock has been corrected.
    fn time(&mut self) -> Duration;
    /// The CPU time that the request may use. Each command can change it.
    fn max_time(&self) -> Duration;
    /// The seed of `math.random` for the next script, if the request must be repeatable.
    fn script_seed(&mut self) -> Option<u64> {
        None
    }
    /// Where the libraries for the request's functions come from.
    fn library_source(&self) -> LibrarySource<'_>;
    /// Fails if the request has staged too much, or has run for too long.
    fn check_limits(&mut self) -> Result<(), CommandError>;
    /// Checks that a script, whose first declared key is given, may run `call` next.
    fn admit(&mut self, call: Call<'_>, first_key: Option<&RecordKey>) -> Result<(), CommandError>;
    /// Runs a key command.
    fn run(&mut self, call: Call<'_>, limits: Limits) -> Result<Reply, CommandError>;
    /// Like [`Self::run`], for a read that no client has sent.
    fn inspect(&mut self, call: Call<'_>, limits: Limits) -> Result<Reply, CommandError> {
        self.run(call, limits)
    }
    /// Runs PUBLISH, SPUBLISH or PUBSUB.
    fn publish(&mut self, id: Id, command: &Command, limits: Limits)
    -> Result<Reply, CommandError>;
    /// Runs KEYS, SCAN, DBSIZE or RANDOMKEY.
    fn list(&mut self, id: Id, command: &Command, limits: Limits) -> Result<Reply, CommandError>;
    /// Forgets the request's writes so far.
    fn roll_back(&mut self);
}
