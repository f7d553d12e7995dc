//! Clients that stall in the handshake, or read slowly.

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{LocalCluster, Options};
use e2e::resp::frame;
use e2e::{scenario, wait};
use shell::open_files::{Purpose, cap_to_quota};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use super::{Secured, TIMEOUT, metric};

/// The start of a record with a ClientHello of 512 bytes.
const PARTIAL_HELLO: &[u8] = b"\x16\x03\x01\x02\x00\x01";
/// More than the kernel buffers for a socket, so that the router's last write finds it full.
const VALUE_BYTES: u32 = 6 << 20;
const READ_BYTES: usize = 64 << 10;

#[test]
fn stalled_handshakes_are_closed_and_others_are_served_meanwhile() -> Result<()> {
    scenario(async {
        let secured = Secured::start(Options::shards(1).apart()).await?;
        let cluster = &secured.cluster;
        let mut earlier = cluster.client().await?;
        // The router inherits this process's limit on open files.
        let limit = cap_to_quota(net::MAX_HANDSHAKES, Purpose::Handshakes);
        let mut stalled = Vec::new();
        for index in 0..limit + 20 {
            let address = if index < 10 { &cluster.http } else { &cluster.resp };
            let mut socket = TcpStream::connect(address).await?;
            // The others never send a byte.
            if index % 2 == 0 {
                socket.write_all(PARTIAL_HELLO).await?;
            }
            stalled.push(socket);
        }

        earlier.require("INCR count", "1").await?;
        cluster.client().await?.require("INCR count", "2").await?;
        cluster.status().await?;
        // This shares the cluster, and the time that the stalled handshakes have left.
        check_slow_readers(cluster).await?;

        for socket in &mut stalled {
            let read = timeout(TIMEOUT, socket.read(&mut [0])).await.context("still open")?;
            let read = read.map_err(|error| error.kind());
            ensure!(matches!(read, Ok(0) | Err(ErrorKind::ConnectionReset)), "{read:?}");
        }
        wait::until("the failures are counted", TIMEOUT, async || {
            let failures = metric(cluster, "handshake_failures_total", "").await?;
            ensure!(failures == stalled.len() as f64, "{failures} of {}", stalled.len());
            Ok(())
        })
        .await
    })
}

async fn check_slow_readers(cluster: &LocalCluster) -> Result<()> {
    let value: Vec<u8> = (0..VALUE_BYTES / 4).flat_map(u32::to_be_bytes).collect();
    let reply = cluster.client().await?.call(&[b"SET", b"large", &value]).await?;
    ensure!(reply.text() == "OK", "{reply:?}");
    // Both connections stay open, because closing one would flush it.
    let (resp, http) = (frame(&[b"GET", b"large"]), b"GET /kv/large HTTP/1.1\r\nhost: kv\r\n\r\n");
    let bulk = [&value[..], b"\r\n"].concat();
    tokio::try_join!(
        read_slowly(cluster, &cluster.resp, &resp, &bulk),
        read_slowly(cluster, &cluster.http, http, &value),
    )
    .map(drop)
}

/// Sends `request`, and reads until the reply ends with `end`.
async fn read_slowly(
    cluster: &LocalCluster,
    address: &str,
    request: &[u8],
    end: &[u8],
) -> Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(READ_BYTES as u32)?;
    let tls = cluster.tls.as_ref().context("TLS is off")?;
    let mut stream = tls.handshake(socket.connect(address.parse()?).await?).await?;
    stream.write_all(request).await?;
    stream.flush().await?;
    let (mut reply, mut buffer) = (Vec::new(), vec![0; READ_BYTES]);
    while !reply.ends_with(end) {
        sleep(Duration::from_millis(2)).await;
        let read = timeout(TIMEOUT, stream.read(&mut buffer)).await;
        let length = read.with_context(|| format!("stuck after {} bytes", reply.len()))??;
        ensure!(length > 0, "closed after {} bytes", reply.len());
        reply.extend_from_slice(&buffer[..length]);
    }
    Ok(())
}
