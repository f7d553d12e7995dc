//! Pure. The scripts whose text a connection has carried, and which its shard has probably cached.

use std::collections::BTreeMap;

use bytes::Bytes;
use resp::redis::{ScriptSource, Sha, script_digest};
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of scripts that a connection remembers.
const MAX_SCRIPTS: usize = 256;

/// Digests by a fast hash of the text, because SHA-1 would cost more than sending the text.
#[derive(Default)]
pub(super) struct SentScripts(BTreeMap<u64, Sha>);

impl SentScripts {
    pub(super) fn contains(&self, source: &ScriptSource) -> bool {
        self.0.get(&source.fast_hash) == Some(&source.sha)
    }

    /// Returns the digest of a script that was sent before, or else records that it is sent now.
    /// `text_of` looks a digest up, so that a collision of the fast hash runs no other script.
    pub(super) fn digest_or_insert(
        &mut self,
        text: &[u8],
        text_of: impl FnOnce(&Sha) -> Option<Bytes>,
    ) -> Option<Sha> {
        let hash = xxh3_64(text);
        if let Some(digest) = self.0.get(&hash) {
            return (text_of(digest)? == text).then_some(*digest);
        }
        if self.0.len() >= MAX_SCRIPTS {
            self.0.clear();
        }
        self.0.insert(hash, script_digest(text));
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_stands_only_for_the_same_text_and_few_are_kept() {
        let mut sent = SentScripts::default();
        let found = ["a", "a", "b"].map(|text| sent.digest_or_insert(b"a", |_| Some(text.into())));
        assert_eq!(found, [None, Some(script_digest(b"a")), None]);
        for number in 0..MAX_SCRIPTS {
            sent.digest_or_insert(&number.to_be_bytes(), |_| None);
        }
        assert!(sent.0.len() <= MAX_SCRIPTS);
    }
}
