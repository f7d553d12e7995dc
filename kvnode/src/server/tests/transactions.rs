//! Shell. Tests the wake-ups and the lazy commits of transactions across shards.

use ::transactions::{
    Extent, Lock, LockMode, LockOptions, Outcome, Priority, Request, Response, TransactionId, Write,
};
use commands::Growth;
use ring::Point;
use store::{Durability, StoreConfig};

use super::*;

async fn connect_router(server: &Harness) -> Client {
    let mut router = server.connect().await;
    router.check(&[(&server.hello, super::WELCOME)]).await;
    router
}

async fn step(router: &mut Client, request: Request) -> Response {
    router.write(&request.encode(TransactionId(1))).await;
    Response::decode(router.receive().await.unwrap().as_bytes().unwrap()).unwrap()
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
    Request::Finish { outcome: Outcome::Committed, slots: vec![key.point().slot().start()] }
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

#[test]
fn a_lone_finish_replies_after_an_fsync_in_any_durability_mode() {
    for durability in [Durability::Always, Durability::EverySec] {
        with_server(Config { store: StoreConfig::small(durability), ..config() }, async |server| {
            server.publish(serving()).await;
            let mut router = connect_router(server).await;
            let key = RecordKey::new(b"a");
            while !prepare_removal(&mut router, &key).await {}
            server.engine.faults().holds_syncs = true;
            router.write(&finish(&key).encode(TransactionId(1))).await;
            router.expect_silence(50).await;
            server.engine.resume();
            assert_eq!(router.receive().await.unwrap().as_bytes(), Some(&Response::Done.encode()));
        });
    }
}
