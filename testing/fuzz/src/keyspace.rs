//! Pure. Runs commands on values that come from arbitrary bytes.

use std::collections::BTreeMap;

use bytes::Bytes;
use commands::collection::Work;
use commands::{CommandError, Context, Entry, KeyAccess, Keyspace, Value};
use handoff::Version;
use resp::Command;
use resp::redis::Reply;
use ring::PageRange;
use store::{Kind, RecordHeader, RecordKey, StoreError};

use crate::rdb_input::with_checksum;

const KEY: &[u8] = b"key";
const MAX_BYTES: usize = 1 << 20;
/// For each kind of tree, commands without their key that read and change it.
const COMMANDS: [(Kind, &[&str]); 7] = [
    (Kind::LargeHash, &["HGETALL", "HSCAN 0", "HINCRBY a 1", "HDEL b"]),
    (Kind::List, &["LRANGE 0 -1", "LINSERT BEFORE b c", "LREM 0 a", "RPOP 2"]),
    (Kind::Set, &["SMEMBERS", "SRANDMEMBER -3", "SADD c", "SPOP 2"]),
    (Kind::SortedSet, &["ZRANGE 0 -1", "ZRANK a", "ZCOUNT 1 2", "ZINCRBY 1 a", "ZPOPMAX 2"]),
    (Kind::Stream, &["XRANGE - +", "XPENDING g", "XAUTOCLAIM g c 0 0", "XADD MAXLEN 1 * a b"]),
    (Kind::ExpiringHash, &["HGETALL", "HRANDFIELD 2", "HSETEX EX 1 FIELDS 1 a 1", "HDEL b"]),
    (Kind::PagedString, &["GETRANGE 1 9000", "BITPOS 0", "BITCOUNT 1 -2", "SETRANGE 3999 ab"]),
];

/// Stores the input, after its first byte, as the head of a tree. Commands may fail on it.
pub(crate) fn head(input: &[u8]) {
    let Some((choice, bytes)) = input.split_first() else { return };
    let (kind, commands) = COMMANDS[usize::from(*choice) % COMMANDS.len()];
    for line in ["DUMP"].iter().chain(commands) {
        let mut records = Records::default();
        records.put(&RecordKey::new(KEY), Value { kind, bytes: bytes.to_vec().into() }, None);
        let _ = records.run_line(line);
    }
}

/// Whatever RESTORE accepts must be a sound value, which no command finds damaged.
pub(crate) fn restore(content: &[u8]) {
    let mut records = Records::default();
    let _ = records.run(b"RESTORE", &[b"0", &with_checksum(content)]);
    let kind = records.entries.get(&RecordKey::new(KEY)).map(|entry| entry.kind);
    let Some((_, commands)) = COMMANDS.iter().find(|(it, _)| Some(*it) == kind) else { return };
    for line in ["DUMP"].iter().chain(*commands) {
        let reply = records.run_line(line);
        assert!(!matches!(reply, Err(CommandError::Store(_))), "{line}: {reply:?}");
    }
}

/// Stores the input as a string. If PFADD accepts that, it must also accept what it has written.
pub(crate) fn hyperloglog(input: &[u8]) {
    let mut records = Records::default();
    records.put(&RecordKey::new(KEY), input.to_vec().into(), None);
    let _ = records.run_line("PFCOUNT");
    if records.run_line("PFADD a").is_ok() {
        assert_eq!(records.run_line("PFADD a").ok(), Some(Reply::flag(false)));
    }
}

/// A keyspace in memory, in which time stands still.
#[derive(Default)]
struct Records {
    entries: BTreeMap<RecordKey, Entry>,
    counter: u64,
}

impl Records {
    fn run_line(&mut self, line: &str) -> Result<Reply, CommandError> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        self.run(words[0], &words[1..])
    }

    /// Runs a command on [`KEY`].
    fn run(&mut self, name: &[u8], args: &[&[u8]]) -> Result<Reply, CommandError> {
        let spec = resp::commands::lookup(name).expect("the command exists");
        let key = RecordKey::new(KEY);
        let mut ctx = Context {
            command: &Command::new(&[&[name, KEY][..], args].concat()),
            key: &key,
            keys: std::slice::from_ref(&key),
            resolve_key: None,
            keyspace: self,
            max_value_bytes: MAX_BYTES,
            max_reply_bytes: MAX_BYTES,
            allows_prefix: true,
            pages_strings: true,
            work: Work::default(),
        };
        commands::run(spec, &mut ctx)
    }
}

impl Keyspace for Records {
    fn get(&mut self, key: &RecordKey) -> Result<Option<Entry>, CommandError> {
        Ok(self.entries.get(key).cloned())
    }

    fn header(&mut self, key: &RecordKey) -> Result<Option<RecordHeader>, CommandError> {
        Ok(self.entries.get(key).map(Entry::header))
    }

    fn watch(&mut self, key: &RecordKey) -> Result<i64, CommandError> {
        Ok(self.get(key)?.map_or(0, |entry| entry.version.cast_signed()))
    }

    fn put(&mut self, key: &RecordKey, value: Value, expiry_ms: Option<u64>) -> Version {
        let (Value { kind, bytes }, version) = (value, self.new_generation());
        self.entries.insert(key.clone(), Entry { kind, value: bytes, expiry_ms, version });
        version
    }

    fn set_expiry(
        &mut self,
        key: &RecordKey,
        header: RecordHeader,
        expiry_ms: Option<u64>,
    ) -> Result<(), StoreError> {
        let bytes = self.entries[key].value.clone();
        self.put(key, Value { kind: header.kind, bytes }, expiry_ms);
        Ok(())
    }

    fn remove(&mut self, key: &RecordKey) {
        self.entries.remove(key);
    }

    fn page(&mut self, key: &RecordKey) -> Result<Option<Bytes>, CommandError> {
        Ok(self.get(key)?.map(|entry| entry.value))
    }

    fn max_buffer_bytes(&self) -> usize {
        usize::MAX
    }

    fn spill(&mut self, range: PageRange, pages: Vec<(u64, Bytes)>) -> Result<(), CommandError> {
        for (number, page) in pages {
            self.put(&RecordKey::page(range, number), page.into(), None);
        }
        Ok(())
    }

    fn forget_pages(&mut self, _: &RecordKey) {}

    fn check_time(&mut self) -> Result<(), CommandError> {
        Ok(())
    }

    fn new_generation(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn access(&self, _: &RecordKey) -> Option<KeyAccess> {
        None
    }

    fn random(&mut self) -> u64 {
        self.new_generation().wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    fn now_ms(&self) -> u64 {
        1_000
    }

    fn ttl_base_ms(&mut self) -> u64 {
        self.now_ms()
    }
}
