//! Pure. Adds the elements of a payload or a part to a tree.

use std::collections::BTreeMap;

use bytes::Bytes;
use rdb::payload::Remainder;
use rdb::{HashField, StreamItem, Value};
use store::{Kind, RecordKey};

use super::{BAD_DATA, rejected};
use crate::collection::{Builder, Collection, Sorter, Work, member_key};
use crate::hash::tree::{allow_ttls, decode_time, field_key, time_key, ttl_key};
use crate::sorted_set::layout::{decode_score, encode_score, name_key, score_key};
use crate::stream::layout::{self, Delivery, Metadata, Prefix, Progress, StreamId};
use crate::{CommandError, Context};

/// A collection that is being filled.
pub(super) struct Draft {
    pub(super) collection: Collection,
    /// The number of pending entries of a stream whose consumer has not been named yet.
    pub(super) n_unowned: u64,
    /// The entries of the tree to set, or to remove if `None`. In key order, they fill an empty
    /// tree in one pass, and change each page of another tree in one go.
    changes: BTreeMap<Vec<u8>, Option<Bytes>>,
}

/// The kind of tree that stores `value`, until a field gets a TTL. Fails unless it is a collection.
pub(super) fn kind_of(value: &Value) -> Result<Kind, CommandError> {
    Ok(match value {
        Value::String(_) | Value::Json(_) => return Err(BAD_DATA.into()),
        Value::Hash(_) | Value::ExpiringHash(_) => Kind::LargeHash,
        Value::List(_) => Kind::List,
        Value::Set(_) => Kind::Set,
        Value::SortedSet(_) => Kind::SortedSet,
        Value::Stream(_) => Kind::Stream,
    })
}

/// Builds the collection of a payload in bounded memory. It has yet to be saved.
pub(super) fn build(
    ctx: &mut Context<'_>,
    mut part: Value,
    mut remainder: Option<Remainder>,
) -> Result<Collection, CommandError> {
    let key = ctx.key;
    let mut draft = Draft::new(Collection::new(key, kind_of(&part)?, Builder::default()), 0);
    if let Value::ExpiringHash(_) = part {
        allow_ttls(ctx, &mut draft.collection)?;
    }
    // Lists and streams arrive in order. Each part of another type would rewrite most pages.
    let needs_sorting = remainder.is_some() && !matches!(part, Value::List(_) | Value::Stream(_));
    let mut sorter = needs_sorting
        .then(|| Sorter::new(key, draft.collection.kind()).on_duplicate(|| BAD_DATA.into()));
    loop {
        ctx.keyspace.check_time()?;
        if let Some(sorter) = &mut sorter {
            draft.stage(ctx, part)?;
            for (key, value) in std::mem::take(&mut draft.changes) {
                sorter.push(ctx, &key, &value.ok_or(BAD_DATA)?)?;
            }
        } else {
            // Nothing that a part has looked up is kept, and the payload's size bounds the work.
            ctx.work = Work::within(ctx.work.max_memory_bytes());
            draft.extend(ctx, key, part)?;
        }
        let Some(rest) = remainder else { break };
        (part, remainder) = rest.next_part().map_err(|error| rejected(&error.kind))?;
    }
    sorter.map_or(Ok(draft.collection), |sorter| sorter.finish(ctx))
}

impl Draft {
    pub(super) const fn new(collection: Collection, n_unowned: u64) -> Self {
        Self { collection, n_unowned, changes: BTreeMap::new() }
    }

    /// Adds elements to the collection, which must be of their kind and belong to `key`. A repeated
    /// field or member replaces the earlier one.
    pub(super) fn extend(
        &mut self,
        ctx: &mut Context<'_>,
        key: &RecordKey,
        value: Value,
    ) -> Result<(), CommandError> {
        self.stage(ctx, value)?;
        let changes = std::mem::take(&mut self.changes);
        let entries = changes.iter().filter_map(|(key, it)| Some((&key[..], it.as_deref()?)));
        if self.collection.exists() || !self.collection.is_empty() {
            for (key, _) in changes.iter().filter(|(_, value)| value.is_none()) {
                self.collection.remove(ctx, key)?;
            }
            self.collection.insert_sorted(ctx, entries)?;
        } else {
            let mut tree = Builder::default();
            entries.for_each(|(key, value)| tree.push(key, value));
            let metadata = self.collection.metadata().clone();
            self.collection = Collection::new(key, self.collection.kind(), tree);
            self.collection.set_metadata(metadata);
        }
        Ok(())
    }

    /// Converts elements into changes. Those of a list have no keys, and are appended at once.
    fn stage(&mut self, ctx: &mut Context<'_>, value: Value) -> Result<(), CommandError> {
        match value {
            Value::String(_) | Value::Json(_) => {}
            Value::List(elements) if elements.is_empty() => {}
            Value::List(elements) => {
                self.collection.insert_at(ctx, self.collection.len(), elements)?;
            }
            Value::Set(members) => members.iter().for_each(|it| self.set(member_key(&[], it), "")),
            Value::Hash(fields) => {
                fields.into_iter().try_for_each(|field| self.add_field(ctx, field.into()))?;
            }
            Value::ExpiringHash(fields) => {
                if fields.iter().any(|field| field.expiry_ms.is_some()) {
                    allow_ttls(ctx, &mut self.collection)?;
                }
                fields.into_iter().try_for_each(|field| self.add_field(ctx, field))?;
            }
            Value::SortedSet(members) => {
                members.iter().try_for_each(|(name, score)| self.add_member(ctx, name, *score))?;
            }
            Value::Stream(items) => {
                let mut state = match &self.collection.metadata()[..] {
                    [] => Metadata::default(),
                    stored => Metadata::decode(stored)?,
                };
                items.into_iter().try_for_each(|item| self.add_item(ctx, &mut state, item))?;
                self.collection.set_metadata(state.encode());
            }
        }
        Ok(())
    }

    fn get(&self, ctx: &mut Context<'_>, key: &[u8]) -> Result<Option<Bytes>, CommandError> {
        match self.changes.get(key) {
            Some(changed) => Ok(changed.clone()),
            None if !self.collection.is_empty() => self.collection.get(ctx, key),
            None => Ok(None),
        }
    }

    fn set(&mut self, key: impl Into<Vec<u8>>, value: impl Into<Bytes>) {
        self.changes.insert(key.into(), Some(value.into()));
    }

    fn add_field(&mut self, ctx: &mut Context<'_>, field: HashField) -> Result<(), CommandError> {
        let HashField { name, value, expiry_ms } = field;
        self.set(field_key(self.collection.kind(), &name), value);
        if self.collection.kind() != Kind::ExpiringHash {
            return Ok(());
        }
        let key = ttl_key(&name);
        if let Some(previous_ms) = decode_time(self.get(ctx, &key)?)? {
            self.changes.insert(time_key(previous_ms, &name), None);
            self.changes.insert(key.clone(), None);
        }
        if let Some(expiry_ms) = expiry_ms {
            self.set(key, expiry_ms.to_be_bytes().to_vec());
            self.set(time_key(expiry_ms, &name), "");
        }
        Ok(())
    }

    fn add_member(
        &mut self,
        ctx: &mut Context<'_>,
        name: &[u8],
        score: f64,
    ) -> Result<(), CommandError> {
        let key = name_key(name);
        if let Some(previous) = self.get(ctx, &key)? {
            self.changes.insert(score_key(decode_score(&previous)?, name), None);
        }
        self.set(key, encode_score(score).to_vec());
        self.set(score_key(score, name), "");
        Ok(())
    }

    fn add_item(
        &mut self,
        ctx: &mut Context<'_>,
        metadata: &mut Metadata,
        item: StreamItem,
    ) -> Result<(), CommandError> {
        let convert = |id: rdb::StreamId| StreamId::from_bits(id.0);
        match item {
            StreamItem::Entry { id, fields } => {
                metadata.last_id = metadata.last_id.max(convert(id));
                let words = fields.iter().flat_map(|(name, value)| [name, value]);
                self.set(Prefix::entries().id(convert(id)), layout::encode_fields(words));
            }
            StreamItem::Metadata { last_id, max_deleted_id, entries_added } => {
                metadata.last_id = metadata.last_id.max(convert(last_id));
                (metadata.max_deleted_id, metadata.n_added) =
                    (convert(max_deleted_id), entries_added);
            }
            StreamItem::Group { name, last_id, entries_read } => {
                let progress = Progress { last_id: convert(last_id), n_read: entries_read };
                self.set(Prefix::groups().named(&name).key(), progress.encode());
            }
            StreamItem::Pending { group, id, delivered_ms: time_ms, deliveries: count } => {
                let key = self.group(ctx, &group)?.pending().id(convert(id));
                if self.get(ctx, &key)?.is_some() {
                    return Err(BAD_DATA.into());
                }
                self.n_unowned += 1;
                self.set(key, Delivery { time_ms, count, consumer: Bytes::new() }.encode());
            }
            StreamItem::Consumer { group, name, seen_ms } => {
                let consumer = self.group(ctx, &group)?.consumers().named(&name);
                self.set(consumer.key(), layout::encode_time(seen_ms).to_vec());
            }
            StreamItem::Owner { group, consumer, id } => {
                self.set_owner(ctx, &Prefix::groups().named(&group), consumer, convert(id))?;
            }
        }
        Ok(())
    }

    /// Returns the prefix of a group, and fails if there is no such group.
    fn group(&self, ctx: &mut Context<'_>, name: &[u8]) -> Result<Prefix, CommandError> {
        let group = Prefix::groups().named(name);
        self.get(ctx, group.key())?.map(|_| group).ok_or(BAD_DATA.into())
    }

    /// Gives a pending entry that has no owner yet to a consumer, which is created if necessary.
    fn set_owner(
        &mut self,
        ctx: &mut Context<'_>,
        group: &Prefix,
        name: Bytes,
        id: StreamId,
    ) -> Result<(), CommandError> {
        let (key, consumer) = (group.pending().id(id), group.consumers().named(&name));
        let delivery = Delivery::decode(&self.get(ctx, &key)?.ok_or(BAD_DATA)?)?;
        let previous = group.consumers().named(&delivery.consumer).pending().id(id);
        if self.get(ctx, &previous)?.is_some() {
            return Err(BAD_DATA.into());
        }
        if self.get(ctx, consumer.key())?.is_none() {
            self.set(consumer.key(), layout::encode_time(delivery.time_ms).to_vec());
        }
        self.n_unowned = self.n_unowned.saturating_sub(1);
        self.set(consumer.pending().id(id), "");
        self.set(key, Delivery { consumer: name, ..delivery }.encode());
        Ok(())
    }
}
