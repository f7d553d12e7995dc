//! Tests of the merging iterator.

use super::super::merge::{Source, merge};
use super::*;
use crate::StoreError;

/// Parses a source such as `a=1 b ! c=2`, in which `b` is a tombstone and `!` is a read error.
fn source(text: &&str) -> Source {
    let entries = text.split_whitespace().map(|word| match word.split_once('=') {
        _ if word == "!" => Err(StoreError::Corrupt("x".into())),
        Some((key, value)) => Ok((key.to_owned().into(), Some(value.to_owned().into()))),
        None => Ok((word.to_owned().into(), None)),
    });
    Box::new(entries.collect::<Vec<Result<Entry, StoreError>>>().into_iter())
}

#[test]
fn the_newest_source_wins_and_an_error_ends_the_merge() {
    for (newest_first, expected) in [
        (&["a=1 c=1 e", "a=2 b=2 e=2", "a=3 c d=3 e=3"][..], "a=1 b=2 c=1 d=3"),
        (&["b", "", "a=3 b=3"], "a=3"),
        (&["a", "a", "a=1"], ""),
        (&[], ""),
        (&["a=1 a=2 a b=1 b", "a=3 b=2"], "a=1 b=1"),
        (&["a=1 ! b", "a=0"], "a=1 !"),
        (&["a=1 z=1", "! y=1"], "!"),
        (&["a=1 z=1", "b=1 ! y=1"], "a=1 b=1 !"),
    ] {
        let merged = without_tombstones(merge(newest_first.iter().map(source)));
        let merged = merged.map(|entry| match entry {
            Ok((key, value)) => format!("{}={}", key.escape_ascii(), value.escape_ascii()),
            Err(_) => "!".to_owned(),
        });
        assert_eq!(merged.collect::<Vec<_>>().join(" "), expected, "{newest_first:?}");
    }
}
