//! Settings that differ between databases, and how backups and restores carry them.

use testkit::Client;

use crate::local::Cluster;
use crate::settings::{back_up, connect, warnings};

const OPTIONS: &str = "--shards 2 --router-threads 2 --max-value-bytes 1MiB";

#[track_caller]
fn set(client: &mut Client, changes: &[&str]) {
    for change in changes {
        assert_eq!(client.call(&format!("CONFIG SET {change}")), "OK", "{change}");
    }
}

fn listing(cluster: &Cluster) -> String {
    connect(cluster.local.resp).call("CONFIG GET cluster-settings")
}

#[test]
fn the_json_commands_exist_only_in_their_databases_however_those_are_selected() {
    let cluster = Cluster::start(OPTIONS);
    let mut client = connect(cluster.local.resp);
    set(&mut client, &["json-documents@0 no"]);
    let script = "redis.call('SELECT',1);return(redis.call('JSON.GET','k'))";
    assert_eq!(client.call(&format!("EVAL {script} 0")), "nil", "the default is on");
    set(&mut client, &["json-documents no", "json-documents@1,2 yes"]);
    assert!(cluster.run("status").contains("json-documents: only in these databases: 1,2"));
    for (selected, other, is_on) in [(1, 0, true), (0, 1, false)] {
        let finds_json = |reply: String| !reply.contains("json-documents is off");
        client.call(&format!("SELECT {selected}"));
        assert_eq!(client.call("MODULE LIST").contains("ReJSON"), is_on);
        assert_eq!(client.call("CONFIG GET json-documents").contains("yes"), is_on);
        for command in ["JSON.GET", "JSON.GET k", "EVAL return(redis.call('JSON.GET','k')) 1 k"] {
            assert_eq!(finds_json(client.call(command)), is_on, "{command} in {selected}");
        }
        let script = format!("redis.call('SELECT',{other});return(redis.call('JSON.GET','k'))");
        assert_eq!(finds_json(client.call(&format!("EVAL {script} 0"))), !is_on);
        client.send_all(["MULTI", &format!("SELECT {other}"), "JSON.GET k", "EXEC"]);
        let [.., executed] = [(); 4].map(|()| client.reply());
        assert_eq!(executed == "[OK nil]", !is_on, "{executed}");
    }
    let both = client.call("CONFIG GET json-documents@2,3");
    assert_eq!(both, "[json-documents@2 yes json-documents@3 no]");
    set(&mut client, &["json-documents no"]);
    assert!(!listing(&cluster).contains('@'));
    cluster.stop();
}

#[test]
fn a_transaction_across_shards_publishes_the_events_of_each_database() {
    let cluster = Cluster::start(OPTIONS);
    let [mut client, mut subscriber] = [(); 2].map(|()| connect(cluster.local.resp));
    set(&mut client, &["notify-keyspace-events@1 K$", "notify-keyspace-events@2 Eg"]);
    subscriber.call("PSUBSCRIBE __key*");
    client.send_all(["MULTI", "SET a 1", "SELECT 1", "SET a 1", "MOVE a 2", "EXEC"]);
    client.expect(["OK", "QUEUED", "QUEUED", "QUEUED", "QUEUED", "[OK OK OK 1]"]);
    let mut events = [(); 2].map(|()| subscriber.reply());
    events.sort();
    let expected =
        ["[pmessage __key* __keyevent@2__:move_to a]", "[pmessage __key* __keyspace@1__:a set]"];
    assert_eq!(events, expected);
    assert_eq!(subscriber.call("PING"), "[pong ]");
    cluster.stop();
}

#[test]
fn a_restore_gives_each_database_the_settings_of_its_source() {
    let source = Cluster::start(OPTIONS);
    let changes =
        ["json-documents@1 no", "notify-keyspace-events@1 Ex", "slowlog-log-slower-than 77"];
    set(&mut connect(source.local.resp), &changes);
    source.send_commands("SET a 0\r\nSELECT 1\r\nSET a 1");
    let restore = back_up(&source);

    let whole = Cluster::start(OPTIONS);
    whole.run(&restore);
    assert_eq!(listing(&whole), listing(&source));

    let in_use = Cluster::start(OPTIONS);
    in_use.send_commands("SET own 1");
    let before = listing(&in_use);
    let refusal = warnings(&in_use, &format!("{restore} --db 1:0 --only a"));
    assert!(refusal.contains("run CONFIG SET notify-keyspace-events@0 'xE'"), "{refusal}");
    assert_eq!(listing(&in_use), before);
    in_use.run(&format!("{restore} --db 1:5 --db 0:6"));
    let expected = "[json-documents yes json-documents@5 no notify-keyspace-events  \
        notify-keyspace-events@5 xE slowlog-log-slower-than default ";
    assert!(listing(&in_use).starts_with(expected), "{}", listing(&in_use));
    [source, whole, in_use].into_iter().for_each(Cluster::stop);
}
