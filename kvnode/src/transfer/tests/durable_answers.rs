//! What a node says of its decisions is on disk when it says it.

use std::fs;

use shard_api::{Change, Request};
use store::Durability;

use crate::tests::cluster::Cluster;

/// How often a state is asked for while terms are being recorded.
const ROUNDS: u64 = 50;

#[test]
fn a_state_shows_no_decision_that_is_not_durable() {
    let cluster = Cluster::of(&["a"], Durability::Always);
    let incarnation = cluster.server("a").incarnation;
    // Read without the format of the journal.
    let term_on_disk = || {
        let journal = fs::read(cluster.dir("a").join("store/engine/0.jnl")).unwrap();
        let text = String::from_utf8_lossy(&journal).into_owned();
        let (_, newest) = text.rsplit_once("{\"cluster\":").unwrap();
        let (_, rest) = newest.split_once("\"term\":").unwrap();
        rest.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse::<u64>().unwrap()
    };
    for round in 1..=ROUNDS {
        let asked = cluster.ask("a", async |client, at| {
            let change = async |term| {
                client.change(at, &Request { term, incarnation, change: Change::Term }).await
            };
            let state = async { Ok((client.state(at).await?.term, term_on_disk())) };
            // While the first is made durable, the second and the question come in together.
            // The lower term is refused where it comes later.
            tokio::join!(change(round * 10), change(round * 10 + 1), state).2
        });
        let (said, on_disk) = asked.unwrap();
        assert!(said <= on_disk, "round {round}: said {said}, and {on_disk} is on disk");
    }
}
