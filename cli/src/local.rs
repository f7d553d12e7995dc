//! Shell. `ringkv local`: a whole cluster on one machine, in one process or in several.

mod cluster_file;
mod controller;
mod conversion;
mod data_dir;
mod fleet;
mod http;
mod keeper;
mod limits;
mod log_file;
mod part;
mod ports;
mod process;
mod ready;
mod role;
mod scheduling;
mod secrets;
mod settings;
mod supervisor;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use handoff::ClusterId;
use rebalance::{FileRingStore, RingStore as _};
use ring::Placement;
use shell::open_files::{self, Purpose};
use shell::rng::{OsRng, Rng};

use self::cluster_file::check_hosts;
use self::data_dir::DataDir;
use self::keeper::Place;
use self::limits::Limits;
use self::part::Processors;
use self::ports::PublicPort;
pub(crate) use self::ports::free_ports;
use self::secrets::Secrets;
use self::settings::Settings;
use self::supervisor::Surroundings;
use crate::bars::Console;
use crate::cluster_client::block_on;
use crate::failure::Failure;
use crate::logging;
use crate::options::{Durability, placement, virtual_nodes};

/// Start a cluster on this machine
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct LocalArgs {
    /// Shards of a new cluster [default: 3]
    #[arg(long = "shards", visible_alias = "nodes", value_name = "N")]
    #[arg(value_parser = servers_here())]
    nodes: Option<u16>,
    /// Directory, in which a cluster goes on where it stopped
    #[arg(long, value_name = "DIR", default_value = "./ringkv-data")]
    data: PathBuf,
    /// Port for Redis clients [default: 6379, or as before]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    resp_port: Option<u16>,
    /// Port for HTTP [default: 5000, or as before]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// Address of both ports, for trusted networks only: there is no TLS
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    bind: IpAddr,
    /// File with the password for clients, read at each login [default: none, or as before]
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    password_file: Option<PathBuf>,
    /// Stop asking for the password of an earlier start
    #[arg(long, conflicts_with = "password_file")]
    no_password: bool,
    /// File with the token that the parts of the cluster show each other [default: with a password,
    /// a random one in DIR/cluster.token]
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    token_file: Option<PathBuf>,
    /// When writes are synced: always (before their answer) or everysec [default: always, or as
    /// before]
    #[arg(long, value_enum, hide_possible_values = true)]
    durability: Option<Durability>,
    /// Tokens of a new cluster: balanced (even shares) or classic (plain MD5) [default: balanced]
    #[arg(long, value_parser = placement)]
    placement: Option<Placement>,
    /// Tokens per server of a new cluster [default: 100]
    #[arg(long, value_name = "N", value_parser = virtual_nodes())]
    virtual_nodes: Option<u16>,
    /// Most bytes a second that a server moves to others; 0 is no bound [default: 0, or as before]
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    max_bytes_per_second: Option<u64>,
    /// One process per server and for the router, restarted if it dies; commands cost more
    #[arg(long)]
    apart: bool,
    /// Copies of each server, 1 or 3, each a process: with 3 any of them may die [default: 1, or as
    /// before]
    #[arg(long, value_name = "N", value_parser = copies)]
    copies: Option<u16>,
    /// Time that a copy may be missing before another host gets one
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    #[arg(value_parser = clap::value_parser!(u32).range(3..))]
    replace_after: u32,
    /// With false, copies ask each other before each command: for machines whose clocks stop while
    /// they are paused [default: true, or as before]
    #[arg(long, value_name = "BOOL", hide_possible_values = true)]
    leases: Option<bool>,
    #[command(flatten)]
    limits: Limits,
    /// Make a new cluster without hash tags, as the first release did. For tests of such clusters
    #[arg(long, hide = true)]
    without_hash_tags: bool,
    /// The address by which servers, router and coordinator reach each other, where a proxy passes
    /// its ports on to 127.0.0.1. For tests of broken networks
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST), hide = true)]
    reached_at: IpAddr,
    /// Where the coordinator answers [default: any free port]. For tests that ask it
    #[arg(long, value_name = "PORT", default_value_t = 0, hide = true)]
    coordinator_port: u16,
}

const EXAMPLES: &str = "\
Examples:
  ringkv local                                     three servers, data in ./ringkv-data
  ringkv local --shards 5 --data /var/lib/ringkv
  ringkv local --copies 3                          no server is lost with one process or disk
  ringkv local --resp-port 7379 --http-port 7500   beside a Redis, or another cluster
  ringkv local --durability everysec               faster writes; a power cut costs up to a second
  ringkv local --password-file password.txt        clients need AUTH, here and at later starts

Ctrl-C stops it. RUST_LOG=info or debug says more.";

/// The most servers on one machine: each works in the background, too.
const MAX_SERVERS: usize = 64;

/// Clients of the router, unless the system allows fewer files.
const MAX_CLIENTS: usize = 10_000;

/// Slower than this a change would never end.
const MIN_RATE: u64 = 1_024;

fn rate(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(rate) if rate == 0 || rate >= MIN_RATE => Ok(rate),
        Ok(_) => Err(format!("give {MIN_RATE} at least, or 0 for no bound")),
        Err(error) => Err(format!("{error}")),
    }
}

/// A later start may have another working directory. Links stay, as they may be redirected.
fn absolute(text: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(text)
}

pub(crate) fn copies(text: &str) -> Result<u16, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("give 1 or 3: two copies could not go on without one of them".to_owned()),
    }
}

fn servers_here() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(1..=MAX_SERVERS as i64)
}

/// What lasts of the coordinator's trouble is told as a reason for waiting, in words for users.
const LOG_FILTER: &str = "warn,rebalance=error";
/// How long to wait for the last processes of an earlier run, which end by themselves.
const LEFTOVERS_WAIT: Duration = Duration::from_secs(12);

pub(crate) fn run(args: &LocalArgs) -> Result<(), Failure> {
    let console = Console::new();
    logging::start(LOG_FILTER, &console)?;

    let data = DataDir::open(&args.data)?;
    let new_id = ClusterId(OsRng.next_u128());
    let Settings { mut cluster, new, notes } =
        settings::resolve(args, data.load().map_err(Failure::storage)?, new_id);
    for note in notes {
        console.say(&format!("note: {note}"));
    }
    check_hosts(cluster.wanted.len(), cluster.copies).map_err(|why| {
        let remedy = if new {
            "give --shards 3"
        } else {
            "start without --copies, and run `ringkv scale 3` first"
        };
        Failure::usage(format!("{why}; {remedy}"))
    })?;
    let (resp, http) = (cluster.resp_port, cluster.http_port);
    if resp == http {
        return Err(Failure::usage("--resp-port and --http-port must differ"));
    }
    let wait = if new { Duration::ZERO } else { LEFTOVERS_WAIT };
    let resp = PublicPort {
        address: SocketAddr::new(args.bind, resp),
        option: "--resp-port",
        usual_owner: "a Redis server",
    };
    let http = PublicPort {
        address: SocketAddr::new(args.bind, http),
        option: "--http-port",
        usual_owner: "another program (on macOS: AirPlay)",
    };
    resp.demand(wait, &console)?;
    http.demand(wait, &console)?;
    ports::settle(&cluster.internal_ports(), wait);
    let (password_file, token_file) = (cluster.password_file.clone(), args.token_file.clone());
    let secrets = Secrets::open(password_file, token_file, data.token())?;
    let ring = FileRingStore::new(data.ring_document());
    let document = block_on(async { ring.load().await.map_err(|it| Failure::storage(it.into())) })?;
    conversion::convert(&data, &mut cluster, document.as_ref()).map_err(Failure::storage)?;
    data.store(&cluster).map_err(Failure::storage)?;

    scheduling::take_turns();
    let place = match args.apart || cluster.copies > 1 {
        true => Place::Apart,
        false => Place::Together(Processors::new(scheduling::router_threads())),
    };
    let max_clients = cluster.limits.max_clients.map_or(MAX_CLIENTS, |n| n as usize);
    let surroundings = Surroundings {
        public: http.address,
        coordinator_port: args.coordinator_port,
        reached_at: args.reached_at,
        clients_max: open_files::at_most(max_clients, Purpose::Clients),
        secrets,
        place,
        hash_tags: !args.without_hash_tags,
        replace_after: Duration::from_secs(args.replace_after.into()),
        console,
    };
    block_on(supervisor::run(data, cluster, surroundings))
}
