//! Shell. Reads, writes and compares the entire contents of ringkv, Redis or Valkey, using only
//! ordinary commands.

pub mod collections;
pub mod every_type;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};

use crate::random::Random;
use crate::resp::{Client, Reply, frame};

const DATABASES: u32 = 16;
/// An expiry time that no test reaches: the start of the year 2100, in Unix milliseconds.
pub const DISTANT_EXPIRY_MS: i64 = 4_102_444_800_000;
/// The longest key that ringkv accepts.
const MAX_KEY_BYTES: usize = 65_519;
/// How much of a key or record an error message shows.
const MAX_SHOWN_CHARS: usize = 200;

/// Records by database and key.
pub type Contents = BTreeMap<(u32, Vec<u8>), Record>;

/// A key's value and expiry time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The value.
    pub value: Value,
    /// The expiry time, in Unix milliseconds.
    pub expiry_ms: Option<i64>,
}

/// A value of one of the types that ringkv supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A string.
    String(Vec<u8>),
    /// A hash, by field.
    Hash(BTreeMap<Vec<u8>, Vec<u8>>),
    /// A value of another type, as the replies that describe it. [`write`] cannot create it.
    Described(Vec<Reply>),
}

impl Record {
    /// A string without a TTL.
    #[must_use]
    pub fn string(value: impl Into<Vec<u8>>) -> Self {
        Self { value: Value::String(value.into()), expiry_ms: None }
    }
}

/// Returns a few hundred records in several databases: strings and hashes with and without TTLs,
/// empty, binary and long keys, a large value, and strings that RDB can encode as integers.
#[must_use]
pub fn sample() -> Contents {
    let mut random = Random::new(1);
    let mut contents = Contents::new();
    for number in 0..300_u16 {
        let length = usize::from(number);
        let value = if number % 4 == 0 {
            let field = |index| (format!("field-{index}").into_bytes(), random.bytes(index % 70));
            Value::Hash((0..=length).map(field).collect())
        } else {
            Value::String(random.bytes(length))
        };
        let expiry_ms = (number % 3 == 0).then_some(DISTANT_EXPIRY_MS + i64::from(number));
        let key = ([0, 0, 0, 1, 15][length % 5], format!("key:{number}").into_bytes());
        contents.insert(key, Record { value, expiry_ms });
    }
    for number in ["0", "-1", "127", "128", "-32769", "2147483648", "007", "-0", "+1", " 1"] {
        contents.insert((0, format!("{{number}}{number}").into_bytes()), Record::string(number));
    }
    let unusual_hash = [(Vec::new(), Vec::new()), (b"\0\xff\r\n".to_vec(), b"12".to_vec())];
    contents.extend([
        ((0, Vec::new()), Record::string("the empty key")),
        ((0, b"empty".to_vec()), Record::string("")),
        ((0, (0..=u8::MAX).collect()), Record::string(*b"\0\xff\r\n")),
        ((0, vec![b'k'; MAX_KEY_BYTES]), Record::string("the longest key")),
        ((0, b"large".to_vec()), Record::string(random.bytes(1_200_000))),
        ((0, b"repetitive".to_vec()), Record::string("abc".repeat(10_000))),
        ((0, b"twin".to_vec()), Record::string("in database 0")),
        ((7, b"twin".to_vec()), Record::string("in database 7")),
        (
            (7, b"hash".to_vec()),
            Record { value: Value::Hash(unusual_hash.into()), expiry_ms: None },
        ),
    ]);
    contents
}

/// Writes `contents`, replacing keys that exist. Leaves database 0 selected.
///
/// # Errors
/// Fails if a command fails.
pub async fn write(client: &mut Client, contents: &Contents) -> anyhow::Result<()> {
    let (mut commands, mut selected) = (Vec::new(), None);
    for ((database, key), record) in contents {
        if selected.replace(database) != Some(database) {
            commands.push(frame(&[b"SELECT", database.to_string().as_bytes()]));
        }
        match &record.value {
            Value::String(value) => commands.push(frame(&[b"SET", key, value])),
            Value::Hash(fields) => {
                let mut words: Vec<&[u8]> = vec![b"HSET", key];
                words.extend(fields.iter().flat_map(|(field, value)| [&field[..], &value[..]]));
                commands.extend([frame(&[b"DEL", key]), frame(&words)]);
            }
            Value::Described(_) => bail!("only strings and hashes can be written"),
        }
        if let Some(expiry_ms) = record.expiry_ms {
            commands.push(frame(&[b"PEXPIREAT", key, expiry_ms.to_string().as_bytes()]));
        }
    }
    commands.push(frame(&[b"SELECT", b"0"]));
    for (reply, _) in client.exchange(&commands).await? {
        ensure!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    }
    Ok(())
}

/// Reads all databases, which must not change meanwhile. Leaves database 0 selected.
///
/// # Errors
/// Fails if a command fails.
pub async fn read(client: &mut Client) -> anyhow::Result<Contents> {
    read_databases(client, (0..DATABASES).rev()).await
}

async fn read_databases(
    client: &mut Client,
    databases: impl IntoIterator<Item = u32>,
) -> anyhow::Result<Contents> {
    let mut contents = Contents::new();
    for database in databases {
        client.require(&format!("SELECT {database}"), "OK").await?;
        let listed = client.call(&[b"KEYS", b"*"]).await?;
        ensure!(matches!(listed, Reply::Array(_)), "KEYS: {listed:?}");
        let keys: Vec<&[u8]> = listed.items().iter().filter_map(Reply::bytes).collect();
        let reads = [&b"GET"[..], b"HGETALL", b"PEXPIRETIME"];
        let commands = keys.iter().flat_map(|key| reads.map(|name| frame(&[name, key])));
        let replies = client.exchange(&commands.collect::<Vec<_>>()).await?;
        for (key, replies) in keys.into_iter().zip(replies.chunks(reads.len())) {
            let value = match string_or_hash(&replies[0].0, &replies[1].0) {
                Some(value) => Ok(value),
                None => collections::describe(client, key).await.map(Value::Described),
            };
            let value = value.with_context(|| shortened(&key.escape_ascii().to_string()))?;
            let Reply::Integer(expiry_ms) = replies[2].0 else { bail!("{:?}", replies[2].0) };
            let expiry_ms = (expiry_ms >= 0).then_some(expiry_ms);
            contents.insert((database, key.to_vec()), Record { value, expiry_ms });
        }
    }
    Ok(contents)
}

fn string_or_hash(string: &Reply, hash: &Reply) -> Option<Value> {
    let bytes = |reply: &Reply| reply.bytes().unwrap_or_default().to_vec();
    match (string, hash) {
        (Reply::Bulk(Some(value)), _) => Some(Value::String(value.clone())),
        (_, Reply::Array(words)) if !words.is_empty() => {
            let pairs = words.as_chunks().0.iter();
            Some(Value::Hash(pairs.map(|[field, value]| (bytes(field), bytes(value))).collect()))
        }
        _ => None,
    }
}

/// Compares two sets of contents.
///
/// # Errors
/// Fails if they differ, and describes the first difference.
pub fn require_equal(found: &Contents, expected: &Contents) -> anyhow::Result<()> {
    let keys: BTreeSet<_> = found.keys().chain(expected.keys()).collect();
    let different: Vec<_> =
        keys.into_iter().filter(|key| found.get(key) != expected.get(key)).collect();
    let Some(first) = different.first() else { return Ok(()) };
    bail!(
        "{} keys differ; the first is \"{}\" in database {}: found {}, expected {}",
        different.len(),
        shortened(&first.1.escape_ascii().to_string()),
        first.0,
        shortened(&format!("{:?}", found.get(first))),
        shortened(&format!("{:?}", expected.get(first))),
    )
}

fn shortened(text: &str) -> String {
    text.chars().take(MAX_SHOWN_CHARS).collect()
}
