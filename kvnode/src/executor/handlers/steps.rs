//! Shell. Executes the steps of transactions across shards (ADR 43). The `transactions` crate
//! decides what each step does.

use bytes::{Bytes, BytesMut};
use commands::{CommandError, Growth, ShardSession};
use planted::Bug;
use resp::commands::{Id, lookup};
use resp::redis::{KeyEvent, Reply};
use resp::{Command, Protocol};
use ring::{Feature, PAGE_DATABASE, Point, colocated_slot};
use router_protocol::RangeRefusal;
use shell::clock::since_boot;
use store::RecordKey;
use transactions::forwarding::Receipt;
use transactions::units::Step;
use transactions::{
    Admission, Grant, Lock, LockMode, Origins, Outcome, Precedence, PubSubCommand, Request,
    Response, StepError, Ticket, TransactionId, Wait,
};

use super::databases::check_database_lock;
use super::listing::list_ranges;
use super::receipts::{admits_receipts, store_receipts};
use super::transact::Prefetch;
use crate::executor::check::check_point;
use crate::executor::eviction::check_room;
use crate::executor::keys::check_captures;
use crate::executor::locks::{DAMAGED, LockWaiter};
use crate::executor::transaction::remote::{Copies, detached};
use crate::executor::transaction::{OnCold, ShardData, Transaction};
use crate::executor::{
    CommandOutcome, DISK_FULL, ExecutorLimits, Listings, NotRun, RecordRead, ShardState, messaging,
};

pub(super) const MALFORMED: &str = "ERR RINGKV.TXN takes a step from a router, or DISCARD DAMAGED";
const TOO_MANY_RECEIPTS: &str =
    "TRYAGAIN the shard has too many undelivered replies; the command was not applied";

/// Runs a step of an attempt. If it is a commit, it stores the `receipts`.
pub(super) fn run_step(
    state: &mut ShardState,
    listings: &mut Listings,
    session: &ShardSession,
    prefetch: Prefetch,
    id: TransactionId,
    request: Request,
    receipts: Vec<Receipt>,
) -> Result<CommandOutcome, NotRun> {
    state.check_backlog()?;
    if request.growth() == Growth::Data {
        check_room(&mut state.data, None)?;
    }
    // The steps that end an attempt are never throttled. They write no more than is prepared.
    let is_throttled = matches!(request, Request::Prepare { .. } | Request::Commit { .. });
    check_points(state, request.points(), is_throttled, request.growth())?;
    if is_throttled && session.receipts.is_some() && state.data.writer.receipts().is_full() {
        return Err(TOO_MANY_RECEIPTS.into());
    }
    // Reading the time may correct TTLs, and those writes revoke read locks too.
    let now_ms = state.now_ms();
    state.revoke_read_locks(None);
    let mut nominations = Vec::new();
    let (response, wait) = match request {
        Request::Lock(lock) => {
            let response = grant_lock(state, session, prefetch, id, &lock, now_ms)?;
            nominations = state.locks.participant.nominations(&lock, since_boot);
            // A snapshot has only the batches that are released.
            let sees_all = lock.options.databases.is_some();
            (response, if sees_all { Wait::Committed } else { Wait::Fetched(0) })
        }
        Request::List(list) => {
            let (listed, batch) = list_ranges(state, listings, session, list)?;
            (Response::Listed(listed), Wait::Fetched(batch))
        }
        _ if !admits_receipts(&mut state.data, &receipts) => (Response::Fenced, Wait::Fetched(0)),
        request => {
            listings.drop_snapshot(id);
            let result = apply_step(state, id, request, now_ms);
            let is_done = matches!(result, Ok((Response::Done, _)));
            store_receipts(&mut state.data, receipts.into_iter().filter(|_| is_done));
            state.finish_publishing(is_done);
            result?
        }
    };
    let reply = Reply::Bulk(response.encode_after(nominations));
    let last_batch = state.data.writer.last_batch();
    Ok(match wait {
        Wait::Fetched(0) => CommandOutcome::ReplyLazily(reply, 0),
        Wait::Fetched(batch) => CommandOutcome::Reply(reply, batch),
        Wait::Committed => CommandOutcome::Reply(reply, last_batch),
        _ if planted::is(Bug::StepBeforeDurable) => CommandOutcome::ReplyLazily(reply, 0),
        Wait::Lazy if !state.has_awaited_writes() => CommandOutcome::ReplyLazily(reply, last_batch),
        Wait::Lazy | Wait::Durable => CommandOutcome::ReplyWhenDurable(reply, last_batch),
    })
}

/// Checks that a step may use these points, and add `growth` to the disk.
pub(super) fn check_points(
    state: &ShardState,
    points: impl Iterator<Item = Point>,
    is_throttled: bool,
    growth: Growth,
) -> Result<(), NotRun> {
    for point in points {
        let served = check_point(&state.range_table, point).map_err(NotRun::Refused)?;
        if state.locks.unlisted.contains(point) {
            return Err(DAMAGED.into());
        }
        if is_throttled {
            check_captures(&state.captures, |ranges| {
                ranges.range_of(point)?.intersection(&served)
            })?;
        }
    }
    if state.data.has_space_for(growth) { Ok(()) } else { Err(DISK_FULL.into()) }
}

/// Checks that a key is not being renamed, and that the router has placed it as this shard
/// would. The router may not know yet that a database has been closed or colocated. Returns
/// the key's database.
fn check_lockable(state: &ShardState, key: &RecordKey) -> Result<u8, NotRun> {
    let database = key.database().filter(|it| *it < PAGE_DATABASE).ok_or(MALFORMED)?;
    let hash = state.range_table.key_hash(database);
    let slot = key.point().slot();
    let is_placed = hash.is_colocated() == slot.contains(colocated_slot(database))
        || hash.point(key.key()) == key.point();
    if !is_placed || state.range_table.closed.contains(database) || state.renames.is_locked(key) {
        return Err(NotRun::Refused(RangeRefusal::Frozen(slot)));
    }
    Ok(database)
}

/// Refuses an attempt that may write to a database whose writers must wait. At the first lock,
/// the router can still run the rest of its batch without the requests for that slot.
fn check_pace(data: &ShardData, lock: &Lock) -> Result<(), NotRun> {
    let quotas = &data.evictor.quotas;
    if quotas.is_empty() || lock.mode != LockMode::Exclusive || lock.ticket.is_some() {
        return Ok(());
    }
    let mut keys = lock.keys.iter().map(|(key, _)| key);
    let paced = keys.find(|key| key.database().is_some_and(|it| quotas.delays_write(it)));
    paced.map_or(Ok(()), |key| Err(NotRun::Refused(RangeRefusal::Frozen(key.point().slot()))))
}

fn grant_lock(
    state: &mut ShardState,
    session: &ShardSession,
    prefetch: Prefetch,
    id: TransactionId,
    lock: &Lock,
    now_ms: u64,
) -> Result<Response, NotRun> {
    state.check_memory()?;
    let keys = lock.keys.iter().map(|(key, _)| key);
    let databases = keys.clone().chain(&lock.watched).map(|key| check_lockable(state, key));
    let databases = databases.collect::<Result<Vec<_>, _>>()?;
    check_pace(&state.data, lock)?;
    if let Some((databases, ranges)) = &lock.options.databases {
        check_database_lock(state, *databases, ranges)?;
        state.data.broker.deliveries.await_all();
    }
    let answers = lock.queries.iter().map(|query| answer_query(state, query));
    let answers = answers.collect::<Result<_, _>>()?;
    let fresh = Ticket(state.data.random.next_u64());
    let admission =
        state.locks.participant.lock(id, lock, LockWaiter::of(session), fresh, since_boot());
    let ticket = match admission.map_err(step_error)? {
        Admission::Granted(ticket) => ticket,
        Admission::Queued(point) => return Ok(Response::Queued(Some(point))),
        Admission::Revoked => return Ok(Response::Revoked),
    };
    if lock.mode != LockMode::Exclusive || !lock.options.shared.is_empty() {
        state.data.written_points.get_or_insert_default();
    }
    let copies = fetch(state, prefetch, id, lock, now_ms);
    state.revoke_read_locks(Some(id));
    let Copies { records, versions, pages, .. } = copies?;
    // A batch does not tell how many commands it has, so each key counts as one.
    for (key, database) in keys.zip(databases) {
        state.traffic.record(database, std::slice::from_ref(key));
    }
    if !lock.options.is_no_touch {
        lock.keys.iter().for_each(|(key, _)| state.data.evictor.touch(key, now_ms));
    }
    let max_growth = [Growth::Data, Growth::Incidental]
        .into_iter()
        .find(|growth| state.data.has_space_for(*growth))
        .unwrap_or(Growth::None);
    let grant = Grant {
        ticket,
        now_micros: state.data.clock.next_micros(now_ms),
        max_growth,
        records,
        versions,
        pages,
        answers,
        notified_classes: state.data.broker.notified_classes,
    };
    let keys = awaited_keys(state, lock);
    let is_tracked = state.range_table.version.allows(Feature::WaitersFirst)
        && lock.keys.iter().any(|(key, _)| state.data.trackers.is_tracked(key));
    Ok(if keys.is_empty() && !is_tracked {
        Response::Granted(grant)
    } else {
        Response::Awaited { keys, is_tracked, grant }
    })
}

/// The keys of a request for which blocked clients wait. Only the router knows whether its
/// commands must let those go first.
fn awaited_keys(state: &mut ShardState, lock: &Lock) -> Vec<(Point, Precedence)> {
    if !state.range_table.version.allows(Feature::WaitersFirst) {
        return Vec::new();
    }
    let (woken, waiters) = (&mut state.locks.woken, &state.data.waiters);
    let precedence = |(key, _): &(RecordKey, _)| {
        if lock.options.is_delayed {
            woken.note_delayed(key.point(), since_boot());
        }
        let waiting = || waiters.is_awaited(key).then_some(Precedence::Waiting);
        Some((key.point(), woken.precedence(key.point()).or_else(waiting)?))
    };
    lock.keys.iter().filter_map(precedence).collect()
}

fn fetch(
    state: &mut ShardState,
    prefetch: Prefetch,
    id: TransactionId,
    lock: &Lock,
    now_ms: u64,
) -> Result<Copies, NotRun> {
    let on_cold = if prefetch == Prefetch::NotStarted { OnCold::Abandon } else { OnCold::Wait };
    let max_bytes = max_fetched_bytes(&state.limits);
    let max_time = state.limits.max_transaction_time;
    let participant = &mut state.locks.participant;
    let mut transaction =
        Transaction::new(&mut state.data, &state.captures, now_ms, max_time, on_cold);
    let copies =
        transaction.fetch(lock, max_bytes, |point| participant.fetched_at_ms(id, point, now_ms));
    if !transaction.cold_reads().is_empty() {
        return Err(NotRun::Cold(transaction.abandon()));
    }
    let copies = copies?;
    participant.note_fetched(id, transaction.depends_on(), copies.first_expiry_ms);
    Ok(copies)
}

/// Encoding the response copies the values, so they get half of the memory for a reply. The
/// router asks again for the rest.
const fn max_fetched_bytes(limits: &ExecutorLimits) -> usize {
    limits.max_reply_bytes / 2
}

/// Lists the records that a RINGKV.TXN would have to read from disk. This changes nothing.
pub(super) fn rehearse_step(state: &mut ShardState, command: &Command) -> Vec<RecordRead> {
    let Some((_, Request::Lock(lock))) = decode(command) else { return Vec::new() };
    let max_bytes = max_fetched_bytes(&state.limits);
    let max_time = state.limits.max_transaction_time;
    let mut transaction =
        Transaction::new(&mut state.data, &state.captures, 0, max_time, OnCold::Fail);
    // At time 0, no record counts as expired.
    let _ = transaction.fetch(&lock, max_bytes, |_| 0);
    let mut reads = transaction.abandon();
    reads.sort_unstable();
    reads.dedup();
    reads
}

/// Returns the encoded reply to a pub/sub command, without publishing anything.
fn answer_query(state: &mut ShardState, query: &PubSubCommand) -> Result<Bytes, NotRun> {
    let result = stage_command(state, query);
    state.data.broker.take_staged();
    let reply = match result {
        Err(NotRun::Failed(error)) => error.into_reply(),
        result => result?,
    };
    let mut encoded = BytesMut::new();
    reply.encode(&mut encoded, Protocol::Resp2);
    Ok(encoded.freeze())
}

/// Stages a message or an encoded keyspace event of a transaction.
pub(super) fn stage_message(state: &mut ShardState, message: &PubSubCommand) -> Result<(), NotRun> {
    match KeyEvent::from_command(&message.command) {
        Some(event) => state.data.broker.stage_event(&event),
        None => drop(stage_command(state, message)?),
    }
    Ok(())
}

fn stage_command(state: &mut ShardState, message: &PubSubCommand) -> Result<Reply, NotRun> {
    let PubSubCommand { context, command } = message;
    let id = lookup(command.name()).map(|spec| spec.id);
    let id =
        id.filter(|id| matches!(id, Id::Publish | Id::SPublish | Id::PubSub)).ok_or(MALFORMED)?;
    let limits = state.limits.per_request();
    messaging::stage(id, command, context, &mut state.data.broker, &state.range_table, limits)
}

/// Runs a step of the commit, and leaves its messages staged. Everything that can fail comes
/// before the participant's decision, and all writes go into the open batch.
fn apply_step(
    state: &mut ShardState,
    id: TransactionId,
    mut request: Request,
    now_ms: u64,
) -> Result<(Response, Wait), NotRun> {
    if let Request::Commit { messages, .. } = &request {
        messages.iter().try_for_each(|message| stage_message(state, message))?;
    }
    let origins = match &mut request {
        Request::Commit { origins, .. } | Request::Finish { origins, .. } => {
            std::mem::take(origins)
        }
        _ => Origins::default(),
    };
    let max_time = state.limits.max_transaction_time;
    let participant = &mut state.locks.participant;
    // LOCK has decided which keys are live, and has brought them into memory.
    let mut transaction =
        Transaction::new(&mut state.data, &state.captures, 0, max_time, OnCold::Wait);
    transaction.origins = Some(&origins);
    match &request {
        Request::Commit { writes, .. } => transaction.stage_expiries(writes)?,
        Request::Finish { outcome: Outcome::Committed, slots, .. } => {
            for slot in slots {
                transaction.stage_expiries(&participant.intent_writes(id, *slot))?;
            }
        }
        _ => {}
    }
    let effects = participant.step(id, request, since_boot(), now_ms).map_err(step_error)?;
    let writes = effects.writes.into_iter().map(|(key, write)| (detached(&key), write));
    transaction.apply_writes(writes.collect());
    for (record, value) in effects.records {
        transaction.store_record(record, value);
    }
    Ok((effects.response, effects.wait))
}

pub(super) fn decode(command: &Command) -> Option<(TransactionId, Request)> {
    Request::decode(&command.arg_bytes(1).filter(|_| command.len() == 2)?)
}

pub(super) fn decode_unit(command: &Command) -> Option<(TransactionId, Step)> {
    Step::decode(&command.arg_bytes(1).filter(|_| command.len() == 2)?)
}

pub(super) fn step_error(error: StepError) -> CommandError {
    CommandError::limit(error.to_string())
}
