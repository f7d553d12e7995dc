use crate::proxy::Cut;
use crate::world::{World, key_in, part};

#[test]
fn commands_reach_the_owner_of_their_key() {
    let world = World::start(3);
    let mut client = world.client();
    for (index, shard) in world.shards.iter().enumerate() {
        let key = key_in(part(index, 3));
        let commands = [format!("SET {key} {index}"), format!("GET {key}")];
        client.send_all(&commands);
        client.expect(["OK", &index.to_string()]);
        assert_eq!(shard.executed(), commands);
    }
    assert_eq!(client.call("GET nothing"), "nil");
}

#[test]
fn replies_keep_pipeline_order() {
    let world = World::start(3);
    let mut client = world.client();
    let set = (0..3_000).map(|n| format!("SET key{n} value{n}"));
    let get = (0..3_000).map(|n| format!("GET key{n}"));
    client.send_all(set.chain(["PING".to_owned()]).chain(get));
    client.expect(["OK"; 3_000]);
    client.expect(["PONG"]);
    client.expect((0..3_000).map(|n| format!("value{n}")));
}

#[test]
fn multi_key_commands_are_split_and_merged_in_order() {
    let world = World::start_with(3, |config| config.options.split_multi_key = true);
    let mut client = world.client();
    let all = |prefix: &str| (0..40).map(|n| format!("{prefix}{n}")).collect::<Vec<_>>().join(" ");
    let pairs: Vec<String> = (0..40).map(|n| format!("key{n} value{n}")).collect();
    assert_eq!(client.call(&format!("MSET {}", pairs.join(" "))), "OK");
    assert!(world.shards.iter().all(|shard| shard.executed().len() == 1));
    let keys = all("key");
    for (command, reply) in [
        (format!("MGET none {keys} none"), format!("[nil {} nil]", all("value"))),
        (format!("EXISTS {keys} none key0"), "41".to_owned()),
        (format!("TOUCH {keys}"), "40".to_owned()),
        ("DEL key0 key1 key1 none".to_owned(), "2".to_owned()),
        (format!("UNLINK {keys}"), "38".to_owned()),
        ("MSET a 1 a 2 b 3 a 4".to_owned(), "OK".to_owned()),
        ("MGET a b".to_owned(), "[4 3]".to_owned()),
    ] {
        assert_eq!(client.call(&command), reply, "{command}");
    }
}

#[test]
fn a_partial_failure_reports_how_much_was_applied() {
    let world = World::start_without_receipts(2, |config| config.options.split_multi_key = true);
    let (near, far) = (key_in(part(0, 2)), key_in(part(1, 2)));
    world.shards[1].cut_at("MSET", Cut::Unexecuted);
    let mut client = world.client();
    assert_eq!(
        client.call(&format!("MSET {near} 1 {far} 2")),
        "-ERR outcome unknown: connection to kv-1 was lost after sending; the command may or may \
         not have been applied (MSET was applied to 1 of its 2 keys; the error concerns the rest)"
    );
    assert_eq!(client.call(&format!("MGET {near} {far}")), "[1 nil]");
}
