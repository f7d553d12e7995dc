//! Shell. A proxy that delays each request to object storage, and counts the downloaded bytes.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

/// Far more than the head of a request, which therefore arrives in one read.
const BUFFER_BYTES: usize = 256 << 10;

/// A proxy that runs until the process exits. It suits only requests without a body.
pub(super) struct SlowLink {
    pub(super) address: SocketAddr,
    downloaded_bytes: Arc<AtomicU64>,
}

impl SlowLink {
    pub(super) fn start(server: SocketAddr, delay: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let link = Self { address: listener.local_addr()?, downloaded_bytes: Arc::default() };
        let counter = Arc::clone(&link.downloaded_bytes);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let counter = Arc::clone(&counter);
                thread::spawn(move || relay(&client, server, delay, &counter));
            }
        });
        Ok(link)
    }

    /// Returns the bytes that the server has sent since the previous call.
    pub(super) fn take_downloaded_bytes(&self) -> u64 {
        self.downloaded_bytes.swap(0, Ordering::Relaxed)
    }
}

fn relay(
    client: &TcpStream,
    server: SocketAddr,
    delay: Duration,
    counter: &AtomicU64,
) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    thread::scope(|scope| {
        scope.spawn(|| copy(client, &server, |_| thread::sleep(delay)));
        copy(&server, client, |bytes| {
            counter.fetch_add(bytes as u64, Ordering::Relaxed);
        })
    })
}

/// Calls `before_write` with the length of each chunk.
fn copy(mut from: &TcpStream, mut to: &TcpStream, before_write: impl Fn(usize)) -> io::Result<()> {
    to.set_nodelay(true)?;
    let mut buffer = vec![0; BUFFER_BYTES];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        before_write(length);
        to.write_all(&buffer[..length])?;
    }
    to.shutdown(Shutdown::Write)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_responses_are_counted() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let link = SlowLink::start(server.local_addr().unwrap(), Duration::ZERO).unwrap();
        let mut client = TcpStream::connect(link.address).unwrap();
        client.write_all(b"GET").unwrap();
        let mut accepted = server.accept().unwrap().0;
        accepted.read_exact(&mut [0; 3]).unwrap();
        accepted.write_all(b"hello").unwrap();
        drop(accepted);
        assert_eq!(io::read_to_string(client).unwrap(), "hello");
        assert_eq!([link.take_downloaded_bytes(), link.take_downloaded_bytes()], [5, 0]);
    }
}
