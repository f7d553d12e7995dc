//! Shell. Checks the public ports of a local cluster and allocates the internal ones.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::bail;
use shell::rng::{OsRng, Rng};

use crate::failure::Failure;
use crate::output::terminal::Terminal;

/// The range of internal ports. It lies above the well-known ports and below the ephemeral ones. In
/// the ephemeral range, an outgoing connection could take a host's port while the host restarts.
const RANGE: std::ops::Range<u16> = 10_000..32_000;
const MAX_ATTEMPTS: usize = 1_000;
/// Each reservation takes a file descriptor, so a large cluster keeps only its latest ones.
const MAX_RESERVATIONS: usize = 256;
/// Interval between checks of a port that is in use.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Shorter waits are not reported.
const REPORT_AFTER: Duration = Duration::from_secs(1);

/// The ports that this process has reserved, oldest first.
static RESERVATIONS: Mutex<VecDeque<(u16, UdpSocket)>> = Mutex::new(VecDeque::new());

/// Whether `address` can be bound.
pub(super) fn is_free(address: SocketAddr) -> io::Result<bool> {
    match TcpListener::bind(address) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Ok(false),
        Err(error) => Err(error),
    }
}

/// A client-facing port, which cannot be replaced with a free one automatically.
#[derive(Clone, Copy, Debug)]
pub(super) struct PublicPort {
    pub(super) address: SocketAddr,
    /// The command line option that sets the port.
    pub(super) option: &'static str,
    /// The program that most likely holds the port if it is in use.
    pub(super) usual_owner: &'static str,
}

impl PublicPort {
    /// Fails unless the port becomes free within `wait`, which gives a previous run time to exit.
    pub(super) fn wait_until_free(
        self,
        wait: Duration,
        terminal: &Terminal,
    ) -> Result<(), Failure> {
        let Self { address, option, usual_owner } = self;
        let (port, started, mut reported) = (address.port(), Instant::now(), false);
        let refused = |error| {
            let text = format!("cannot listen on {address}: {error}; see --bind and {option}");
            Failure::unavailable(text)
        };
        while !is_free(address).map_err(refused)? {
            if started.elapsed() >= wait {
                return Err(Failure::unavailable(format!(
                    "port {port} is in use, possibly by {usual_owner} \
                     (check with `ss -ltnp 'sport = :{port}'` or `lsof -i :{port}`); \
                     stop that process, or choose another port with {option}"
                )));
            }
            if !reported && started.elapsed() > REPORT_AFTER {
                reported = true;
                terminal.eprintln(&format!(
                    "port {port} is in use; waiting for the previous run to exit"
                ));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

/// Waits up to `wait` for all of these loopback ports to become free.
pub(super) fn wait_until_all_free(ports: &[u16], wait: Duration) {
    let started = Instant::now();
    while ports.iter().any(|port| *port != 0 && !is_free_on_loopback(*port))
        && started.elapsed() < wait
    {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Reserves the stored ports if all are free and none is in `taken`, and otherwise new ones.
pub(super) fn choose<const N: usize>(stored: [u16; N], taken: &[u16]) -> anyhow::Result<[u16; N]> {
    let is_free = |port: u16| port != 0 && !taken.contains(&port) && reserve(port);
    if stored.into_iter().all(is_free) { Ok(stored) } else { pick_random(is_free) }
}

/// Reserves `N` distinct free ports on the loopback address.
pub(crate) fn free_ports<const N: usize>() -> anyhow::Result<[u16; N]> {
    pick_random(reserve)
}

/// Whether `port` is free and now reserved for this process and its children.
///
/// A child binds its TCP port only some time after the choice, and again after each restart.
/// Holding the UDP port of the same number keeps other clusters from choosing it meanwhile.
fn reserve(port: u16) -> bool {
    let mut reservations = RESERVATIONS.lock().unwrap_or_else(PoisonError::into_inner);
    if !reservations.iter().any(|(reserved, _)| *reserved == port) {
        let Ok(socket) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)) else { return false };
        if reservations.len() == MAX_RESERVATIONS {
            reservations.pop_front();
        }
        reservations.push_back((port, socket));
    }
    is_free_on_loopback(port)
}

fn is_free_on_loopback(port: u16) -> bool {
    is_free(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port)).unwrap_or(false)
}

fn pick_random<const N: usize>(is_free: impl Fn(u16) -> bool) -> anyhow::Result<[u16; N]> {
    let mut chosen = Vec::with_capacity(N);
    for _ in 0..MAX_ATTEMPTS {
        let random = OsRng.next_u64() % u64::from(RANGE.end - RANGE.start);
        let port = RANGE.start + random as u16;
        if !chosen.contains(&port) && is_free(port) {
            chosen.push(port);
        }
        if let Ok(ports) = chosen[..].try_into() {
            return Ok(ports);
        }
    }
    bail!("cannot find {N} free loopback ports between {} and {}", RANGE.start, RANGE.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_that_are_taken_are_replaced() {
        let first = choose([0; 3], &[]).expect("free ports");
        for port in first {
            assert!(RANGE.contains(&port));
        }
        let holder = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let taken = [first[0], first[1], holder.local_addr().expect("bound").port()];
        let other = choose(taken, &first).expect("free ports");
        assert!(other.iter().all(|port| !taken.contains(port)), "{other:?}");
        let planned = choose(first, &[first[1]]).expect("free ports");
        assert!(!planned.contains(&first[1]), "{planned:?}");
    }

    #[test]
    fn two_clusters_do_not_choose_a_port_on_which_nobody_listens_yet() {
        let [ours] = choose([0], &[]).expect("a free port");
        let refused = UdpSocket::bind((Ipv4Addr::LOCALHOST, ours)).expect_err("reserved");
        assert_eq!(refused.kind(), io::ErrorKind::AddrInUse);
        assert_eq!(choose([ours], &[]).expect("a free port"), [ours]);

        let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let theirs = reservation.local_addr().expect("bound").port();
        assert_ne!(choose([theirs], &[]).expect("a free port"), [theirs]);
    }
}
