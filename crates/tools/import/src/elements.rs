//! Shell. Compares every element of a large collection, in bounded memory.

use bulk::{Cluster, Digest};
use bytes::Bytes;
use rdb::{Entry, HashField, Item, Part, Value};
use resp::{Command, Value as Reply};

use crate::difference::{Difference, compare_values, fields_of, normalized};
use crate::error::Error;
use crate::pager::Pager;
use crate::read::Found;
use crate::source::Source;
use crate::wire;

/// A key in the cluster.
pub(crate) struct Stored<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) database: u8,
    pub(crate) key: &'a Bytes,
}

impl Stored<'_> {
    /// Reads the rest of what has been `found` at the source, and compares it with this key, which
    /// has the same type and length.
    pub(crate) async fn compare(
        &self,
        source: &mut Source,
        mut found: Found,
    ) -> Result<Option<Difference>, Error> {
        let (mut digest, mut worst) = (Digest::new(0), None);
        let data_type = loop {
            let (value, offset, rest) = match found {
                Found::Value(value) => (value, 0, None),
                Found::Part(Part { entry, offset, is_last }, rest) => {
                    (entry.value, offset, (!is_last).then_some(rest))
                }
                Found::Missing | Found::Unsupported(_) => return Ok(Some(Difference::Value)),
            };
            let data_type = value.data_type();
            // Fields expire one by one, so a digest of them could differ without a write.
            let is_hash = matches!(value, Value::Hash(_) | Value::ExpiringHash(_));
            if is_hash {
                let (stored, now_ms) = (self.fields(&value).await?, self.cluster.now_ms().await?);
                worst = worst.max(compare_values(&value, Some(&stored), now_ms));
            } else {
                self.add(&mut digest, value, offset);
            }
            match rest {
                Some(rest) => found = rest.next(source).await?,
                None if is_hash => return Ok(worst),
                None => break data_type,
            }
        };
        let stored = self.digest(Value::empty(data_type), &source.settings.limits).await?;
        let is_same = stored.is_some_and(|it| it.checksum(0).hash == digest.checksum(0).hash);
        Ok((!is_same).then_some(Difference::Value))
    }

    /// Reads those fields of the key that `hash` has.
    async fn fields(&self, hash: &Value) -> Result<Value, Error> {
        let names = Vec::from_iter(fields_of(Some(hash)).into_keys());
        let command = |words: &[&[u8]]| {
            let names = names.iter().map(|name| &name[..]);
            Command::new(&Vec::from_iter(words.iter().copied().chain(names)))
        };
        // The times come second, so that they reveal a field that has expired before it was read.
        let commands = [
            command(&[b"HMGET", self.key]),
            command(&[b"HPEXPIRETIME", self.key, b"FIELDS", names.len().to_string().as_bytes()]),
        ];
        let replies = self.cluster.pipeline(self.database, &commands).await?;
        let column =
            |index: usize| replies.get(index).and_then(Reply::as_slice).unwrap_or_default();
        let rows = names.into_iter().zip(column(0)).zip(column(1));
        let fields = rows.filter_map(|((name, value), expiry)| {
            let Reply::Integer(ms @ -1..) = *expiry else { return None };
            Some(HashField {
                name,
                value: value.as_bytes()?.clone(),
                expiry_ms: ms.try_into().ok(),
            })
        });
        Ok(Value::ExpiringHash(fields.collect()))
    }

    /// Returns `None` if the key is not a collection of the type of `empty`.
    async fn digest(&self, empty: Value, limits: &rdb::Limits) -> Result<Option<Digest>, Error> {
        let (mut pager, mut digest) = (Pager::new(self.entry(empty), 1, limits), Digest::new(0));
        loop {
            while let Some(item) = pager.take_item() {
                match item {
                    Item::Entry(entry) => self.add(&mut digest, entry.value, 0),
                    Item::Part(part) => self.add(&mut digest, part.entry.value, part.offset),
                    Item::Script(_) | Item::Library(_) | Item::Skipped(_) => {}
                }
            }
            let Some(command) = pager.command() else { return Ok(Some(digest)) };
            let replies = self.cluster.pipeline(self.database, &[Command::new(&command)]).await?;
            if replies.first().is_none_or(|reply| pager.on_reply(&convert(reply), 0).is_err()) {
                return Ok(None);
            }
        }
    }

    fn add(&self, digest: &mut Digest, value: Value, offset: u64) {
        digest.add_part(&Part { entry: self.entry(normalized(value)), offset, is_last: false });
    }

    fn entry(&self, value: Value) -> Entry {
        Entry { database: self.database.into(), key: self.key.clone(), expiry_ms: None, value }
    }
}

fn convert(reply: &Reply) -> wire::Reply {
    match (reply, reply.as_slice()) {
        (Reply::Integer(number), _) => wire::Reply::Integer(*number),
        (_, Some(items)) => wire::Reply::Array(items.iter().map(convert).collect()),
        _ => reply.as_bytes().cloned().map_or(wire::Reply::Null, wire::Reply::Text),
    }
}
