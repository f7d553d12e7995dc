//! Shell. Tests that replies wait until routers have acknowledged their messages and invalidations.

use ::transactions::{
    Extent, Lock, LockMode, LockOptions, Priority, Request as Step, TransactionId,
};
use resp::redis::{Topic, TopicKind};
use router_protocol::feed::{self, Event, Request};

use super::*;

const WRITE_AND_PUBLISH: &str =
    "EVAL redis.call('SET',KEYS[1],'new')return(redis.call('PUBLISH','news','a')) 1 key";
const SILENCE_MS: u64 = 50;

impl Harness {
    async fn router(&self) -> Client {
        let mut router = self.connect().await;
        router.check(&[(&self.hello, WELCOME)]).await;
        router
    }

    /// Opens a feed that sends these requests before it starts.
    async fn feed(&self, requests: &[Request]) -> Client {
        let mut feed = self.router().await;
        feed.write(feed::open(1).raw()).await;
        for request in requests.iter().chain([&Request::Start(None)]) {
            feed.write(&request.encode()).await;
        }
        feed.expect_replies(&["~STARTED"]).await;
        feed
    }

    async fn subscribed_feed(&self) -> Client {
        self.feed(&[Request::Acknowledge(0), subscription()]).await
    }
}

fn subscription() -> Request {
    Request::Count(Topic::shared(TopicKind::Channel, "news".into()), 1)
}

impl Client {
    /// Expects an event with this name and then a checkpoint, and returns the answer to that.
    async fn expect_delivery(&mut self, name: &str) -> bytes::Bytes {
        self.expect_replies(&[format!("~{name}")]).await;
        loop {
            if let Some(frame) = self.decoder.decode(&mut self.input).expect("an event") {
                let Some(Event::Checkpoint(number)) = Event::parse(&frame) else {
                    panic!("{frame:?} is no checkpoint");
                };
                return Request::Acknowledge(number).encode();
            }
            assert_ne!(self.stream.read_buf(&mut self.input).await.expect("read"), 0);
        }
    }
}

#[test]
fn a_reply_waits_for_the_acknowledgement_of_its_message() {
    with_server(config(), async |server| {
        let mut feed = server.subscribed_feed().await;
        let mut publisher = server.connect().await;
        for line in ["PUBLISH news a", WRITE_AND_PUBLISH] {
            publisher.send(&["PUBLISH other a", "SET other 1", line, "PING"]).await;
            publisher.expect_replies(&[":0", "+OK"]).await;
            let acknowledgement = feed.expect_delivery("MESSAGE").await;
            publisher.expect_silence(SILENCE_MS).await;
            feed.write(&acknowledgement).await;
            publisher.expect_replies(&[":1", "+PONG"]).await;
        }
    });
}

#[test]
fn neither_a_read_nor_a_lock_gets_ahead_of_the_message_about_its_key() {
    with_server(config(), async |server| {
        let mut feed = server.subscribed_feed().await;
        let (mut writer, mut reader) = (server.connect().await, server.connect().await);
        let mut router = server.router().await;
        writer.send(&[WRITE_AND_PUBLISH]).await;
        let acknowledgement = feed.expect_delivery("MESSAGE").await;
        reader.check(&[("GET other", "$nil")]).await;
        reader.send(&["GET key"]).await;
        reader.expect_silence(SILENCE_MS).await;
        let lock = Step::Lock(Lock {
            ticket: None,
            priority: Priority { started_micros: 0, nonce: 0 },
            mode: LockMode::Exclusive,
            keys: vec![(RecordKey::new(b"key"), Extent::Nothing)],
            watched: Vec::new(),
            pages: Vec::new(),
            queries: Vec::new(),
            max_bytes: 0,
            options: LockOptions::default(),
        });
        router.write(&lock.encode(TransactionId(1), ring::ClusterVersion::NEWEST)).await;
        router.expect_silence(SILENCE_MS).await;
        feed.write(&acknowledgement).await;
        reader.expect_replies(&["$new"]).await;
        assert!(matches!(router.receive().await, Some(Value::Bulk(_))));
    });
}

#[test]
fn an_invalidation_precedes_the_reply_of_its_writer() {
    with_server(config(), async |server| {
        let requests = [Request::Acknowledge(0), Request::Track(vec!["cached".into()])];
        let (mut feed, mut writer) = (server.feed(&requests).await, server.connect().await);
        writer.check(&[("SET other 1", "+OK")]).await;
        writer.send(&["SET cached 1"]).await;
        let acknowledgement = feed.expect_delivery("WRITTEN").await;
        writer.expect_silence(SILENCE_MS).await;
        feed.write(&acknowledgement).await;
        writer.expect_replies(&["+OK"]).await;
    });
}

#[test]
fn a_router_of_the_previous_release_gets_no_checkpoint_and_delays_nobody() {
    with_server(config(), async |server| {
        let (mut feed, mut publisher) =
            (server.feed(&[subscription()]).await, server.connect().await);
        publisher.check(&[("PUBLISH news a", ":1"), ("PUBLISH news b", ":1")]).await;
        feed.expect_replies(&["~MESSAGE", "~MESSAGE"]).await;
    });
}

#[test]
fn a_router_that_does_not_acknowledge_loses_its_feed() {
    with_server(config(), async |server| {
        let (mut feed, mut publisher) = (server.subscribed_feed().await, server.connect().await);
        publisher.check(&[("PUBLISH news a", ":1"), ("PUBLISH news b", ":0")]).await;
        feed.expect_replies(&["~MESSAGE", "~CHECKPOINT", "closed"]).await;
    });
}

#[test]
fn a_shard_that_shuts_down_still_waits_for_acknowledgements() {
    with_server(config(), async |server| {
        let (mut feed, mut publisher) = (server.subscribed_feed().await, server.connect().await);
        publisher.send(&["PUBLISH news a"]).await;
        let acknowledgement = feed.expect_delivery("MESSAGE").await;
        server.start_shutdown().await;
        publisher.expect_silence(SILENCE_MS).await;
        feed.write(&acknowledgement).await;
        publisher.expect_replies(&[":1"]).await;
        feed.expect_replies(&["closed"]).await;
    });
}

#[test]
fn a_range_is_handed_off_only_after_its_messages() {
    with_server(config(), async |server| {
        let (mut feed, mut writer) = (server.subscribed_feed().await, server.connect().await);
        writer.send(&[WRITE_AND_PUBLISH]).await;
        let acknowledgement = feed.expect_delivery("MESSAGE").await;
        let mut freezing = std::pin::pin!(server.publish(frozen("key")));
        let early = tokio::time::timeout(Duration::from_millis(SILENCE_MS), &mut freezing).await;
        assert!(early.is_err());
        feed.write(&acknowledgement).await;
        freezing.await;
    });
}
