//! Shell. Which ports are free.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use anyhow::bail;
use shell::rng::{OsRng, Rng};

use crate::bars::Console;
use crate::failure::Failure;

/// Ports of servers are drawn from here: above the well-known ones, and below those that
/// operating systems give to outgoing connections, which could take one while its server restarts.
const RANGE: std::ops::Range<u16> = 10_000..32_000;
const MAX_DRAWS: usize = 1_000;
/// How often to look again whether a port has become free.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// A shorter wait is not worth a word.
const TOLD_AFTER: Duration = Duration::from_secs(1);

/// Whether nobody listens there.
pub(super) fn is_free(address: SocketAddr) -> io::Result<bool> {
    match TcpListener::bind(address) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Ok(false),
        Err(error) => Err(error),
    }
}

/// A port that users were promised.
#[derive(Clone, Copy, Debug)]
pub(super) struct PublicPort {
    pub(super) address: SocketAddr,
    /// The option that changes it.
    pub(super) option: &'static str,
    /// Who else likes to have this port.
    pub(super) usual_owner: &'static str,
}

impl PublicPort {
    /// Makes sure that it is free, waiting for so long at most (for the last process of an earlier
    /// run to end).
    pub(super) fn demand(self, wait: Duration, console: &Console) -> Result<(), Failure> {
        let Self { address, option, usual_owner } = self;
        let (port, began, mut told) = (address.port(), Instant::now(), false);
        let refused = |error| {
            let text = format!("cannot listen on {address}: {error}; see --bind and {option}");
            Failure::unavailable(text)
        };
        while !is_free(address).map_err(refused)? {
            if began.elapsed() >= wait {
                return Err(Failure::unavailable(format!(
                    "port {port} is taken: {usual_owner} may be using it \
                     (`ss -ltnp 'sport = :{port}'` or `lsof -i :{port}` tells); \
                     stop that, or take another port with {option}"
                )));
            }
            if !told && began.elapsed() > TOLD_AFTER {
                told = true;
                console.say(&format!("port {port} is taken; waiting for an earlier run"));
            }
            std::thread::sleep(LOOK_EVERY);
        }
        Ok(())
    }
}

/// Waits until nobody listens on any of these loopback ports, for so long at most.
pub(super) fn settle(ports: &[u16], wait: Duration) {
    let began = Instant::now();
    while ports.iter().any(|port| *port != 0 && !is_free_here(*port)) && began.elapsed() < wait {
        std::thread::sleep(LOOK_EVERY);
    }
}

/// The ports as they are where all of them are free and not `taken` by plan, else other ones.
pub(super) fn choose<const N: usize>(stored: [u16; N], taken: &[u16]) -> anyhow::Result<[u16; N]> {
    let is_free = |port: u16| port != 0 && !taken.contains(&port) && is_free_here(port);
    if stored.into_iter().all(is_free) { Ok(stored) } else { draw(is_free) }
}

/// So many different ports of the loopback address on which nobody listens.
pub(crate) fn free_ports<const N: usize>() -> anyhow::Result<[u16; N]> {
    draw(is_free_here)
}

fn is_free_here(port: u16) -> bool {
    is_free(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port)).unwrap_or(false)
}

fn draw<const N: usize>(is_free: impl Fn(u16) -> bool) -> anyhow::Result<[u16; N]> {
    let mut chosen = Vec::with_capacity(N);
    for _ in 0..MAX_DRAWS {
        let random = OsRng.next_u64() % u64::from(RANGE.end - RANGE.start);
        let port = RANGE.start + random as u16;
        if !chosen.contains(&port) && is_free(port) {
            chosen.push(port);
        }
        if let Ok(ports) = chosen[..].try_into() {
            return Ok(ports);
        }
    }
    bail!("no {N} free ports between {} and {} on the loopback address", RANGE.start, RANGE.end)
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
}
