//! Shell. The proxy benchmark: ringkv's router and nutcracker in front of the same redis-servers,
//! and one of those servers without a proxy.
//!
//! ringkv shards reject keys they do not own, so they cannot back nutcracker, which uses a
//! different hash ring. A redis-server accepts any key and can pose as a shard (see
//! [`super::ring_of_redis`]). Each proxy reads back its own writes through its own ring, and the
//! servers do the same in-memory work for both.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::num::NonZeroU16;
use std::thread;
use std::time::Duration;

use anyhow::Context;
use clap::Args;

use super::cell::{DIRECT, Durability, NUTCRACKER};
use super::measurement::{MeasureOptions, Side};
use super::programs::{Server, nutcracker, pids, ready, redis_servers};
use super::replicated_writes::Protocol;
use super::ring_of_redis::{FLAGS, claims, membership};
use super::{Report, Setup};
use crate::processes::{Process, free_ports};
use crate::redis_client::Connection;

/// How long a long poll is held. The ring never changes.
const LONG_POLL_DURATION: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct RouterBenchmark {
    #[command(flatten)]
    measuring: MeasureOptions,
    /// Number of redis-servers; the direct side uses only one, so with 1 all sides do the same work
    #[arg(long, value_name = "N", default_value = "5")]
    servers: NonZeroU16,
    /// Threads of ringkv's router; nutcracker has 1 [default: one per CPU]
    #[arg(long, value_name = "N")]
    router_threads: Option<u16>,
}

impl RouterBenchmark {
    /// Measures every cell.
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let (directory, durability) = (setup.directory, Durability::Memory);
        let servers = redis_servers(self.servers.get().into(), directory, durability, FLAGS)?;
        let ports: Vec<u16> = servers.iter().map(|server| server.port).collect();
        for (port, claims) in ports.iter().zip(claims(ports.len())?) {
            Connection::open(*port)?.run(&format!("SET 0 {claims}"))?;
        }
        let router = self.router(setup, coordinator(&ports)?)?;
        let proxy = nutcracker(directory, &servers)?;
        let side = |name, port, proxy_pids| Side {
            name,
            port,
            protocol: Protocol::Plain,
            proxy_pids,
            storage_pids: pids(&servers),
            script_ports: ports.clone(),
            console_url: None,
        };
        let sides = [
            side("ringkv", router.port, vec![router.process.id()]),
            side(NUTCRACKER, proxy.port, vec![proxy.process.id()]),
            side(DIRECT, *ports.first().context("no server")?, Vec::new()),
        ];
        self.measuring.run(&sides, durability, setup, report)
    }

    fn router(&self, setup: &Setup<'_>, coordinator: u16) -> anyhow::Result<Server> {
        let [port, http] = free_ports()?;
        let mut args = format!(
            "router --resp 127.0.0.1:{port} --http 127.0.0.1:{http} \
             --coordinator http://127.0.0.1:{coordinator}"
        );
        if let Some(threads) = self.router_threads {
            args.push_str(&format!(" --threads {threads}"));
        }
        ready(Process::start("router", setup.directory, setup.program, args.split(' '))?, port)
    }
}

/// Starts a minimal coordinator and returns its port. Until this process exits, it advertises the
/// redis-servers on the ports `servers` as shards.
fn coordinator(servers: &[u16]) -> anyhow::Result<u16> {
    let listener = TcpListener::bind(("127.0.0.1", 0)).context("no free port on 127.0.0.1")?;
    let port = listener.local_addr()?.port();
    let body = membership(servers)?.to_string();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            if request.iter().any(|line| line.contains("/membership?after=")) {
                thread::sleep(LONG_POLL_DURATION);
            }
            let length = body.len();
            let head = format!("content-length: {length}\r\nconnection: close");
            // The router retries if the response is lost.
            let _ = write!(stream, "HTTP/1.1 200 OK\r\n{head}\r\n\r\n{body}");
        }
    });
    Ok(port)
}
