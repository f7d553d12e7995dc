//! Shell. Gives the writes of routers their receipts, and runs the commands that open and settle
//! sessions (ADR 62). The `receipts` crate keeps them.

use commands::ShardSession;
use planted::Bug;
use receipts::{Acknowledgement, Effect, SessionId, Settle};
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind};
use resp::redis::Reply;
use shell::memory::Reservation;
use store::BlockingLimit;
use transactions::forwarding::Receipt;

use crate::executor::transaction::ShardData;
use crate::executor::{CommandOutcome, NotRun, ShardState};
use crate::memory::UNCOUNTED_BYTES;

const MALFORMED: &str = "ERR only a router can open or settle a session";
const OUT_OF_STEP: &str = "ERR the router and the shard disagree about this connection's session";
const SETTLED: &str = "TRYAGAIN this connection's session is closed; the command was not applied";

/// A request that is about to run, and needs a receipt.
#[derive(Clone, Copy)]
pub(super) struct Recording {
    session: SessionId,
    n_effects: u64,
}

/// Returns `None` if a request needs no receipt, and an outcome if it must not run.
#[inline]
pub(super) fn start_recording(
    data: &mut ShardData,
    session: &ShardSession,
    spec: &CommandSpec,
) -> Result<Option<Recording>, CommandOutcome> {
    let may_write = spec.kind != Kind::Read && spec.id != Id::RingkvSession;
    let Some(session) = session.receipts.filter(|_| may_write) else { return Ok(None) };
    if !data.writer.receipts().is_open(session) {
        return Err(CommandOutcome::Close(Reply::Error(SETTLED.into())));
    }
    Ok(Some(Recording { session, n_effects: data.writer.n_effects() }))
}

/// Stores a request's reply with its writes. No batch may have been sealed since the last one.
#[inline]
pub(super) fn record_receipt(
    data: &mut ShardData,
    recording: Recording,
    session: &ShardSession,
    reply: &Reply,
) {
    let writer = &mut data.writer;
    if planted::is(Bug::ReceiptInLaterBatch) {
        writer.seal(BlockingLimit::None);
    }
    let has_changed = writer.n_effects() != recording.n_effects;
    let effect = if has_changed { Effect::Changed } else { Effect::Unchanged };
    let number = session.request_number;
    writer.receipts().record(recording.session, number, reply, session.protocol(), effect);
}

/// Runs RINGKV.SESSION. It is never held, because it changes no key.
pub(super) fn acknowledge(
    data: &mut ShardData,
    receipts_memory: &mut Reservation,
    session: &mut ShardSession,
    command: &Command,
) -> Result<CommandOutcome, NotRun> {
    let parsed = Acknowledgement::parse(command).filter(|_| session.is_router);
    let Acknowledgement { session: id, number, unanswered, awaits_commit } =
        parsed.ok_or(MALFORMED)?;
    let has_space = !data.writer.store().is_disk_exhausted();
    let ledger = data.writer.receipts();
    if session.receipts.is_none() && ledger.open(id, session.client.id()) {
        session.receipts = Some(id);
    }
    if session.receipts != Some(id) || number != session.request_number {
        // The receipts so far may have the numbers of other requests.
        session.receipts.into_iter().for_each(|own| ledger.forget(own));
        return Err(OUT_OF_STEP.into());
    }
    ledger.acknowledge(id, unanswered);
    if has_space {
        // Later requests may have overtaken this one.
        ledger.resume(id, session.n_requests);
    }
    charge_receipts(data, receipts_memory);
    let batch = if awaits_commit && has_space { data.writer.last_batch() } else { 0 };
    Ok(CommandOutcome::Reply(Reply::Ok, batch))
}

/// Runs RINGKV.SETTLE. A deposed leader must not answer, as it may not know the session.
pub(super) fn settle(
    state: &mut ShardState,
    session: &ShardSession,
    command: &Command,
) -> Result<CommandOutcome, NotRun> {
    let settle = Settle::parse(command).filter(|_| session.is_router).ok_or(MALFORMED)?;
    state.check_admission(session)?;
    let reply = Reply::Bulk(state.data.writer.receipts().settle(settle));
    // Some of the replies may have been waiting for subscribers.
    state.data.broker.deliveries.await_all();
    if planted::is(Bug::SettleBeforeCommit) {
        return Ok(CommandOutcome::Reply(reply, 0));
    }
    // Some of the replies may have been waiting for an fsync.
    Ok(CommandOutcome::ReplyWhenDurable(reply, state.data.writer.last_batch()))
}

/// Counts the receipts against the memory budget.
pub(in crate::executor) fn charge_receipts(
    data: &mut ShardData,
    receipts_memory: &mut Reservation,
) {
    let n_bytes = data.writer.receipts().n_bytes();
    receipts_memory.resize(n_bytes.saturating_sub(UNCOUNTED_BYTES));
}

/// Whether no origin of these forwarded requests has given up on them.
pub(super) fn admits_receipts(data: &mut ShardData, receipts: &[Receipt]) -> bool {
    let ledger = data.writer.receipts();
    receipts.iter().all(|receipt| ledger.admits_forwarded(SessionId(receipt.session)))
}

/// Stores completed receipts in the open batch, which has the writes of their requests.
pub(super) fn store_receipts(data: &mut ShardData, receipts: impl IntoIterator<Item = Receipt>) {
    for Receipt { session, number, floor, value, .. } in receipts {
        data.writer.note_effect();
        data.writer.receipts().record_forwarded(SessionId(session), number, floor, &value);
    }
}
