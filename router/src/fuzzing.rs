//! Pure. Fuzz targets for input from clients and shards. Each panics if an invariant is violated.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri};
use router_protocol::RangeRefusal;
use serde::Deserialize;
use shard_api::{RingMembership, ShardView};

use crate::http::conditions::Conditions;
use crate::http::kv::{key, ttl_ms};
use crate::routing::table::{Owner, Table};

/// Parses an HTTP request given as a path line, header lines, an empty line, and a body.
pub fn http(request: &[u8]) {
    let request = String::from_utf8_lossy(request);
    let mut lines = request.lines().take_while(|line| !line.is_empty());
    let Ok(uri) = Uri::try_from(lines.next().unwrap_or_default()) else { return };
    let header = |line: &str| {
        let (name, value) = line.split_once(':')?;
        Some((name.parse::<HeaderName>().ok()?, value.parse::<HeaderValue>().ok()?))
    };
    let headers: HeaderMap = lines.filter_map(header).collect();
    if let Ok(decoded) = key(&uri) {
        let mut encoded = String::from("/kv/");
        for byte in &decoded {
            let _ = write!(encoded, "%{byte:02x}");
        }
        let again = encoded.parse().ok().and_then(|uri| key(&uri).ok());
        // Percent-encoding can make the path too long for a URI.
        assert!(again.is_none_or(|again| again == decoded));
    }
    let _ = Conditions::of(&headers);
    if let Ok(Some(ms)) = ttl_ms(&headers) {
        assert!(ms >= 1_000);
    }
    #[cfg(feature = "kubernetes")]
    {
        use crate::kubernetes::{ObservedState, advice};
        let body = request.split_once("\n\n").map_or("", |(_, body)| body);
        let cluster = crd::api::ClusterName { namespace: "default".into(), name: "demo".into() };
        let text = advice(&cluster, &ObservedState::default(), uri.path(), body.as_bytes());
        assert!(text.contains("demo") || !text.contains("kubectl"));
    }
}

/// The inputs of a routing table.
#[derive(Deserialize)]
struct TableInputs {
    membership: RingMembership,
    views: Vec<ShardView>,
}

/// Checks that a membership and shard views, given as JSON, yield a valid, deterministic table.
pub fn table(json: &[u8]) {
    let Ok(TableInputs { membership, views }) = serde_json::from_slice(json) else { return };
    let views: BTreeMap<String, ShardView> =
        views.into_iter().map(|view| (view.shard.name.clone(), view)).collect();
    let table = Table::build(&membership, &views);
    assert_eq!(table, Table::build(&membership, &views));
    for (range, owner) in table.owners.iter() {
        let (Owner::Claimed { shard, .. } | Owner::Expected(shard)) = owner;
        assert!(table.shard(*shard).is_some(), "{range:?} has an unknown owner");
    }
}

/// Parses a shard's error reply as a refusal, and checks that its range is valid.
pub fn refusal(reply: &[u8]) {
    let range = RangeRefusal::parse(reply).map(|refusal| refusal.range());
    assert!(range.is_none_or(|range| range.start() <= range.last()));
}
