//! Shell. The fuzz target for everything that a source server sends.

use rdb::{Entry, Limits, Value};
use tokio::io::AsyncReadExt;

use crate::keyspec::KeySpecs;
use crate::pager::Pager;
use crate::status::{self, Info};
use crate::wire::{Reader, Reply};

/// Below the limit on a line, whose enforcement depends on how the input arrives.
const MAX_INPUT_BYTES: usize = 32 << 10;
/// Small, so that strings are often discarded.
const MAX_STRING_BYTES: usize = 256;

/// Checks that replies and their offsets do not depend on where the input is split, and passes the
/// replies to every parser. The first byte of the input sets the split.
///
/// # Panics
/// If that property is violated.
pub fn replies(input: &[u8]) {
    let input = input.get(..MAX_INPUT_BYTES).unwrap_or(input);
    let Some((split, input)) = input.split_first() else { return };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime without I/O can be built");
    let replies = runtime.block_on(read_all(input, 0));
    assert_eq!(runtime.block_on(read_all(input, usize::from(*split))), replies);

    let (hash, sorted_set) = (Value::Hash(Vec::new()), Value::SortedSet(Vec::new()));
    for value in [hash, sorted_set, Value::Stream(Vec::new())] {
        let entry = Entry { database: 0, key: "k".into(), expiry_ms: None, value };
        let mut pager = Pager::new(entry, 1, &Limits { part_bytes: 64, ..Limits::default() });
        for (reply, _) in &replies {
            let _ = (pager.command(), pager.on_reply(reply, 0), pager.take_item());
        }
    }

    let specs = replies.first().and_then(|(table, _)| KeySpecs::parse(table));
    for (reply, _) in &replies {
        if let Some(specs) = &specs {
            specs.effects(reply);
        }
        if let Some(text) = reply.text() {
            let text = String::from_utf8_lossy(text);
            Info::parse(&text);
            status::primaries(&text, "seed:1");
            status::redirection(&text, "seed:1");
        }
    }
}

/// The replies up to the first error, each with the offset of its end. An input that starts with a
/// keep-alive starts with an RDB transfer.
async fn read_all(input: &[u8], split: usize) -> Vec<(Reply, u64)> {
    let (first, second) = input.split_at(split.min(input.len()));
    let mut reader = Reader::new(AsyncReadExt::chain(first, second));
    let mut replies = Vec::new();
    if input.starts_with(b"\n") && reader.skip_rdb().await.is_err() {
        return replies;
    }
    while let Ok(reply) = reader.reply(MAX_STRING_BYTES).await {
        replies.push((reply, reader.position()));
    }
    replies
}
