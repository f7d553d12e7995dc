//! Shell. Starts a three-member etcd cluster, and provides a minimal gRPC client.

pub(crate) mod frames;
pub(crate) mod transaction;

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use testkit::{free_port, try_until};

use super::programs::Server;
use crate::processes::Process;
use frames::FrameKind;

const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Starts three members with default settings.
pub(super) fn members(directory: &Path) -> anyhow::Result<Vec<Server>> {
    let start = |(port, args): (u16, String)| {
        let process = Process::start(&format!("etcd-{port}"), directory, "etcd", args.split(' '))?;
        Ok(Server { process, port })
    };
    plan_members()?.into_iter().map(start).collect()
}

/// Returns the client port and the arguments of each of three members.
pub(crate) fn plan_members() -> anyhow::Result<Vec<(u16, String)>> {
    let ports = (0..6).map(|_| free_port()).collect::<Result<Vec<_>, _>>()?;
    let (clients, peers) = ports.split_at(3);
    let url = |port| format!("http://127.0.0.1:{port}");
    let all: Vec<_> = peers.iter().map(|peer| format!("etcd-{peer}={}", url(peer))).collect();
    let mut members = Vec::new();
    for (port, peer) in clients.iter().zip(peers) {
        let (name, client, peer) = (format!("etcd-{peer}"), url(port), url(peer));
        let args = format!(
            "--name {name} --data-dir data --initial-cluster {} \
             --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}",
            all.join(",")
        );
        members.push((*port, args));
    }
    Ok(members)
}

/// Waits for an election and returns the leader's port. A Put sent to a follower would take an
/// extra hop.
pub(crate) fn leader(ports: &[u16]) -> anyhow::Result<u16> {
    let mut leader = None;
    try_until("etcd has a leader", ELECTION_TIMEOUT, || {
        leader = ports.iter().copied().find(|port| is_leader(*port).unwrap_or(false));
        Ok(leader.is_some())
    })?;
    leader.context("etcd has no leader")
}

fn is_leader(port: u16) -> io::Result<bool> {
    let mut stream = connect(port)?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    Ok(io::read_to_string(stream)?.contains("\netcd_server_is_leader 1\n"))
}

fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
    Ok(stream)
}

/// A gRPC connection to one member.
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
    /// The preface and ACKs that go out with the next call. etcd pings after nearly every request,
    /// so this saves a write each time.
    unsent: Vec<u8>,
}

impl Client {
    pub(crate) fn open(port: u16) -> anyhow::Result<Self> {
        connect(port).map(Self::new).context("cannot connect to etcd")
    }

    pub(crate) fn new(stream: TcpStream) -> Self {
        Self { stream: BufReader::new(stream), unsent: frames::preface() }
    }

    /// Sends `count` encoded calls and waits until all have succeeded. Returns the last response.
    pub(crate) fn call(&mut self, calls: &[u8], count: u32) -> anyhow::Result<Vec<u8>> {
        self.unsent.extend_from_slice(calls);
        self.stream.get_mut().write_all(&self.unsent)?;
        self.unsent.clear();
        let (mut responses, mut ended) = (0, 0);
        let mut last = Vec::new();
        while ended < count {
            let mut head = [0; 9];
            self.stream.read_exact(&mut head).context("no response from etcd")?;
            let (head, length) = FrameKind::parse(head);
            let mut payload = vec![0; length];
            self.stream.read_exact(&mut payload)?;
            match head {
                FrameKind::Data => {
                    responses += 1;
                    last = payload;
                }
                FrameKind::Trailers => ended += 1,
                FrameKind::Settings => self.unsent.extend(frames::settings_ack()),
                FrameKind::Ping => self.unsent.extend(frames::pong(&payload)),
                FrameKind::Reset => bail!("etcd reset the call: {}", payload.escape_ascii()),
                FrameKind::Other => {}
            }
        }
        // A failed call ends without a response message.
        ensure!(responses == count, "etcd accepted {responses} of {count} calls");
        Ok(last)
    }
}
