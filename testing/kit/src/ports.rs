//! Shell. Reserves loopback ports for servers that cannot listen on port 0.
//!
//! A process reserves a TCP port by binding the UDP port with the same number. That excludes other
//! test processes, whichever user runs them, and the kernel releases it when the process exits.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use socket2::{Domain, Socket, Type};

/// Below the ephemeral ports, which an outgoing connection could take while a server is down, and
/// below those that `ringkv local` picks for its shards.
const PORTS: Range<u16> = 7_100..9_900;
/// Keeps a long run from using up the ports or its file descriptors.
const MAX_RESERVATIONS: usize = 256;

/// The reservations of this process, oldest first.
static RESERVATIONS: Mutex<VecDeque<(u16, UdpSocket)>> = Mutex::new(VecDeque::new());

/// Returns an unused TCP port on 127.0.0.1. No caller in any process gets the same port until this
/// process has exited or has reserved 256 more.
///
/// # Errors
/// Fails if no port is free.
pub fn free_port() -> io::Result<u16> {
    let mut reservations = RESERVATIONS.lock().unwrap_or_else(PoisonError::into_inner);
    let offset = match reservations.back() {
        Some((latest, _)) => usize::from(latest - PORTS.start) + 1,
        // Start away from the previous test process, whose children may still be exiting.
        None => std::process::id().wrapping_mul(61) as usize % PORTS.len(),
    };
    let mut candidates = PORTS.cycle().skip(offset).take(PORTS.len());
    let (port, reservation) = candidates
        .find_map(|port| Some((port, reserve(port).ok()?)))
        .ok_or_else(|| io::Error::other(format!("no free port in {PORTS:?}")))?;
    if reservations.len() == MAX_RESERVATIONS {
        reservations.pop_front();
    }
    reservations.push_back((port, reservation));
    Ok(port)
}

/// Returns the address of a [`free_port`].
///
/// # Errors
/// Fails if no port is free.
pub fn free_address() -> io::Result<SocketAddr> {
    Ok((Ipv4Addr::LOCALHOST, free_port()?).into())
}

fn reserve(port: u16) -> io::Result<UdpSocket> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let reservation = UdpSocket::bind(address)?;
    // The probe must not listen: a child that another thread is spawning would inherit it, and
    // occupy the port until its `exec`.
    let probe = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    probe.set_reuse_address(true)?;
    probe.bind(&address.into())?;
    Ok(reservation)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_reserved_port_can_be_listened_on_but_not_reserved_again() {
        let address = free_address().unwrap();
        assert_eq!(reserve(address.port()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        assert_ne!(free_address().unwrap(), address);
        TcpListener::bind(address).unwrap();
    }

    #[test]
    fn the_port_of_another_server_is_not_reserved() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        assert_eq!(reserve(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
