//! Tests each effect on a connection to an echo server.

use super::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

const TIMEOUT: Duration = Duration::from_secs(10);
/// Long enough for bytes to arrive if nothing holds them.
const QUIET_PERIOD: Duration = Duration::from_millis(150);

struct Case {
    rules: watch::Sender<Rules>,
    client: TcpStream,
    /// The number of connections that the server has seen close.
    ended: watch::Receiver<u32>,
}

/// Opens a proxied connection and echoes one byte through it.
async fn start() -> anyhow::Result<Case> {
    start_with(Duration::ZERO).await
}

async fn start_with(latency: Duration) -> anyhow::Result<Case> {
    let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = server.local_addr()?.to_string();
    let (ended_sender, ended) = watch::channel(0);
    tokio::task::spawn_local(async move {
        while let Ok((mut stream, _)) = server.accept().await {
            let mut byte = [0];
            while stream.read_exact(&mut byte).await.is_ok() {
                if stream.write_all(&byte).await.is_err() {
                    break;
                }
            }
            ended_sender.send_modify(|count| *count += 1);
        }
    });
    let rules = watch::Sender::new(Rules::default());
    let proxy = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let client = TcpStream::connect(proxy.local_addr()?).await?;
    let (stream, _) = proxy.accept().await?;
    let watched = rules.subscribe();
    tokio::task::spawn_local(async move {
        let totals = Totals::default();
        let endpoints = Some([Party::Router, Party::Coordinator]);
        let link = Link { endpoints, latency, meter: Meter::new(&totals) };
        connection::forward(stream, &address, &link, watched).await;
    });
    let mut case = Case { rules, client, ended };
    case.send(1).await?;
    assert_eq!(case.receive().await?, 1);
    Ok(case)
}

impl Case {
    fn set(&self, from: Party, to: Party, effect: Effect) {
        self.rules.send_replace(Rules(vec![Rule { from: Some(from), to: Some(to), effect }]));
    }

    fn heal(&self) {
        self.rules.send_replace(Rules::default());
    }

    async fn send(&mut self, byte: u8) -> anyhow::Result<()> {
        Ok(self.client.write_all(&[byte]).await?)
    }

    /// Returns the next byte, or 0 if the connection is closed.
    async fn receive(&mut self) -> anyhow::Result<u8> {
        let mut byte = [0];
        let read = timeout(TIMEOUT, self.client.read(&mut byte)).await?;
        Ok(if read.unwrap_or(0) == 0 { 0 } else { byte[0] })
    }

    async fn receives_nothing(&mut self) -> bool {
        let mut byte = [0];
        timeout(QUIET_PERIOD, self.client.read(&mut byte)).await.is_err()
    }
}

#[test]
fn bytes_and_eof_are_forwarded() -> anyhow::Result<()> {
    block_on(async {
        let mut case = start().await?;
        case.client.shutdown().await?;
        timeout(TIMEOUT, case.ended.wait_for(|count| *count == 1)).await??;
        assert_eq!(case.receive().await?, 0);
        Ok(())
    })
}

#[test]
fn latency_applies_in_both_directions_and_eof_does_not_overtake_data() -> anyhow::Result<()> {
    block_on(async {
        let latency = Duration::from_millis(10);
        let mut case = start_with(latency).await?;
        let started = Instant::now();
        case.send(2).await?;
        case.client.shutdown().await?;
        assert_eq!(case.receive().await?, 2);
        assert!(started.elapsed() >= 2 * latency);
        assert_eq!(case.receive().await?, 0);
        Ok(())
    })
}

#[test]
fn held_bytes_arrive_when_the_rule_is_lifted() -> anyhow::Result<()> {
    block_on(async {
        for back in [false, true] {
            let mut case = start().await?;
            match back {
                true => case.set(Party::Coordinator, Party::Router, Effect::Hold),
                false => case.set(Party::Router, Party::Coordinator, Effect::Hold),
            }
            case.send(2).await?;
            assert!(case.receives_nothing().await);
            case.heal();
            assert_eq!(case.receive().await?, 2);
        }
        Ok(())
    })
}

#[test]
fn delay_and_throttle_slow_bytes_down() -> anyhow::Result<()> {
    block_on(async {
        let mut case = start().await?;
        case.set(Party::Router, Party::Coordinator, Effect::Delay(2 * QUIET_PERIOD));
        case.send(1).await?;
        assert!(case.receives_nothing().await);
        assert_eq!(case.receive().await?, 1);
        case.set(Party::Router, Party::Coordinator, Effect::Throttle(3));
        case.send(2).await?;
        assert!(case.receives_nothing().await);
        assert_eq!(case.receive().await?, 2);
        Ok(())
    })
}

#[test]
fn a_reset_breaks_both_sides() -> anyhow::Result<()> {
    block_on(async {
        let mut case = start().await?;
        case.set(Party::Coordinator, Party::Router, Effect::Reset);
        assert_eq!(case.receive().await?, 0);
        timeout(TIMEOUT, case.ended.wait_for(|count| *count == 1)).await??;
        Ok(())
    })
}

#[test]
fn half_open_closes_only_one_side() -> anyhow::Result<()> {
    block_on(async {
        let mut case = start().await?;
        case.set(Party::Router, Party::Coordinator, Effect::HalfOpen);
        timeout(TIMEOUT, case.ended.wait_for(|count| *count == 1)).await??;
        case.send(2).await?;
        assert!(case.receives_nothing().await);
        case.heal();
        assert_eq!(case.receive().await?, 0);

        let mut case = start().await?;
        case.set(Party::Coordinator, Party::Router, Effect::HalfOpen);
        assert_eq!(case.receive().await?, 0);
        assert_eq!(*case.ended.borrow_and_update(), 0);
        case.heal();
        timeout(TIMEOUT, case.ended.wait_for(|count| *count == 1)).await??;
        Ok(())
    })
}
