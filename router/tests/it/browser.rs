use std::time::Duration;

use serde_json::{Value as Json, json};
use shard_api::{NoPassword, UsersFile};
use tempfile::TempDir;
use testkit::{Client, until};

use crate::world::{World, key_in, part};

#[track_caller]
fn get(world: &World, path: &str) -> Json {
    let response = world.get(path);
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    response.json()
}

/// Follows the cursor to the end, and returns the array `field` of each page.
fn pages(world: &World, path: &str, field: &str) -> Vec<Vec<Json>> {
    let mut pages = Vec::new();
    let mut cursor = json!("");
    while !cursor.is_null() {
        let page = get(world, &format!("{path}&cursor={}", cursor.as_str().expect("a string")));
        pages.push(page[field].as_array().expect("an array").clone());
        cursor = page["cursor"].clone();
    }
    pages
}

fn texts(pages: &[Vec<Json>], pointer: &str) -> Vec<String> {
    let text = |item: &Json| item.pointer(pointer).and_then(Json::as_str).map(str::to_owned);
    pages.iter().flatten().map(|item| text(item).expect("text")).collect()
}

fn search(world: &World, query: &str) -> Vec<String> {
    let mut names = texts(&pages(world, &format!("/keys?{query}"), "keys"), "/name/text");
    names.sort();
    names
}

/// Replaces `#` with each number below `count`. The results are in ascending order.
fn numbered(template: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| template.replace('#', &format!("{number:03}"))).collect()
}

fn fill(client: &mut Client, template: &str, count: usize) {
    client.send_all(numbered(template, count));
    for _ in 0..count {
        let reply = client.reply();
        assert!(!reply.starts_with('-'), "{reply}");
    }
}

#[test]
fn keys_are_found_by_pattern_and_summed_by_prefix() {
    let world = World::start(2);
    let mut client = world.client();
    fill(&mut client, "SET user:name:# x", 150);
    fill(&mut client, "SET user:{a}:# x", 120);
    fill(&mut client, "RPUSH [q]:# x", 3);
    let first = get(&world, "/keys");
    assert!(first["cursor"].is_string() && first["progress"].as_f64() < Some(1.0));
    assert_eq!(search(&world, "pattern=*name*"), numbered("user:name:#", 150));
    assert_eq!(search(&world, "pattern=user:%7Ba%7D*"), numbered("user:{a}:#", 120));
    assert_eq!(search(&world, "prefix=%5Bq%5D"), numbered("[q]:#", 3));
    assert_eq!(search(&world, "type=list"), numbered("[q]:#", 3));
    assert_eq!(search(&world, "pattern=%5Bq%5D:001"), ["[q]:001"]);
    for query in ["pattern=missing", "pattern=user:name:001&type=set", "database=1"] {
        assert!(search(&world, query).is_empty(), "{query}");
    }

    let size: u64 = client.call("MEMORY USAGE user:name:000").parse().expect("a size");
    let top = get(&world, "/keys/prefixes");
    assert_eq!(top["complete"], true);
    assert_eq!(top["prefixes"][0]["keys"], 270);
    let users = get(&world, "/keys/prefixes?prefix=user:");
    assert_eq!(users["prefixes"][0]["prefix"]["id"], "user:name:");
    assert_eq!(users["prefixes"][0]["bytes"], 150 * size);
    assert_eq!(users["prefixes"][1]["keys"], 120);
    assert_eq!(get(&world, "/keys/prefixes?prefix=%5B&delimiter=/")["other"]["keys"], 3);
}

#[test]
fn every_type_of_collection_is_read_in_pages() {
    let world = World::start(1);
    let mut client = world.client();
    // A scan returns all of this hash at once, but not all of the set.
    for (kind, command, count, pointer) in [
        ("list", "RPUSH list #", 150, "/value/text"),
        ("set", "SADD set #", 300, "/value/text"),
        ("zset", "ZADD zset 1#.5 #", 150, "/value/text"),
        ("hash", "HSET hash # v", 150, "/field/text"),
        ("stream", "XADD stream 18446744073709551615-1# f #", 150, "/fields/0/value/text"),
    ] {
        fill(&mut client, command, count);
        let path = format!("/keys/value?key={kind}");
        let pages = pages(&world, &path, "items");
        assert_eq!(pages.iter().map(Vec::len).max(), Some(100), "{kind}");
        let mut elements = texts(&pages, pointer);
        if matches!(kind, "set" | "hash") {
            elements.sort();
        }
        assert_eq!(elements, numbered("#", count), "{kind}");
        let end = get(&world, &format!("{path}&cursor={0}-{0}", u64::MAX));
        let shown = json!([end["type"], end["length"], end["items"], end["cursor"]]);
        assert_eq!(shown, json!([kind, count, [], null]));
    }
    assert_eq!(get(&world, "/keys/value?key=zset&cursor=7")["items"][0]["score"], "1007.5");
    assert_eq!(client.call("HEXPIRE hash 9000 FIELDS 1 042"), "[1]");
    let mut fields = pages(&world, "/keys/value?key=hash", "items").concat();
    fields.retain(|item| item["ttl_ms"].is_u64());
    assert_eq!(texts(&[fields], "/field/text"), ["042"]);
}

#[test]
fn the_console_offers_every_type() {
    let page = include_str!("../../console/index.html");
    for name in resp::redis::DataType::ALL.map(resp::redis::DataType::name) {
        assert!(page.contains(&format!("<option>{name}</option>")), "{name}");
    }
}

#[test]
fn a_document_is_found_by_type_and_read_as_text() {
    let world = World::start(2);
    let mut client = world.client();
    let text = r#"{"b":"<i>","a":[1,2]}"#;
    let payload = rdb::payload::encode(&rdb::Value::Json(text.into())).expect("a payload");
    assert_eq!(client.call_with(&[&b"RESTORE"[..], b"doc", b"0", &payload]), "OK");
    assert_eq!(client.call("SET other x"), "OK");
    for name in ["ReJSON-RL", "rejson-rl"] {
        assert_eq!(search(&world, &format!("type={name}")), ["doc"]);
    }
    for (cursor, rest) in [(0, text), (11, &text[11..]), (u64::MAX, "")] {
        let page = get(&world, &format!("/keys/value?key=doc&cursor={cursor}"));
        let shown = json!([page["type"], page["length"], page["items"][0]["value"]["text"]]);
        assert_eq!(shown, json!(["ReJSON-RL", text.len(), rest]));
    }
    assert_eq!(world.get("/keys/download?key=doc").body, text);
}

#[test]
fn a_search_finds_literal_text_in_every_type_of_collection() {
    let world = World::start(1);
    let mut client = world.client();
    for (kind, command, pointer) in [
        ("list", "RPUSH list @", "/value/text"),
        ("set", "SADD set @", "/value/text"),
        ("zset", "ZADD zset 1 @", "/value/text"),
        ("hash", "HSET hash @ a*b", "/field/text"),
        ("stream", "XADD stream * f @", "/fields/0/value/text"),
    ] {
        // More others than one request examines, and more matches than fit on a page.
        fill(&mut client, &command.replace('@', "ab#"), 1_100);
        fill(&mut client, &command.replace('@', "a*b#"), 150);
        let pages = pages(&world, &format!("/keys/value?key={kind}&containing=*b"), "items");
        assert!(pages.iter().all(|page| page.len() <= 100), "{kind}");
        let mut elements = texts(&pages, pointer);
        elements.sort();
        assert_eq!(elements, numbered("a*b#", 150), "{kind}");
    }
    assert_eq!(get(&world, "/keys/value?key=list&containing=b007")["items"][0]["index"], 7);
    assert_eq!(world.get("/keys/value?key=list&containing=%FF").status, 400);
}

#[test]
fn a_stream_shows_its_consumer_groups() {
    let world = World::start(1);
    let mut client = world.client();
    fill(&mut client, "XADD jobs 1-1# f v", 3);
    assert_eq!(get(&world, "/keys/value?key=jobs")["groups"]["count"], 0);
    fill(&mut client, "XGROUP CREATE jobs mailers 0", 1);
    fill(&mut client, "XREADGROUP GROUP mailers ann COUNT 1 STREAMS jobs >", 1);
    let page = get(&world, "/keys/value?key=jobs");
    let group = &page["groups"]["items"][0];
    assert_eq!(group["name"]["text"], "mailers");
    assert_eq!(json!([group["consumers"], group["pending"], group["lag"]]), json!([1, 1, 2]));
    assert_eq!(group["last_delivered_id"], "1-1000");
}

#[test]
fn binary_and_long_strings_arrive_intact_and_do_not_count_as_accessed() {
    let world = World::start(1);
    let mut client = world.client();
    let set: [&[u8]; 5] = [b"SET", b"\xff\0 +&%", b"\xfe\0", b"EX", b"9000"];
    assert_eq!(client.call_with(&set), "OK");
    let ids = texts(&pages(&world, "/keys?", "keys"), "/name/id");
    let key = get(&world, &format!("/keys/value?key={}", ids[0]));
    assert_eq!(key["items"][0]["value"]["base64"], "/gA=");
    assert_eq!(key["shard"], "kv-0");
    assert!(key["ttl_ms"].is_u64() && key["bytes"].is_u64(), "{key}");

    let long = "€".repeat(100_000);
    assert_eq!(client.call(&format!("SET long {long}")), "OK");
    let mut frequency = || client.call("OBJECT FREQ long").parse::<u8>().expect("a number");
    let before = frequency();
    assert_eq!(search(&world, "pattern=l*"), ["long"]);
    let parts = texts(&pages(&world, "/keys/value?key=long", "items"), "/value/text");
    assert!(parts.len() == 2 && parts.concat() == long);
    assert!(frequency() <= before);
}

#[test]
fn a_download_is_the_whole_value_and_never_a_page_to_render() {
    let world = World::start(1);
    let mut client = world.client();
    let value = "<script>".repeat(40_000);
    for command in ["SET string", "HSET hash f", "RPUSH list first"] {
        fill(&mut client, &format!("{command} {value}"), 1);
    }
    for query in ["key=string", "key=hash&field=f", "key=list&index=1"] {
        let response = world.get(&format!("/keys/download?{query}"));
        assert!(response.status == 200 && response.body == value, "{query}");
        for (name, expected) in [
            ("content-type", "application/octet-stream"),
            ("content-disposition", "attachment; filename=\"value.bin\""),
            ("x-content-type-options", "nosniff"),
            ("cache-control", "no-store"),
        ] {
            assert_eq!(response.header(name), Some(expected), "{query}");
        }
    }
    for (query, expected) in [
        ("key=missing", 404),
        ("key=list&source=0.100.other", 404),
        ("key=list&source=18446744073709551615.100.other", 404),
        ("key=list&source=0.101.other", 400),
        ("key=list&source=0.0.other", 400),
        ("key=hash&field=", 404),
        ("key=list&index=2", 404),
        ("key=list", 400),
        ("key=list&index=x", 400),
        ("key=list&index=0&field=f", 400),
    ] {
        assert_eq!(world.get(&format!("/keys/download?{query}")).status, expected, "{query}");
    }
}

#[test]
fn a_page_shrinks_if_its_elements_are_far_larger_than_estimated() {
    let world = World::start_with(1, |config| config.clients_bytes_max = 2 << 20);
    let mut client = world.client();
    // The large elements lie between those from which the size is estimated.
    fill(&mut client, "RPUSH list x", 10);
    fill(&mut client, &format!("RPUSH list {}", "x".repeat(64 << 10)), 40);
    fill(&mut client, &format!("RPUSH list{}", " x".repeat(1_000)), 1);
    assert_eq!(get(&world, "/keys/value?key=list")["cursor"], "10");
}

#[test]
fn a_hung_shard_ends_a_scan_but_not_the_lookup_of_another_shards_key() {
    let world = World::start_with(2, |config| config.retry_timeout = Duration::from_secs(1));
    let key = key_in(part(1, 2));
    until("the key is set", || world.client().call(&format!("SET {key} x")) == "OK");
    world.shards[0].hold(true);
    assert_eq!(world.get("/keys").status, 503);
    until("the key is found", || {
        world.get(&format!("/keys?pattern={key}")).json()["keys"][0]["shard"] == "kv-1"
    });
    world.shards[0].hold(false);
}

#[test]
fn requests_need_the_right_to_read_their_database_and_are_refused_during_a_restore() {
    let dir = TempDir::new().expect("a directory");
    let path = dir.path().join("users");
    std::fs::write(&path, "shop read:1 secret\n").expect("written");
    let users = UsersFile::open(path, NoPassword::Refused).expect("valid users");
    let world = World::start_with(1, |config| config.users = Some(users));
    let login = [("Authorization", "Basic c2hvcDpzZWNyZXQ=")];
    let status = |path: &str| world.http("GET", path, &login, b"").status;
    until("the user can log in", || status("/keys?database=1") == 200);
    for (path, allowed) in [
        ("/keys?", 200),
        ("/keys/prefixes?", 200),
        ("/keys/value?key=a", 404),
        ("/keys/download?key=a", 404),
    ] {
        assert_eq!(world.get(path).status, 401, "{path}");
        for (query, expected) in [
            ("database=1", allowed),
            ("", 403),
            ("database=2", 403),
            ("database=16", 400),
            ("database=1&database=2", 400),
            ("database=1&cursor=x", 400),
        ] {
            assert_eq!(status(&format!("{path}&{query}")), expected, "{path}&{query}");
        }
    }
    world.memberships.send_modify(|known| {
        known.generation += 1;
        known.document.epoch += 1;
        known.document.restoring = true;
    });
    until("the restore hides the keys", || status("/keys?database=1") == 503);
}
