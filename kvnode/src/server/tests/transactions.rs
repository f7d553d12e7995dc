//! Shell. Tests the wake-ups and the lazy commits of transactions across shards.

use ::transactions::{
    Extent, Lock, LockMode, LockOptions, Origins, Outcome, Priority, Request, Response,
    TransactionId, Write,
};
use commands::Growth;
use receipts::{Acknowledgement, SessionId};
use ring::Point;
use store::{Durability, StoreConfig};

use super::*;

async fn connect_router(server: &Harness) -> Client {
    let mut router = server.connect().await;
    router.check(&[(&server.hello, super::WELCOME)]).await;
    router
}

async fn step(router: &mut Client, request: Request) -> Response {
    router.write(&request.encode(TransactionId(1), ring::ClusterVersion::NEWEST)).await;
    loop {
        if let Value::Bulk(response) = router.receive().await.unwrap() {
            return Response::decode(&response.unwrap()).unwrap();
        }
    }
}

/// Prepares the removal of a key. Returns false if the ticket has expired in between.
async fn prepare_removal(router: &mut Client, key: &RecordKey) -> bool {
    let lock = Lock {
        ticket: None,
        priority: Priority { started_micros: 0, nonce: 0 },
        mode: LockMode::Exclusive,
        keys: vec![(key.clone(), Extent::Nothing)],
        watched: Vec::new(),
        pages: Vec::new(),
        queries: Vec::new(),
        max_bytes: 0,
        options: LockOptions::default(),
    };
    let Response::Granted(grant) = step(router, Request::Lock(lock)).await else {
        panic!("no lock")
    };
    let writes = vec![(key.clone(), Write::Remove)];
    let request =
        Request::Prepare { ticket: grant.ticket, home: Point::MIN, writes, growth: Growth::None };
    step(router, request).await == Response::Done
}

fn finish(key: &RecordKey) -> Request {
    let slots = vec![key.point().slot().start()];
    Request::Finish { outcome: Outcome::Committed, slots, origins: Origins::default() }
}

#[test]
fn finishing_wakes_routers_and_direct_clients() {
    with_server(config(), async |server| {
        server.publish(serving()).await;
        let mut owner = connect_router(server).await;
        let mut router = connect_router(server).await;
        let mut client = server.connect().await;
        client.check(&[("SET a v", "+OK")]).await;
        let key = RecordKey::new(b"a");
        while !prepare_removal(&mut owner, &key).await {}
        router.check(&[("GET a", "-LOCKED")]).await;
        client.send(&["GET a"]).await;
        server.wait_for_held(1).await;
        assert_eq!(step(&mut owner, finish(&key)).await, Response::Done);
        router.expect_replies(&["~UNLOCKED"]).await;
        client.expect_replies(&["$nil"]).await;
    });
}

/// Returns a router with a session, and the number of its FINISH, whose fsync hangs.
async fn router_awaiting_fsync(server: &Harness) -> (Client, i64) {
    let mut router = connect_router(server).await;
    let opening =
        Acknowledgement { session: SessionId(1), number: 1, unanswered: 1, awaits_commit: true };
    router.write(opening.command().raw()).await;
    router.expect_replies(&["+OK"]).await;
    let (key, mut number) = (RecordKey::new(b"a"), 4);
    let lock_and_prepare = 2;
    while !prepare_removal(&mut router, &key).await {
        number += lock_and_prepare;
    }
    server.engine.faults().holds_syncs = true;
    let finish = finish(&key).encode(TransactionId(1), ring::ClusterVersion::NEWEST);
    router.write(&[&finish[..], Command::new(&["PING"]).raw()].concat()).await;
    router.expect_numbered(number + 1, "+PONG").await;
    (router, number)
}

fn everysec() -> Config {
    Config { store: StoreConfig::small(Durability::EverySec), ..config() }
}

#[test]
fn replies_pass_a_step_that_waits_for_an_fsync_but_the_last_message_does_not() {
    with_server(everysec(), async |server| {
        let (mut router, number) = router_awaiting_fsync(server).await;
        router.stream.shutdown().await.unwrap();
        server.connect().await.check(&[("PING", "+PONG")]).await;
        server.engine.resume();
        router.expect_numbered(number, "~$").await;
        router.expect_replies(&["~BYE", "closed"]).await;
    });
}

#[test]
fn a_connection_falls_silent_while_an_fsync_hangs() {
    with_server(everysec(), async |server| {
        let (mut router, _) = router_awaiting_fsync(server).await;
        skip_time(Duration::from_secs(1)).await;
        router.send(&["PING"]).await;
        router.expect_replies(&["~ANSWERS"]).await;
        router.expect_silence(50).await;
        server.engine.resume();
        router.expect_replies(&["~$", "+PONG"]).await;
    });
}

#[test]
fn a_lone_finish_replies_after_an_fsync_in_any_durability_mode() {
    for durability in [Durability::Always, Durability::EverySec] {
        with_server(Config { store: StoreConfig::small(durability), ..config() }, async |server| {
            server.publish(serving()).await;
            let mut router = connect_router(server).await;
            let key = RecordKey::new(b"a");
            while !prepare_removal(&mut router, &key).await {}
            server.engine.faults().holds_syncs = true;
            router
                .write(&finish(&key).encode(TransactionId(1), ring::ClusterVersion::NEWEST))
                .await;
            router.expect_silence(50).await;
            server.engine.resume();
            assert_eq!(router.receive().await.unwrap().as_bytes(), Some(&Response::Done.encode()));
        });
    }
}
