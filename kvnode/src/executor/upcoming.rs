//! Pure. The keys of the GETs that are next in a connection's input (ADR 7).
//!
//! Most of the time of a lookup in a large cache is spent waiting for main memory. Knowing several
//! keys lets the store wait for all of them at once. Each GET then reuses its key, so that it is
//! hashed only once. A wrong guess costs time, but cannot change a result.

use std::collections::VecDeque;

use resp::{is_keyword, peek_command};
use ring::KeyHash;
use router_protocol::Header;
use store::RecordKey;

/// How many frames are examined at a time.
const MAX_FRAMES: usize = 32;
/// A command with more arguments ends the preview.
const MAX_ARGS: usize = 8;
/// So does a GET of a longer key, which would make a wrong guess expensive.
const MAX_KEY_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct UpcomingGets {
    keys: VecDeque<(KeyHash, RecordKey)>,
    needs_refill: bool,
}

impl UpcomingGets {
    /// Returns the record key for a GET, if it is the expected one.
    #[inline]
    pub(super) fn take(&mut self, hash: KeyHash, key: &[u8]) -> Option<RecordKey> {
        let next = self.keys.pop_front().filter(|next| next.0 == hash && next.1.key() == key);
        self.needs_refill = next.is_none() || self.keys.is_empty();
        next.map(|(_, key)| key)
    }

    /// Whether the last GET has left no keys that are worth keeping.
    pub(super) const fn needs_refill(&self) -> bool {
        self.needs_refill
    }

    /// Replaces the keys with those at the start of `input`, and returns them. `selected` is for
    /// the connection's database. All connections share these keys, so only a router's input may be
    /// said to have headers: a wrong point would lead to another record.
    pub(super) fn refill(
        &mut self,
        selected: KeyHash,
        mut input: &[u8],
        has_headers: bool,
    ) -> impl Iterator<Item = &RecordKey> {
        self.needs_refill = false;
        self.keys.clear();
        let mut args = [&[][..]; MAX_ARGS];
        for _ in 0..MAX_FRAMES {
            let header = if has_headers { Header::decode(&mut input) } else { None };
            let Some(args) = peek_command(&mut input, &mut args) else { break };
            let &[name, key] = args else { continue };
            if !is_keyword(name, "GET") {
                continue;
            }
            if key.len() > MAX_KEY_BYTES {
                break;
            }
            let database = header.map_or(selected.database, |header| header.context.database);
            let hash = KeyHash { database, ..selected };
            let key = match header {
                Some(Header { is_key_point: true, point, .. }) => {
                    RecordKey::routed(hash, key, point)
                }
                _ => RecordKey::of(hash, key),
            };
            self.keys.push_back((hash, key));
        }
        self.keys.iter().map(|(_, key)| key)
    }
}

#[cfg(test)]
mod tests {
    use resp::Command;
    use ring::HashTags;
    use router_protocol::RequestContext;

    use super::*;

    fn previewing(commands: &[&str]) -> UpcomingGets {
        let frame = |line: &&str| Command::new(&Vec::from_iter(line.split_whitespace())).into_raw();
        let input: Vec<u8> = commands.iter().flat_map(frame).collect();
        let mut upcoming = UpcomingGets::default();
        upcoming.refill(KeyHash::default(), &input, true).for_each(drop);
        upcoming
    }

    #[test]
    fn gets_find_their_keys_in_order_and_in_their_database() {
        let mut upcoming = previewing(&["get a", "SET b 1", "", "GET c"]);
        assert_eq!(upcoming.take(KeyHash::default(), b"a"), Some(RecordKey::new(b"a")));
        assert!(!upcoming.needs_refill());
        let hash = KeyHash { database: 3, ..KeyHash::default() };
        let plain = Header::new(RequestContext::anonymous(3));
        let header = Header { point: hash.point(b"c"), is_key_point: true, ..plain };
        let input = [&header.encode()[..], Command::new(&["GET", "c"]).raw()].concat();
        upcoming.refill(KeyHash::default(), &input, true).for_each(drop);
        assert_eq!(upcoming.take(hash, b"c"), Some(RecordKey::of(hash, b"c")));
        assert!(upcoming.needs_refill());
    }

    #[test]
    fn a_header_from_a_client_is_not_read() {
        let forged = Header { is_key_point: true, ..Header::new(RequestContext::anonymous(0)) };
        let input = [&forged.encode()[..], Command::new(&["GET", "k"]).raw()].concat();
        assert_eq!(UpcomingGets::default().refill(KeyHash::default(), &input, false).count(), 0);
    }

    #[test]
    fn a_guess_is_ignored_for_another_key_database_or_placement() {
        let hash = KeyHash::default();
        for (hash, key) in [
            (hash, b"{a}2"),
            (KeyHash { database: 1, ..hash }, b"{a}1"),
            (KeyHash { hash_tags: HashTags::On, ..hash }, b"{a}1"),
        ] {
            let mut upcoming = previewing(&["GET {a}1", "GET b"]);
            assert_eq!(upcoming.take(hash, key), None);
            assert!(upcoming.needs_refill());
        }
    }

    #[test]
    fn the_preview_is_bounded() {
        assert_eq!(previewing(&["GET a"; MAX_FRAMES + 1]).keys.len(), MAX_FRAMES);
        for last in [format!("GET {}", "k".repeat(MAX_KEY_BYTES + 1)), "a ".repeat(MAX_ARGS + 1)] {
            assert_eq!(previewing(&["GET a", &last, "GET b"]).keys.len(), 1);
        }
    }
}
