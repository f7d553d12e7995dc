//! The forwarding of requests for contended keys, under concurrent clients.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use ring::ClusterVersion;
use router::{Config, Router};
use router_protocol::Hello;
use store::RecordKey;
use testkit::{Client, TIMEOUT, until};
use transactions::{
    Candidate, Extent, Lock, LockMode, LockOptions, Priority, TransactionId, WorkerId,
};

use crate::world::{World, key_in, part};

const CLIENTS_PER_ROUTER: usize = 8;

fn start<const N: usize>(threads: usize) -> (World, [Router; N]) {
    let world = World::start(3);
    world.bypass_proxies();
    let drain_timeout = Duration::from_secs(8);
    let config = Config { threads, drain_timeout, joins_relay: true, ..world.config.clone() };
    (world, [(); N].map(|()| Router::start(config.clone()).expect("the router starts")))
}

fn connect(router: &Router) -> Client {
    Client::connect(router.resp_address.port())
}

fn key(shard: usize) -> String {
    key_in(part(shard, 3))
}

fn statistic(router: &Router, name: &str) -> u64 {
    let info = connect(router).call("INFO stats clients");
    let count = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    count.expect("the field").trim().parse().expect("a number")
}

fn forwards(router: &Router) -> u64 {
    statistic(router, "ringkv_transaction_forwards")
}

/// Each client repeats `increment` during `meanwhile`, or until it returns `None`. Checks that the
/// counter's values are distinct and have no gap, and that they rise for each client.
fn count_during(
    clients: Vec<Client>,
    increment: impl Fn(&mut Client) -> Option<Vec<String>> + Sync,
    meanwhile: impl FnOnce(),
) {
    let is_over = AtomicBool::new(false);
    let deadline = Instant::now() + TIMEOUT;
    let count = |mut client| {
        let mut values: Vec<u64> = Vec::new();
        while !is_over.load(Relaxed) && Instant::now() < deadline {
            let Some(replies) = increment(&mut client) else { break };
            values.extend(replies.iter().map(|reply| reply.parse::<u64>().expect(reply)));
        }
        assert!(values.is_sorted());
        values
    };
    let mut values: Vec<u64> = thread::scope(|scope| {
        let threads = Vec::from_iter(clients.into_iter().map(|it| scope.spawn(|| count(it))));
        meanwhile();
        is_over.store(true, Relaxed);
        threads.into_iter().flat_map(|thread| thread.join().expect("no panic")).collect()
    });
    values.sort_unstable();
    assert!(values.iter().copied().eq(1..=values.len() as u64));
}

fn clients(routers: &[Router]) -> Vec<Client> {
    routers.iter().cycle().take(routers.len() * CLIENTS_PER_ROUTER).map(connect).collect()
}

fn until_forwarded(routers: &[Router]) {
    let total = || routers.iter().map(forwards).sum::<u64>();
    let before = total();
    until("more requests are forwarded", || total() > before + 200);
}

/// Increments two undeclared keys, with a script that is long enough to travel as a digest. It
/// differs between routers, so the nominee lacks it at first.
fn script(client: &Client) -> Option<String> {
    let padding = client.stream().peer_addr().ok()?.to_string().repeat(50);
    let text = "redis.call('INCR',ARGV[2]);return(redis.call('INCR',ARGV[1]))";
    Some(format!("EVAL {text}--{padding} 0 {} {}", key(0), key(1)))
}

fn mixed_pipeline(client: &mut Client) -> Option<Vec<String>> {
    let plain = format!("INCR {}", key(0));
    let other = format!("SET {} x", key(2));
    client.send_all(["SELECT 3", "MULTI", &other, &plain, "EXEC", &script(client)?, &plain]);
    client.expect(["OK", "OK", "QUEUED", "QUEUED"]);
    let exec = client.reply().replace("[OK ", "").replace(']', "");
    Some(vec![exec, client.reply(), client.reply()])
}

#[test]
fn the_threads_of_a_router_share_one_scheduler_for_a_contended_key() {
    let (_world, routers) = start::<1>(8);
    count_during(clients(&routers), mixed_pipeline, || until_forwarded(&routers));
}

#[test]
fn contended_requests_that_select_a_database_increment_the_same_key() {
    let (_world, routers) = start::<2>(1);
    let [counter, other] = [key(0), key(1)];
    let increment = format!("INCR {counter}");
    let write = format!("SET {other} x");
    let script =
        "redis.call('SELECT',3)redis.call('DEL',KEYS[2])return(redis.call('INCR',KEYS[1]))";
    let script = format!("EVAL {script} 2 {counter} {other}");
    let pipeline = |client: &mut Client| {
        client.send_all([&script]);
        let mut values = vec![client.reply()];
        // The first transaction uses one database, and the second uses two.
        for queued in [["SELECT 3", &write], [&write, "SELECT 3"]] {
            client.send_all([&["MULTI"], &queued[..], &[&increment, "SELECT 0", "EXEC"]].concat());
            client.expect(["OK", "QUEUED", "QUEUED", "QUEUED", "QUEUED"]);
            values.push(client.reply().replace("[OK OK ", "").replace(" OK]", ""));
        }
        Some(values)
    };
    count_during(clients(&routers), pipeline, || until_forwarded(&routers));
}

#[test]
fn routers_share_one_scheduler_also_while_the_key_moves() {
    let (world, routers) = start::<3>(1);
    count_during(clients(&routers), mixed_pipeline, || {
        until_forwarded(&routers);
        world.hand_off(0, 2, part(0, 3), 2);
        until_forwarded(&routers);
    });
}

#[test]
fn a_nominee_shuts_down_without_failing_a_request() {
    let (_world, routers) = start::<3>(1);
    let mut routers = Vec::from(routers);
    let increment = |client: &mut Client| {
        let reply = client.try_request(&Vec::from_iter(script(client)?.split(' '))).ok()?;
        Some(vec![testkit::show(&reply)])
    };
    count_during(clients(&routers), increment, || {
        until_forwarded(&routers);
        routers.sort_by_cached_key(forwards);
        routers.remove(0).stop().expect("a clean stop");
        until_forwarded(&routers);
    });
}

/// A worker of another router, which keeps a key of the first shard locked until it is dropped.
struct Rival {
    connection: Client,
    n_locks: u64,
}

impl Rival {
    fn connect(world: &World) -> Self {
        let shard = &world.shards[0].shard;
        let cluster = world.memberships.borrow().document.cluster.clone();
        let incarnation = shard.id.incarnation.to_string();
        let hello = Hello {
            max_value_bytes: usize::MAX,
            max_reply_bytes: None,
            numbers_replies: true,
            term: 0,
            audited_keys: None,
            cluster: cluster.as_bytes(),
            incarnation: incarnation.as_bytes(),
            token: None,
        };
        let mut connection = Client::connect(shard.addresses.resp.port());
        connection.send_raw(hello.command().raw());
        connection.value();
        Self { connection, n_locks: 0 }
    }

    /// Each lock is older than the previous one. It thus conflicts with it, and replaces it.
    fn lock(&mut self, is_willing: bool) {
        self.n_locks += 1;
        let candidate = Candidate { worker: WorkerId(1), since_micros: None, is_willing };
        let lock = Lock {
            ticket: None,
            priority: Priority { started_micros: 1, nonce: u64::MAX - self.n_locks },
            mode: LockMode::Exclusive,
            keys: vec![(RecordKey::new(key(0).as_bytes()), Extent::Nothing)],
            watched: Vec::new(),
            pages: Vec::new(),
            queries: Vec::new(),
            max_bytes: 0,
            options: LockOptions { candidate: Some(candidate), ..LockOptions::default() },
        };
        self.connection.send_raw(&lock.encode(TransactionId(self.n_locks), ClusterVersion::NEWEST));
        self.connection.value();
    }
}

#[test]
fn a_request_that_waits_for_a_locked_key_hears_of_its_nominee() {
    let world = World::start(3);
    let retries = || statistic(&world.router, "ringkv_transaction_retries");
    let mut rival = Rival::connect(&world);
    rival.lock(false);
    let mut client = world.client();
    client.send_all([format!("MSET {} a {} b", key(0), key(1))]);
    until("the first attempt has timed out", || {
        rival.lock(false);
        retries() > 0
    });
    // This router cannot reach the nominee, so the request comes back for another attempt.
    until("the request has stopped waiting", || {
        rival.lock(true);
        retries() > 1
    });
    drop(rival);
    client.expect(["OK"]);
}

#[test]
fn idle_consumers_do_not_cause_their_producer_to_be_forwarded() {
    let (_world, routers) = start::<3>(4);
    let queue = key(1);
    let pop = format!("BRPOP {} {queue} {} 0", key(0), key(2));
    let mut consumers = clients(&routers).into_iter().chain(clients(&routers)).collect::<Vec<_>>();
    consumers.iter_mut().for_each(|consumer| consumer.send_all([pop.as_str()]));
    let mut producer = connect(&routers[0]);
    for n_blocked in (1..=consumers.len() as u64).rev() {
        let blocked = routers.iter().map(|router| statistic(router, "blocked_clients"));
        until("the queue is empty", || {
            blocked.clone().sum::<u64>() == n_blocked
                && producer.call(&format!("LLEN {queue}")) == "0"
        });
        assert_eq!(producer.call(&format!("LPUSH {queue} job")), "1");
    }
    consumers.iter_mut().for_each(|it| assert_eq!(it.reply(), format!("[{queue} job]")));
    assert_eq!(routers.iter().map(forwards).sum::<u64>(), 0);
}
