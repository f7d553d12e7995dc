use std::net::TcpListener;

use resp::Value;
use ring::RangeSet;
use shell::exit;
use store::Durability;

use super::Listeners;
use crate::tests::client::Client;
use crate::tests::cluster::Cluster;
use crate::unreplicated::run;

fn send(client: &mut Client, line: &str) -> Value {
    let words: Vec<&str> = line.split(' ').collect();
    client.execute_on("a", &words).unwrap().expect("the shard is running")
}

fn version_of_k(client: &mut Client) -> i64 {
    send(client, "RINGKV.GET k").as_slice().unwrap()[1].as_integer().unwrap()
}

#[test]
fn a_shard_keeps_its_data_across_a_restart() {
    let mut cluster = Cluster::of(&["a"], Durability::Always);
    let mut client = cluster.client();
    client.set("k", "v");
    assert_eq!(send(&mut client, "INCR n"), Value::Integer(1));
    assert_eq!(send(&mut client, "SET gone v PX 1"), Value::Simple("OK".into()));
    let (shard, version) = (cluster.shard("a"), version_of_k(&mut client));
    cluster.stop("a");
    cluster.start("a");
    cluster.wait_for("a", |state| state.admitted);
    assert_eq!(cluster.shard("a"), shard);
    let mut client = cluster.client();
    assert_eq!(client.get("k").as_deref(), Some("v"));
    assert_eq!(send(&mut client, "INCR n"), Value::Integer(2));
    assert_eq!(client.get("gone"), None);
    client.set("k", "w");
    assert!(version_of_k(&mut client) > version);
}

#[test]
fn expired_records_are_deleted_from_disk() {
    let cluster = Cluster::of(&["a"], Durability::Always);
    let mut client = cluster.client();
    for n in 0..50 {
        send(&mut client, &format!("SET k{n} v PX 1"));
    }
    client.set("stays", "v");
    testkit::until("one record is left", || cluster.count("a", &RangeSet::full()).records <= 1);
}

#[test]
fn startup_errors_name_the_cause_and_the_remedy() {
    let mut cluster = Cluster::new(Durability::Always);
    cluster.start("a");
    cluster.stop("a");
    let mut config = cluster.config("a");
    config.name = "b".to_owned();
    let error = run(&config).unwrap_err();
    assert_eq!(error.exit_code(), exit::STORAGE);
    assert!(error.to_string().contains("belongs to shard a, not to b"), "{error}");

    let taken = TcpListener::bind(config.addresses.resp).unwrap();
    config.addresses.resp = taken.local_addr().unwrap();
    let error = Listeners::open(&config).unwrap_err();
    assert_eq!(error.exit_code(), exit::UNAVAILABLE);
    let (text, address) = (error.to_string(), config.addresses.resp.to_string());
    assert!(text.contains(&address) && text.contains("--resp"), "{text}");
}
