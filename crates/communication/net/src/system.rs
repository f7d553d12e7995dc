//! Shell. TCP listeners and connections on the operating system's network.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::time::Duration;

use rustix::io::Errno;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
pub use tokio::net::{TcpListener, TcpStream};
use tokio::net::{ToSocketAddrs, lookup_host};
use tokio::time::timeout;

use super::Sharing;

/// A bound listener that is not yet registered with a runtime. See [`TcpListener::from_std`].
pub type StdListener = std::net::TcpListener;

/// How many connections may wait to be accepted.
const BACKLOG: i32 = 1_024;
/// How long to wait for one address of a name before trying the next.
const MAX_ADDRESS_WAIT: Duration = Duration::from_millis(500);
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);
/// Interval between probes. The connection fails after several unanswered ones (nine on Linux).
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Enables keepalive to detect dead peers, and disables Nagle's algorithm.
fn set_options(socket: &SockRef<'_>) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_nodelay(true)
}

/// Connects to `host:port`, or to the first of several addresses that accepts.
///
/// # Errors
/// The name does not resolve, or no address accepts the connection.
pub async fn connect(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = lookup_host(address).await?.collect();
    let (last, others) = addresses.split_last().ok_or(io::ErrorKind::AddrNotAvailable)?;
    let stream = 'connected: {
        // An address that drops packets must not use up the caller's whole timeout.
        for address in others {
            if let Ok(Ok(stream)) = timeout(MAX_ADDRESS_WAIT, TcpStream::connect(address)).await {
                break 'connected stream;
            }
        }
        TcpStream::connect(last).await?
    };
    set_options(&SockRef::from(&stream))?;
    Ok(stream)
}

/// Opens a non-blocking listener with `SO_REUSEADDR`, so that a restart can rebind immediately.
///
/// `[::]` listens on all IPv6 and IPv4 addresses, or only on IPv4 if IPv6 is unavailable.
///
/// # Errors
/// The address cannot be bound.
pub fn listen(address: SocketAddr, sharing: Sharing) -> io::Result<StdListener> {
    bind(address, sharing)
        .or_else(|error| bind(without_ipv6(address, &error).ok_or(error)?, sharing))
}

/// Accepts a queued connection with a system call, or fails with `WouldBlock`.
pub(crate) fn try_accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (socket, address) = SockRef::from(listener).accept()?;
    socket.set_nonblocking(true)?;
    let address = address.as_socket().ok_or(io::ErrorKind::InvalidData)?;
    Ok((TcpStream::from_std(socket.into())?, address))
}

/// Replaces a connection with a duplicate that the current runtime polls.
pub(crate) fn reregister(stream: &mut TcpStream) -> io::Result<()> {
    let duplicate = stream.as_fd().try_clone_to_owned()?;
    *stream = TcpStream::from_std(duplicate.into())?;
    Ok(())
}

/// Returns `0.0.0.0` as the fallback for `[::]` if the error shows that IPv6 is unavailable.
fn without_ipv6(address: SocketAddr, error: &io::Error) -> Option<SocketAddr> {
    let is_absent =
        matches!(Errno::from_io_error(error), Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL));
    (is_absent && is_ipv6_wildcard(address)).then(|| (Ipv4Addr::UNSPECIFIED, address.port()).into())
}

fn is_ipv6_wildcard(address: SocketAddr) -> bool {
    address.is_ipv6() && address.ip().is_unspecified()
}

fn bind(address: SocketAddr, sharing: Sharing) -> io::Result<StdListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if is_ipv6_wildcard(address) {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(sharing == Sharing::Shared)?;
    socket.set_nonblocking(true)?;
    // Accepted connections inherit these options.
    set_options(&SockRef::from(&socket))?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv6Addr, TcpStream};

    use super::*;

    #[tokio::test]
    async fn both_ends_use_keepalive_and_nodelay() {
        let listening =
            listen(([127, 0, 0, 1], 0).into(), Sharing::Exclusive).expect("a free port");
        let address = listening.local_addr().expect("bound").to_string();
        let listener = TcpListener::from_std(listening).expect("a listener");
        let (connected, accepted) = tokio::join!(connect(&address), listener.accept());
        for stream in [connected.expect("connected"), accepted.expect("accepted").0] {
            let socket = SockRef::from(&stream);
            assert!(socket.keepalive().expect("an option"));
            assert!(socket.tcp_nodelay().expect("an option"));
            let after = rustix::net::sockopt::tcp_keepidle(&stream).expect("an option");
            assert_eq!(after, KEEPALIVE_TIME);
        }
    }

    #[test]
    fn a_reregistered_connection_outlives_its_first_runtime() {
        use tokio::io::AsyncReadExt as _;

        let runtime = || tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        let listener = StdListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let first = runtime();
        let mut stream = first.block_on(connect(listener.local_addr().unwrap())).unwrap();
        std::io::Write::write_all(&mut listener.accept().unwrap().0, b"x").unwrap();
        let second = runtime();
        second.block_on(async { reregister(&mut stream) }).unwrap();
        drop(first);
        assert_eq!(second.block_on(stream.read_u8()).unwrap(), b'x');
    }

    #[tokio::test]
    async fn an_address_that_drops_packets_is_skipped() {
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let [full, open] = [(); 2].map(|()| listen(any_port, Sharing::Exclusive).unwrap());
        let addresses = [&full, &open].map(|listener| listener.local_addr().unwrap());
        // Linux drops connection attempts while the accept queue is full.
        SockRef::from(&full).listen(0).unwrap();
        let _queued = TcpStream::connect(addresses[0]).unwrap();
        assert_eq!(connect(&addresses[..]).await.unwrap().peer_addr().unwrap(), addresses[1]);
    }

    #[test]
    fn the_wildcard_address_is_dual_stack() {
        let listener = listen((Ipv6Addr::UNSPECIFIED, 0).into(), Sharing::Shared).unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
        // The machine may lack IPv6.
        let has_ipv6 = std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
        assert_eq!(TcpStream::connect((Ipv6Addr::LOCALHOST, port)).is_ok(), has_ipv6);
    }

    #[test]
    fn only_the_wildcard_address_falls_back_and_only_without_ipv6() {
        let fallback = |address: &str, errno: Errno| {
            without_ipv6(address.parse().unwrap(), &errno.into()).map(|found| found.to_string())
        };
        assert_eq!(fallback("[::]:80", Errno::AFNOSUPPORT).as_deref(), Some("0.0.0.0:80"));
        assert_eq!(fallback("[::]:80", Errno::ADDRINUSE), None);
        assert_eq!(fallback("[::1]:80", Errno::ADDRNOTAVAIL), None);
        assert_eq!(fallback("10.0.0.1:80", Errno::ADDRNOTAVAIL), None);
    }
}
