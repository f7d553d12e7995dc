//! Checks the wire format of requests, on which older and newer releases must agree.

use ring::{Placement, RingRange};
use serde_json::json;

use super::*;

fn check(change: Change, wire_form: &serde_json::Value) {
    let incarnation = Incarnation(0x1c);
    let name = change.name();
    let request = Request { term: 7, incarnation, change };
    let text = format!("{:032x}", 0x1c);
    let expected = json!({ "term": 7, "incarnation": text, "change": wire_form });
    assert_eq!(serde_json::to_value(&request).unwrap(), expected, "{name}");
    let read: Request = serde_json::from_value(expected).unwrap();
    assert_eq!(read, request);
    assert_eq!(read.header(), RequestHeader { term: 7, incarnation });
    let tag = wire_form.as_object().and_then(|object| object.keys().next().map(String::as_str));
    assert_eq!(tag.or(wire_form.as_str()), Some(name));
}

#[test]
fn each_change_has_a_stable_wire_format() {
    let peer = Shard { name: "kv-1".to_owned(), incarnation: Incarnation(2) };
    let (id, ranges) = (HandoffId(3), RangeSet::from_iter([RingRange::FULL]));
    let terms = HandoffTerms { peer, ranges: ranges.clone(), epoch: 4 };
    let text = |number: u128| format!("{number:032x}");
    let ranges_form = json!([{ "start": text(0), "last": text(u128::MAX) }]);
    let peer_form = json!({ "name": "kv-1", "incarnation": text(2) });
    let terms_form = json!({ "peer": peer_form, "arcs": ranges_form, "epoch": 4 });

    check(Change::Term, &json!("term"));
    let members = [("kv-0", &*text(1))];
    let document = RingDocument::bootstrap(&text(1), Placement::Classic, 4, members).unwrap();
    let wire_form = serde_json::to_value(&document).unwrap();
    check(Change::Ring(document), &json!({ "ring": wire_form }));
    let wire_form = json!({ "grant": { "arcs": ranges_form, "epoch": 5, "ring_epoch": 6 } });
    check(Change::Grant { ranges: ranges.clone(), epoch: 5, ring_epoch: 6 }, &wire_form);
    let wire_form = json!({ "fence": { "arcs": ranges_form, "epoch": 5 } });
    check(Change::Fence { ranges, epoch: 5 }, &wire_form);
    let wire_form = json!({ "receive": { "id": text(3), "terms": terms_form } });
    check(Change::Receive { id, terms: terms.clone() }, &wire_form);
    let wire_form = json!({ "give": { "id": text(3), "terms": terms_form } });
    check(Change::Give { id, terms }, &wire_form);
    check(Change::Cancel { id }, &json!({ "cancel": { "id": text(3) } }));
    check(Change::Retire { ring_epoch: 6 }, &json!({ "retire": { "ring_epoch": 6 } }));
    let addresses = BTreeMap::from([("kv-1".to_owned(), "h:1".to_owned())]);
    let wire_form =
        json!({ "peers": { "addresses": { "kv-1": "h:1" }, "max_bytes_per_second": 8 } });
    check(Change::Peers(Peers { addresses, max_bytes_per_second: Some(8) }), &wire_form);
}

#[test]
fn malformed_requests_are_rejected() {
    for text in [
        r#""term""#,
        r#"{"term":7,"change":"term"}"#,
        r#"{"incarnation":"0000000000000000000000000000001c","change":"term"}"#,
        r#"{"term":7,"incarnation":"0000000000000000000000000000001c"}"#,
        r#"{"term":7,"incarnation":"0000000000000000000000000000001c","change":"none"}"#,
        r#"{"term":-7,"incarnation":"0000000000000000000000000000001c","change":"term"}"#,
        r#"{"term":7,"incarnation":"1c","change":"term"}"#,
    ] {
        assert!(serde_json::from_str::<Request>(text).is_err(), "{text}");
    }
}
