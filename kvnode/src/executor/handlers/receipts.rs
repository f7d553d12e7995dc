//! Shell. Gives the writes of routers their receipts, and runs the commands that open and settle
//! sessions (ADR 62). The `receipts` crate keeps them.

use commands::{CommandError, ShardSession};
use planted::Bug;
use receipts::{Acknowledgement, Effect, SessionId, Settle};
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind};
use resp::redis::Reply;
use shell::memory::Reservation;
use store::BlockingLimit;
use transactions::forwarding::Receipt;

use crate::executor::transaction::{ShardData, Transaction};
use crate::executor::{CommandOutcome, NotRun, ShardState};
use crate::memory::UNCOUNTED_BYTES;

const MALFORMED: &str = "ERR only a router can open or settle a session";
const OUT_OF_STEP: &str = "ERR the router and the shard disagree about this connection's session";
const SETTLED: &str = "TRYAGAIN this connection's session is closed; the command was not applied";
const NO_SPACE: &str = "ERR disk full: there is no room to keep the reply until it is delivered; \
    nothing was applied; request less, read the data and then delete it, or enlarge the volume";
/// A reply of this size is stored even on a full disk, as the page that a pop rewrites is.
const MAX_UNCHECKED_BYTES: usize = 4 << 10;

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
    state: &mut ShardState,
    recording: Recording,
    session: &ShardSession,
    (spec, command): (&CommandSpec, &Command),
    reply: &Reply,
) {
    let only_reads = std::mem::take(&mut state.has_voted_for_reads);
    let writer = &mut state.data.writer;
    if planted::is(Bug::ReceiptInLaterBatch) {
        writer.seal(BlockingLimit::None);
    }
    let effect = if writer.n_effects() == recording.n_effects {
        Effect::Unchanged
    } else if matches!(reply, Reply::Ok) || spec.has_short_reply(command) || only_reads {
        Effect::Changed
    } else {
        Effect::Irreplaceable
    };
    let number = session.request_number;
    writer.receipts().record(recording.session, number, reply, session.protocol(), effect);
}

/// Makes a write whose reply may be irreplaceable wait while the ledger is full. Its router retries
/// it, because a held command would also hold up the acknowledgements that make room.
#[inline]
pub(super) fn check_ledger(data: &mut ShardData, session: &ShardSession) -> Result<(), NotRun> {
    if session.receipts.is_some() && data.writer.receipts().is_full() {
        return Err(NotRun::Paced);
    }
    Ok(())
}

/// Checks that a reply of `n_bytes` can be stored with the staged writes, which must not commit
/// otherwise. Both together may take `max_bytes`.
#[inline]
pub(super) fn check_receipt(
    transaction: &mut Transaction<'_>,
    n_bytes: usize,
    max_bytes: usize,
) -> Result<(), CommandError> {
    if n_bytes <= MAX_UNCHECKED_BYTES {
        return Ok(());
    }
    let limit = max_bytes.saturating_sub(transaction.staged_bytes());
    if n_bytes > limit {
        return Err(CommandError::too_large(format!(
            "ERR reply is over the limit of {limit} bytes that can be stored with these writes; \
             nothing was applied; request less"
        )));
    }
    let has_space = transaction.shard_data().writer.has_space_for_receipt(n_bytes);
    if has_space { Ok(()) } else { Err(CommandError::limit(NO_SPACE)) }
}

/// Like [`check_receipt`], for a client's request, which needs no room unless it has an effect.
#[inline]
pub(super) fn check_receipt_of(
    transaction: &mut Transaction<'_>,
    session: &ShardSession,
    reply: &Reply,
    max_bytes: usize,
) -> Result<(), CommandError> {
    let has_effect = transaction.staged_bytes() > 0 || transaction.broker().has_staged();
    if session.receipts.is_none() || !has_effect {
        return Ok(());
    }
    check_receipt(transaction, reply.n_bytes(), max_bytes)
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
    let (ledger, read_slot) = state.data.writer.receipts_with_slots();
    let reply = Reply::Bulk(ledger.settle(settle, read_slot));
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

/// Whether no origin of these forwarded requests has given up on them, and the disk has room for
/// their replies.
pub(super) fn admits_receipts(data: &mut ShardData, receipts: &[Receipt]) -> bool {
    let n_bytes = receipts.iter().map(|receipt| receipt.value.len()).sum();
    let ledger = data.writer.receipts();
    receipts.iter().all(|receipt| ledger.admits_forwarded(SessionId(receipt.session)))
        && (n_bytes <= MAX_UNCHECKED_BYTES || data.writer.has_space_for_receipt(n_bytes))
}

/// Stores completed receipts in the open batch, which has the writes of their requests.
pub(super) fn store_receipts(data: &mut ShardData, receipts: impl IntoIterator<Item = Receipt>) {
    for Receipt { session, number, floor, value, .. } in receipts {
        data.writer.note_effect();
        data.writer.receipts().record_forwarded(SessionId(session), number, floor, &value);
    }
}
