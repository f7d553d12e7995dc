//! Shell. A cluster of three etcds, and a client that sends Put over gRPC.

pub(crate) mod frames;

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use super::programs::Server;
use crate::processes::{Process, free_ports, wait_until};
use frames::Head;

const ELECTED_WITHIN: Duration = Duration::from_secs(60);
const ANSWERS_WITHIN: Duration = Duration::from_secs(20);

/// Three members with default settings.
pub(crate) fn members(directory: &Path) -> anyhow::Result<Vec<Server>> {
    let ports: [u16; 6] = free_ports()?;
    let (clients, peers) = ports.split_at(3);
    let url = |port| format!("http://127.0.0.1:{port}");
    let all: Vec<_> = peers.iter().map(|peer| format!("etcd-{peer}={}", url(peer))).collect();
    let mut members = Vec::new();
    for (port, peer) in clients.iter().zip(peers) {
        let (name, client, peer) = (format!("etcd-{peer}"), url(port), url(peer));
        let words = format!(
            "--name {name} --data-dir data --initial-cluster {} \
             --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}",
            all.join(",")
        );
        let process = Process::start(&name, directory, "etcd", words.split(' '))?;
        members.push(Server { process, port: *port });
    }
    Ok(members)
}

/// Which of these ports is the leader's. Others would pass each Put on.
pub(crate) fn leader(ports: &[u16]) -> anyhow::Result<u16> {
    let mut leader = None;
    wait_until("a leader of etcd", ELECTED_WITHIN, || {
        leader = ports.iter().copied().find(|port| leads(*port).unwrap_or(false));
        Ok(leader.is_some())
    })?;
    leader.context("etcd has no leader")
}

fn leads(port: u16) -> io::Result<bool> {
    let mut stream = connect(port)?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    Ok(io::read_to_string(stream)?.contains("\netcd_server_is_leader 1\n"))
}

fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(ANSWERS_WITHIN))?;
    stream.set_write_timeout(Some(ANSWERS_WITHIN))?;
    Ok(stream)
}

/// One connection.
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
    /// Acknowledgements go out with the next call: etcd pings after nearly every request.
    unsent: Vec<u8>,
}

impl Client {
    pub(crate) fn open(port: u16) -> anyhow::Result<Self> {
        let stream = connect(port).context("cannot connect to etcd")?;
        Ok(Self { stream: BufReader::new(stream), unsent: frames::greeting() })
    }

    /// Sends so many calls as [`frames::put`] makes them, and waits until all have succeeded.
    pub(crate) fn call(&mut self, calls: &[u8], count: u32) -> anyhow::Result<()> {
        self.unsent.extend_from_slice(calls);
        self.stream.get_mut().write_all(&self.unsent)?;
        self.unsent.clear();
        let (mut answered, mut ended) = (0, 0);
        while ended < count {
            let mut head = [0; 9];
            self.stream.read_exact(&mut head).context("no answer from etcd")?;
            let (head, length) = Head::parse(head);
            let mut payload = vec![0; length];
            self.stream.read_exact(&mut payload)?;
            match head {
                Head::Answer => answered += 1,
                Head::End => ended += 1,
                Head::Settings => self.unsent.extend(frames::settings_taken()),
                Head::Ping => self.unsent.extend(frames::pong(&payload)),
                Head::Reset => bail!("etcd breaks off: {}", payload.escape_ascii()),
                Head::Other => {}
            }
        }
        // A call that fails ends without a message.
        ensure!(answered == count, "etcd has taken {answered} of {count} Puts");
        Ok(())
    }
}
