//! Checks that a shard reports only decisions that are already durable.

use std::fs;

use shard_api::{Change, Request};
use store::Durability;

use crate::tests::cluster::Cluster;

const ROUNDS: u64 = 50;

#[test]
fn state_reports_only_durable_decisions() {
    let cluster = Cluster::of(&["a"], Durability::Always);
    let incarnation = cluster.shard("a").incarnation;
    // Search the raw bytes, to stay independent of the WAL format.
    let term_on_disk = || {
        let wal = fs::read(cluster.dir("a").join("store/engine/0.jnl")).unwrap();
        let text = String::from_utf8_lossy(&wal).into_owned();
        let (_, newest) = text.rsplit_once("{\"cluster\":").unwrap();
        let (_, rest) = newest.split_once("\"term\":").unwrap();
        rest.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse::<u64>().unwrap()
    };
    for round in 1..=ROUNDS {
        let terms = cluster.request("a", async |client, at| {
            let change = async |term| {
                client.change(at, &Request { term, incarnation, change: Change::Term }).await
            };
            let state = async { Ok((client.state(at).await?.term, term_on_disk())) };
            // The second change and the state request arrive together while the first is being
            // persisted. The lower term is rejected if it arrives later.
            tokio::join!(change(round * 10), change(round * 10 + 1), state).2
        });
        let (reported, on_disk) = terms.unwrap();
        assert!(
            reported <= on_disk,
            "round {round}: reported {reported}, but {on_disk} is on disk"
        );
    }
}
