//! Shell. Replaces and calls functions that all clients share. Each version returns a number of its
//! own, so a library is a register, and NoStaleFunction is the linearizability of its history.

use anyhow::Context as _;
use judge::register::Action;

use crate::collection::words;
use crate::coverage::Situation;
use crate::hosts::below;
use crate::hosts::database::DatabaseClient;
use crate::hosts::session::Outcome;
use crate::shared::Shared;

/// The libraries are stored in one record, so a change of one could undo that of another.
const LIBRARIES: usize = 2;
const MAX_THINK_US: u64 = 120_000;
/// The number of keys that calls name, so that they run on all shards.
const KEYS: usize = 16;

pub(super) async fn run(shared: &Shared, number: usize) -> anyhow::Result<()> {
    let mut loader = DatabaseClient::new(shared, number, 0);
    let mut caller = DatabaseClient::new(shared, number, 0);
    let mut is_loaded = [false; LIBRARIES];
    while caller.think(MAX_THINK_US).await {
        let library = below(LIBRARIES);
        if !is_loaded[library] {
            is_loaded[library] = load(shared, &mut loader, library).await?;
            continue;
        }
        if below(6) == 0 {
            // This call renews its router's lease on the old version as late as possible.
            let (is_replaced, ()) = tokio::try_join!(
                load(shared, &mut loader, library),
                call(shared, &mut caller, library)
            )?;
            if is_replaced {
                shared.coverage.count(Situation::FunctionReplaced);
            }
            loader = DatabaseClient::new(shared, number, 0);
        }
        call(shared, &mut caller, library).await?;
    }
    for library in (0..LIBRARIES).filter(|library| is_loaded[*library]) {
        call(shared, &mut caller, library).await?;
    }
    Ok(())
}

/// Loads a new version of a library. Returns whether that was acknowledged.
async fn load(
    shared: &Shared,
    session: &mut DatabaseClient<'_>,
    library: usize,
) -> anyhow::Result<bool> {
    let version = shared.history.borrow_mut().new_value();
    let mut command = words("FUNCTION LOAD REPLACE");
    command.push(format!(
        "#!lua name=library{library}\nredis.register_function('version{library}', \
         function(keys) return {version} + redis.call('EXISTS', unpack(keys)) end)"
    ));
    let called = shared.history.borrow_mut().tick();
    let action = match session.call(&[command]).await? {
        Outcome::Done(_) => Action::Write(version),
        Outcome::Refused => Action::Refused(version),
        Outcome::Unknown => Action::Uncertain(version),
    };
    shared.history.borrow_mut().record_library(library, action, called);
    Ok(matches!(action, Action::Write(_)))
}

/// Calls a library's function with one missing key, which runs it on a shard, or with two, which
/// usually runs it on the router.
async fn call(
    shared: &Shared,
    session: &mut DatabaseClient<'_>,
    library: usize,
) -> anyhow::Result<()> {
    let n_keys = if below(4) == 0 { 2 } else { 1 };
    let mut command = words(&format!("FCALL version{library} {n_keys}"));
    command.extend((0..n_keys).map(|_| format!("missing-{}", below(KEYS))));
    let called = shared.history.borrow_mut().tick();
    if let Outcome::Done(reply) = session.call(&[command]).await? {
        let version = reply.as_integer().with_context(|| format!("FCALL returned {reply:?}"))?;
        let action = Action::Read(version.try_into()?);
        shared.history.borrow_mut().record_library(library, action, called);
    }
    Ok(())
}
