use commands::Change;
use router_protocol::attempt::Mode;

use super::*;

impl Fixture {
    /// Like [`Self::batch`], with a client of its own for each request.
    fn batch_of_clients(&mut self, requests: impl IntoIterator<Item = Request>) -> Vec<String> {
        self.batch(requests.into_iter().zip(0..).map(|(old, client)| {
            let context = router_protocol::RequestContext { client, ..*old.context() };
            let mut request = Request::new(context, HASH, old.body().clone(), LIMITS);
            request.full_databases = old.full_databases;
            request
        }))
    }
}

#[test]
fn a_refusal_defers_the_later_requests_of_its_client() {
    let mut data = Fixture { max_growth: Growth::Incidental, ..Fixture::new() };
    let replies = data.batch(["SET copy 1", "DEL original"].map(plain));
    assert!(replies[0].starts_with("-ERR disk full") && replies[1] == "deferred", "{replies:?}");
}

#[test]
fn requests_see_earlier_writes_and_share_one_round() {
    let mut data = Fixture::new();
    let transfer = || exec(&[], &["DECR a", "INCR b"]);
    let replies = data.batch([plain("SET a 5"), transfer(), transfer(), plain("MGET a b c")]);
    assert_eq!(replies, ["+OK", ":4 :1", ":3 :2", "3 2 _"]);
    assert_eq!((data.rounds.len(), data.writes.len()), (1, 2));
}

#[test]
fn an_aborted_request_does_not_affect_the_others() {
    let mut data = Fixture::new();
    let aborted =
        exec(&[], &["INCR a", "INCR a", "SET b 1", "PUBLISH c m", "EVAL redis.call('FLUSHDB') 0"]);
    let replies =
        data.batch_of_clients([plain("INCR a"), aborted, plain("MOVE a x"), plain("MGET a b")]);
    assert!(replies[1].starts_with("-EXECABORT") && replies[2].starts_with("-ERR"), "{replies:?}");
    assert_eq!((replies[3].as_str(), data.messages.len()), ("1 _", 0));
}

#[test]
fn watch_sees_stored_versions_and_earlier_requests() {
    let increment = |version| exec(&[("a", version)], &["INCR a"]);
    assert_eq!(Fixture::new().batch([1, VERSION, VERSION].map(increment)), ["_", ":1", "_"]);
}

#[test]
fn watch_ignores_the_consumers_of_a_stream() {
    let mut data = Fixture::new();
    data.call("XADD s 1 a b");
    let requests = ["XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"].map(plain);
    let replies = data.batch(requests.into_iter().chain([exec(&[("s", VERSION)], &["PING"])]));
    assert_eq!(replies[2], "+PONG");
    assert!(matches!(data.writes[..], [(_, Write::Put { change: Change::Groups, .. }, _)]));
}

#[test]
fn overwriting_deleting_and_expiring_fetch_no_values() {
    let mut data = Fixture::new();
    data.call("MSET a 1 b 2 c 3");
    let lines = ["SET a 2 EX 9", "EXPIRE a 7", "DEL b", "EXPIRE c 5", "TTL a", "TTL c", "STRLEN c"];
    assert_eq!(data.one(exec(&[], &lines)), "+OK :1 :1 :1 :7 :5 :1");
    assert_eq!(data.rounds.len(), 1);
    assert!(data.rounds[0].keys.iter().all(|(_, extent)| *extent < Extent::Whole));
    assert!(data.writes.contains(&(key("c"), Write::SetExpiry(Some(6_000)), Growth::None)));
}

#[test]
fn commands_without_keys_run_in_a_transaction() {
    let mut data = Fixture::new();
    let lines = ["PING", "ECHO e", "TIME", "UNWATCH", "PUBLISH c m", "PUBSUB NUMPAT"];
    assert_eq!(data.one(exec(&[], &lines)), "+PONG e 1 1 +OK :2 :2");
    assert_eq!((data.rounds.len(), data.messages), (1, vec![command("PUBLISH c m")]));
}

#[test]
fn only_an_attempt_that_is_no_peek_pops() {
    let mut data = Fixture::new();
    data.batch(["RPUSH b x", "XADD s 3 a b"].map(plain));
    let attempt =
        |mode, line| Request::new(CONTEXT, HASH, Body::Attempt(mode, command(line)), LIMITS);
    let pops = [Mode::Peek, Mode::Retry, Mode::First].map(|mode| attempt(mode, "BRPOP a b 0"));
    assert_eq!(pops.each_ref().map(Request::is_read_only), [true, false, false]);
    assert_eq!(data.batch(pops), ["+READY", "b x", "+WAITING"]);
    assert_eq!(data.one(attempt(Mode::First, "XREAD BLOCK 0 STREAMS s t $ $")), "+WAITING 3-0 0-0");
}

#[test]
fn sort_fetches_the_keys_of_all_its_patterns_together() {
    let mut data = Fixture::new();
    data.batch(["RPUSH l a b", "MSET wa 2 wb 1", "HSET ha f x"].map(plain));
    assert_eq!(data.call("SORT l BY w* GET # GET h*->f"), "b _ a x");
    assert_eq!(data.rounds.len(), 2);
}

#[test]
fn a_full_database_refuses_only_the_requests_that_add_data_to_it() {
    let mut data = Fixture::new();
    data.call("MSET a 1 b 2");
    let with_full = |database, mut request: Request| {
        let error = "ERR database full".to_owned();
        let max_growth = Growth::Incidental;
        request.full_databases.push(crate::FullDatabase { database, max_growth, error });
        request
    };
    let replies = data.batch_of_clients([
        with_full(0, exec(&[], &["DEL a", "SET c 1"])),
        with_full(0, script("call('SET', 'd', 1)")),
        with_full(0, plain("DEL b")),
        with_full(1, plain("SET e 1")),
        plain("MGET a b c d e"),
    ]);
    assert!(replies[..2].iter().all(|it| it.starts_with("-ERR database full")), "{replies:?}");
    assert_eq!(replies[4], "1 _ _ _ 1");
}

#[test]
fn a_full_disk_refuses_only_the_requests_that_add_data() {
    let mut data = Fixture::new();
    data.call("MSET a 1 b 2");
    data.max_growth = Growth::Incidental;
    let replies = data.batch_of_clients([
        exec(&[], &["DEL a", "SET c 1"]),
        script("call('SET', 'd', 1)"),
        script("call('DEL', 'b') call('SET', 'e', 1)"),
        plain("MGET a b c d e"),
    ]);
    assert!(replies[..2].iter().all(|reply| reply.starts_with("-ERR disk full")), "{replies:?}");
    assert_eq!(replies[3], "1 _ _ _ 1");
    assert_eq!(data.writes.iter().map(|write| write.2).max(), Some(Growth::Incidental));
}

#[test]
fn a_damaged_key_cannot_be_read_but_can_be_deleted() {
    let mut data = Fixture { damaged: Some(key("a")), ..Fixture::new() };
    assert_eq!(
        data.batch_of_clients(["MGET a b", "DEL a b", "GET a"].map(plain)),
        [resp::refusal!("-ERR damaged"), ":1", "_"]
    );
}

#[test]
fn no_request_sees_a_version_that_has_yet_to_be_assigned() {
    let mut data = Fixture::new();
    assert_eq!(data.batch(["SET a 1", "RINGKV.GET a"].map(plain)), ["+OK", "deferred"]);
    assert_eq!(data.call("RINGKV.GET a"), "1 :7 :-1");
    assert!(data.call("RINGKV.PUT a 2").starts_with("too large"));
}

#[test]
fn only_a_write_upgrades_a_shared_lock() {
    let mut data = Fixture::new();
    assert_eq!(data.call("SADD shared mail"), ":1");
    assert_eq!(data.rounds[1].keys, [(key("shared"), Extent::Nothing)]);
    assert_eq!(data.one(exec(&[], &["SADD shared mail", "LPUSH queue job"])), ":0 :1");
    assert_eq!(data.rounds.len(), 1);
    // The script is repeated after the upgrade, and must still find its copy.
    let timed = "call('GET', 'shared2') call('TIME') return call('INCR', 'shared2')";
    assert_eq!(data.batch([plain("INCR shared2"), script(timed)]), [":1", ":2"]);
    assert_eq!(data.rounds.len(), 2);
}

#[test]
fn a_write_has_an_origin_only_if_nobody_else_has_changed_its_key() {
    let no_loop = |client, line| {
        let context = RequestContext { client, is_no_loop: true, ..CONTEXT };
        Request::new(context, HASH, Body::Command(command(line)), LIMITS)
    };
    let mut data = Fixture::new();
    let first = no_loop(1, "MSET a 1 b 1 c 1 d 1");
    data.batch([
        plain("SET a 0"),
        first,
        no_loop(2, "INCR b"),
        plain("DEL c"),
        no_loop(1, "INCR d"),
    ]);
    assert_eq!(data.origins, Origins(vec![(key("d").point(), 1)]));
}
