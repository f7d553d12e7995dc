//! Pure. Tests of the interpretation and the grouping of reads.

use super::*;

#[test]
fn field_ttls_count_from_the_clusters_time_and_vanished_fields_are_left_out() {
    let with_ttls = |ttls: [i64; 2]| {
        let fields = ["a", "b"].map(|name| (Bytes::from(name), Bytes::new()));
        let mut found = Found::Value(Value::Hash(fields.into()));
        found.add_element_ttls(&ttls.map(Reply::Integer), 1_000);
        if let Found::Value(value) = found { Some(value) } else { None }
    };
    let b = |expiry_ms| HashField { name: "b".into(), value: Bytes::new(), expiry_ms };
    assert_eq!(with_ttls([-2, 5]), Some(Value::ExpiringHash(vec![b(Some(1_005))])));
    assert_eq!(with_ttls([-2, -1]), Some(Value::Hash(vec![("b".into(), Bytes::new())])));
    assert_eq!(with_ttls([-2, -2]), None);
}

#[test]
fn a_document_is_normalized_unless_it_is_gone_or_too_large() {
    let found = |reply| whole_value(&Probe::Document(None), reply, 3).unwrap();
    let normalized = found(Reply::Text("[ 1 ]".into()));
    assert!(matches!(normalized, Found::Value(Value::Json(text)) if text == "[1]"));
    assert!(matches!(found(Reply::Null), Found::Missing));
    assert!(matches!(found(Reply::Oversized), Found::Unsupported(_)));
}

#[test]
fn groups_are_bounded_and_a_large_value_is_alone() {
    let sizes = [1, MAX_GROUP_BYTES - 1, 0, 1, MAX_GROUP_BYTES + 1, 0, 1];
    let groups = into_groups(sizes.map(|size| (Bytes::new(), Probe::String(size))));
    assert_eq!(groups.iter().map(Vec::len).collect::<Vec<_>>(), [3, 1, 1, 2]);
}

#[test]
fn a_collection_is_alone_if_it_is_unmeasured_or_may_be_large_once_decompressed() {
    let n_groups = |empty: Value, memory| {
        into_groups((0..2).map(|_| (Bytes::new(), Probe::Collection(empty.clone(), memory)))).len()
    };
    let memory = MAX_GROUP_BYTES / MAX_COMPRESSION_RATIO;
    assert_eq!(n_groups(Value::Hash(Vec::new()), Some(memory)), 1);
    assert_eq!(n_groups(Value::Hash(Vec::new()), None), 2);
    assert_eq!(n_groups(Value::List(Vec::new()), Some(memory / 2)), 1);
    assert_eq!(n_groups(Value::List(Vec::new()), Some(memory)), 2);
    assert_eq!(n_groups(Value::Stream(Vec::new()), Some(memory)), 2);
}
