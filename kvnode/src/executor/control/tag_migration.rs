//! Shell. Runs the steps that migrate keys to the slots of their hash tags.
//! No client is served meanwhile, so the values do not change.
//! Also probes the databases whose colocation is about to change.

use commands::{CommandError, Keyspace as _, Value};
use resp::commands::MAX_KEY_BYTES;
use ring::{DatabaseSet, KeyHash, Point, RingRange, database_of};
use shard_api::{TagRequest, TagResponse, TagStep, TaggedRecord};
use store::{BatchNo, Record, RecordKey, StoreError};

use crate::executor::DISK_FULL;
use crate::executor::context::TaskContext;
use crate::executor::handlers::range::MAX_CHUNK_RECORDS;

/// A step stops collecting records once it has this many bytes.
const MAX_STEP_BYTES: usize = 1 << 20;

const RING_MISMATCH: &str = "the shard has a different ring epoch; retry with the current ring";
const NOT_MIGRATING: &str = "a key is not migrating to this shard";

/// Runs one step. Returns the response, and the batch that must be durable before it is sent.
pub(super) fn run_step(
    context: &mut TaskContext<'_>,
    request: TagRequest,
    now_ms: u64,
) -> Result<(TagResponse, BatchNo), CommandError> {
    if context.range_table.ring_epoch != request.ring_epoch {
        return Err(RING_MISMATCH.into());
    }
    match (request.step, context.range_table.hash_tags.moving()) {
        // The deletions that emptied a database must not be lost after its placement changes.
        (TagStep::Probe { databases, from }, _) => {
            Ok((probe(context, databases, from, now_ms)?, context.data.writer.last_batch()))
        }
        (_, None) => Err(RING_MISMATCH.into()),
        (TagStep::Take { from }, Some(range)) => {
            Ok((take_tagged(context, range, from, now_ms)?, 0))
        }
        (TagStep::Put(records), Some(_)) => put_tagged(context, records, now_ms),
        (TagStep::Remove(records), Some(_)) => remove_tagged(context, &records, now_ms),
    }
}

/// Looks for live keys of `databases` in the next batch of records. An unfinished rename or
/// transaction counts as a key, because it may yet write one.
fn probe(
    context: &mut TaskContext<'_>,
    databases: DatabaseSet,
    from: Point,
    now_ms: u64,
) -> Result<TagResponse, StoreError> {
    let rest = RingRange::new(from, Point::MAX).into_iter().collect();
    let rest = context.range_table.ranges.ranges().intersection(&rest);
    let intended = match context.locks.check_readable(RingRange::FULL) {
        Ok(()) => context.locks.participant.intent_keys().filter_map(RecordKey::database).collect(),
        Err(_) => databases,
    };
    let occupied = databases & (context.renames.databases() | intended);
    let mut response = TagResponse { occupied, ..TagResponse::default() };
    let (mut n_seen, mut n_bytes) = (0, 0);
    for range in rest.iter() {
        for entry in context.data.writer.scan_from(range, None) {
            let (key, header) = entry?;
            let header = header.map_err(|error| key.name_in(error))?;
            let is_full = n_seen >= MAX_CHUNK_RECORDS || n_bytes >= MAX_STEP_BYTES;
            if is_full && key.point() > from {
                response.next = Some(key.point());
                return Ok(response);
            }
            (n_seen, n_bytes) = (n_seen + 1, n_bytes + header.value_bytes);
            if header.is_live(now_ms) {
                let found = databases & key.database().into_iter().collect();
                response.occupied = response.occupied | found;
            }
        }
    }
    Ok(response)
}

fn take_tagged(
    context: &mut TaskContext<'_>,
    migrating_range: RingRange,
    from: Point,
    now_ms: u64,
) -> Result<TagResponse, StoreError> {
    let rest = RingRange::new(from.max(migrating_range.start()), migrating_range.last());
    let rest = context.range_table.ranges.ranges().intersection(&rest.into_iter().collect());
    let (mut response, mut n_seen, mut n_bytes) = (TagResponse::default(), 0, 0);
    let mut moving = Vec::new();
    'scan: for range in rest.iter() {
        for entry in context.data.writer.scan_from(range, None) {
            let (key, header) = entry?;
            if n_seen >= MAX_CHUNK_RECORDS || n_bytes >= MAX_STEP_BYTES {
                response.next = Some(key.point());
                break 'scan;
            }
            n_seen += 1;
            let Some(database) = key.database() else { continue };
            let hash = context.range_table.key_hash(database);
            // Skip records that are already at their destination.
            let point = hash.destination(key.key()).filter(|point| *point != key.point());
            let Some(point) = point else { continue };
            let header = header.map_err(|error| key.name_in(error))?;
            if header.is_live(now_ms) {
                n_bytes += key.key().len() + header.value_bytes;
                moving.push((point, key));
            }
        }
    }
    for (point, key) in moving {
        let Some(record) = context.data.writer.get(&key)?.0 else { continue };
        let key = key.as_bytes().slice_ref(key.key());
        response.records.push(TaggedRecord { point, key, content: record.encode() });
    }
    Ok(response)
}

fn put_tagged(
    context: &mut TaskContext<'_>,
    records: Vec<TaggedRecord>,
    now_ms: u64,
) -> Result<(TagResponse, BatchNo), CommandError> {
    if context.data.writer.store().is_disk_full() {
        return Err(DISK_FULL.into());
    }
    let mut validated = Vec::with_capacity(records.len());
    for record in records {
        let hash = key_hash_of(context, &record)?;
        let Record { expiry_ms, kind, value, .. } =
            Record::decode(record.content).map_err(|error| error.to_string())?;
        let value = value.filter(|_| hash.destination(&record.key) == Some(record.point));
        let is_local = context.serves(record.point);
        let bytes = value.filter(|_| is_local).ok_or(NOT_MIGRATING)?;
        let key = RecordKey::with_point(record.point, &record.key);
        validated.push((key, Value { kind, bytes }, expiry_ms));
    }
    let mut transaction = context.transaction(now_ms);
    for (key, value, expiry_ms) in validated {
        transaction.put(&key, value, expiry_ms);
    }
    Ok((TagResponse::default(), transaction.depends_on()))
}

fn remove_tagged(
    context: &mut TaskContext<'_>,
    records: &[TaggedRecord],
    now_ms: u64,
) -> Result<(TagResponse, BatchNo), CommandError> {
    let mut last = 0;
    for record in records {
        let hash = key_hash_of(context, record)?;
        hash.destination(&record.key).ok_or(NOT_MIGRATING)?;
        let key = RecordKey::of(hash, &record.key);
        let mut transaction = context.transaction(now_ms);
        // Loading an expired record already removes it.
        if key.point() != record.point && transaction.load_header(&key)?.is_some() {
            transaction.remove(&key);
        }
        last = last.max(transaction.depends_on());
    }
    Ok((TagResponse::default(), last))
}

fn key_hash_of(context: &TaskContext<'_>, record: &TaggedRecord) -> Result<KeyHash, CommandError> {
    let database = database_of(&record.key, record.point);
    let database = database.filter(|_| record.key.len() <= MAX_KEY_BYTES).ok_or(NOT_MIGRATING)?;
    Ok(context.range_table.key_hash(database))
}
