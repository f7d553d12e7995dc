//! Pure. Fuzzes the parsing and validation of ring documents.

use ring::{Ring, RingDocument, RingRange};

/// Larger rings take too long to build.
const MAX_TOKENS: usize = 2_000;

/// Checks that an accepted document survives a round trip and covers the whole ring, and that
/// adding or removing a member gives another valid document.
pub(crate) fn ring(json: &[u8]) {
    let Ok(document) = RingDocument::from_json(json) else { return };
    assert_eq!(RingDocument::from_json(document.to_json().as_bytes()).as_ref(), Ok(&document));
    if document.members.len() * usize::from(document.virtual_nodes) > MAX_TOKENS {
        return;
    }
    let ring = Ring::from_document(&document).expect("a parsed document describes a ring");
    assert!(ring.assignment().ranges().covers(&[RingRange::FULL].into_iter().collect()));
    let incarnation = "0123456789abcdef0123456789abcdef";
    let larger = document.with_member_added("kv-new", incarnation);
    let first = document.members.first().map(|member| member.name.clone()).unwrap_or_default();
    let smaller = document.with_member_removed(&first);
    for next in [larger, smaller].into_iter().flatten() {
        assert!(next.epoch > document.epoch);
        assert_eq!(RingDocument::from_json(next.to_json().as_bytes()), Ok(next));
    }
}
