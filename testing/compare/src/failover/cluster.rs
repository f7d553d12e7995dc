//! Shell. Starts each system on three nodes, and finds its leader.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use stages::conda;
use testkit::{LocalCluster, TIMEOUT, free_port, try_until};

use super::network::{Node, TCP_ONLY_ADDRESS};
use super::{Options, System};
use crate::alternatives::etcd;
use crate::processes::{Process, bound_to_parent, children_of, output_of};
use crate::redis_client::protocol::SLOTS;
use crate::redis_client::{Connection, is_responding};

pub(super) struct Cluster {
    pub(super) system: System,
    pub(super) nodes: [Node; 3],
    ringkv: Option<LocalCluster>,
    /// The servers of another system, starting with those on the nodes.
    members: Vec<Member>,
}

/// The victim of a fault.
pub(super) struct Leader {
    /// An index into [`Cluster::nodes`].
    pub(super) node: usize,
    pub(super) process: u32,
    pub(super) node_processes: Vec<u32>,
}

struct Member {
    port: u16,
    home: PathBuf,
    /// The arguments of `setpriv`.
    arguments: Vec<String>,
    process: Process,
}

impl Member {
    fn start(port: u16, home: PathBuf, arguments: Vec<String>) -> anyhow::Result<Self> {
        let words = arguments.iter().map(String::as_str);
        let process = Process::start(&port.to_string(), &home, "setpriv", words)?;
        Ok(Self { port, home, arguments, process })
    }

    fn run(&self, command: &str) -> anyhow::Result<String> {
        Connection::open(self.port)?.run(command)
    }
}

fn program(system: System, ringkv: &Path) -> PathBuf {
    match system {
        System::Ringkv => ringkv.to_owned(),
        System::Etcd => "etcd".into(),
        System::Valkey => conda::test_servers().program("valkey-server"),
    }
}

fn settings(system: System, Options { timeout_ms, .. }: &Options) -> String {
    match system {
        System::Ringkv => "--shards 3 --replication-factor 3 --durability always".to_owned(),
        System::Etcd => format!(
            "--election-timeout {timeout_ms} --heartbeat-interval {} --pre-vote",
            timeout_ms / 10
        ),
        System::Valkey => format!(
            "--cluster-enabled yes --cluster-node-timeout {timeout_ms} \
             --cluster-replica-validity-factor 0 --cluster-allow-replica-migration no \
             --cluster-require-full-coverage no --repl-diskless-sync-delay 0 \
             --appendonly yes --appendfsync always"
        ),
    }
}

/// Returns a system's version and settings.
pub(super) fn describe(system: System, ringkv: &Path, options: &Options) -> anyhow::Result<String> {
    let version = output_of(Command::new(program(system, ringkv)).arg("--version"))?;
    Ok(format!("{}\n  {}", version.lines().next().unwrap_or_default(), settings(system, options)))
}

impl Cluster {
    pub(super) fn start(
        system: System,
        ringkv: &Path,
        home: &Path,
        nodes: [Node; 3],
        options: &Options,
    ) -> anyhow::Result<Self> {
        let program = program(system, ringkv);
        let settings = settings(system, options);
        let start_member = |index: usize, port, own: &str| {
            let node = nodes.get(index).map(|node| node.setpriv_options()).unwrap_or_default();
            let program = program.to_string_lossy();
            let words = node.split_whitespace().chain([&*program]);
            let words = words.chain(own.split(' ')).chain(settings.split(' '));
            Member::start(port, home.to_owned(), words.map(str::to_owned).collect())
        };
        let mut cluster = Self { system, nodes, ringkv: None, members: Vec::new() };
        match system {
            System::Ringkv => cluster.ringkv = Some(start_ringkv(ringkv, home, nodes, &settings)?),
            System::Etcd => {
                for (index, (port, own)) in etcd::plan_members()?.into_iter().enumerate() {
                    cluster.members.push(start_member(index, port, &own)?);
                }
            }
            System::Valkey => {
                for index in 0..5 {
                    let port = free_port()?;
                    let bus = free_port()?;
                    let own = format!("--bind 127.0.0.1 --port {port} --cluster-port {bus}");
                    let mut member = start_member(index, port, &own)?;
                    member.process.wait_ready(TIMEOUT, |_| is_responding(port))?;
                    for other in &cluster.members {
                        other.run(&format!("CLUSTER MEET 127.0.0.1 {port} {bus}"))?;
                    }
                    cluster.members.push(member);
                }
                assign_valkey_roles(&cluster.members)?;
            }
        }
        Ok(cluster)
    }

    /// The ports for clients.
    pub(super) fn ports(&self) -> Vec<u16> {
        let members = self.members.iter().take(self.nodes.len()).map(|member| member.port);
        members.chain(self.ringkv.as_ref().map(|ringkv| ringkv.resp)).collect()
    }

    /// Returns three hash tags: for ringkv, one on each shard.
    pub(super) fn key_prefixes(&self) -> anyhow::Result<Vec<String>> {
        let tags = (0..1_000).map(|tag| format!("{{{tag}}}:"));
        let Some(ringkv) = &self.ringkv else { return Ok(tags.take(3).collect()) };
        let owned_by = |shard: &Value| {
            let address: SocketAddr = shard["address"].as_str().context("no address")?.parse()?;
            let run = |tag: &str| Connection::open(address.port())?.run(&format!("EXISTS {tag}"));
            tags.clone().find(|tag| run(tag).is_ok()).context("a shard accepts no key")
        };
        shards(ringkv)?.iter().map(owned_by).collect()
    }

    /// Returns the index of the leader's node, or fails unless all replicas are following. The
    /// shards of ringkv take turns.
    pub(super) fn leading_node(&self, turn: usize) -> anyhow::Result<usize> {
        if let Some(ringkv) = &self.ringkv {
            let shards = shards(ringkv)?;
            for shard in &shards {
                ensure!(shard["ready"] == true && shard["copies"]["complete"] == 3, "{shard}");
            }
            let shard = shards.iter().find(|shard| shard["name"] == shard_name(turn));
            let host = shard.and_then(|it| it["copies"]["leader"].as_str()?.strip_prefix("kv-"));
            return Ok(host.context("no leader")?.parse()?);
        }
        let leads = if self.system == System::Etcd { leads_etcd } else { leads_valkey };
        let roles = self.members.iter().map(leads).collect::<anyhow::Result<Vec<_>>>()?;
        let leaders: Vec<_> = (0..self.nodes.len()).filter(|node| roles[*node]).collect();
        ensure!(leaders.len() == 1, "the leaders are {leaders:?}");
        Ok(leaders[0])
    }

    /// Finds the processes on the node that [`Self::leading_node`] has returned.
    pub(super) fn leader(&self, node: usize, turn: usize) -> anyhow::Result<Leader> {
        let Some(ringkv) = &self.ringkv else {
            let process = self.members[node].process.id();
            return Ok(Leader { node, process, node_processes: vec![process] });
        };
        let group = self.nodes.get(node).context("no such host")?.group();
        let mut node_processes = children_of(ringkv.id(), "node");
        node_processes
            .retain(|pid| fs::metadata(format!("/proc/{pid}")).is_ok_and(|it| it.gid() == group));
        let options = format!("--name\0{}\0--host\0", shard_name(turn));
        let process = node_processes.iter().copied().find(|pid| {
            fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|it| it.contains(&options))
        });
        Ok(Leader { node, process: process.context("the leader is not running")?, node_processes })
    }

    /// Restarts a killed server. The hosts of ringkv do that themselves.
    pub(super) fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        if let Some(member) = self.members.get_mut(node) {
            *member = Member::start(member.port, member.home.clone(), member.arguments.clone())?;
        }
        Ok(())
    }
}

/// Starts each host through a script that puts it on its node.
fn start_ringkv(
    program: &Path,
    home: &Path,
    nodes: [Node; 3],
    settings: &str,
) -> anyhow::Result<LocalCluster> {
    let mut script = "#!/bin/sh\ncase \"$*\" in\n".to_owned();
    for (index, node) in nodes.iter().enumerate() {
        script += &format!("*'--name kv-{index} '*) node='{}' ;;\n", node.setpriv_options());
    }
    script += "*) node= ;;\nesac\nexec setpriv $node \"$PROGRAM\" \"$@\"\n";
    fs::create_dir_all(home)?;
    fs::write(home.join("child"), script)?;
    fs::set_permissions(home.join("child"), Permissions::from_mode(0o755))?;
    let mut command = bound_to_parent(program);
    command.env("PROGRAM", program);
    let options = format!("{settings} --child-program ./child --reached-at {TCP_ONLY_ADDRESS}");
    LocalCluster::start_with(command, home, &options)
}

fn shard_name(turn: usize) -> String {
    format!("kv-{}", turn % 3)
}

fn shards(ringkv: &LocalCluster) -> anyhow::Result<Vec<Value>> {
    let status = request_json(ringkv.http, "GET /status?count=false")?;
    status["servers"].as_array().cloned().with_context(|| status.to_string())
}

fn leads_etcd(member: &Member) -> anyhow::Result<bool> {
    // A linearizable read succeeds only on a member that has caught up.
    etcd::Client::open(member.port)?.call(&etcd::frames::range(0, b"health"), 1)?;
    let status = request_json(member.port, "POST /v3/maintenance/status")?;
    ensure!(status["leader"].is_string(), "{status}");
    Ok(status["leader"] == status["header"]["member_id"])
}

fn request_json(port: u16, request: &str) -> anyhow::Result<Value> {
    let mut stream = testkit::connect(port)?;
    stream.write_all(format!("{request} HTTP/1.0\r\nHost: 127.0.0.1:{port}\r\n\r\n").as_bytes())?;
    let response = io::read_to_string(stream)?;
    let (_, body) = response.split_once("\r\n\r\n").context("the response has no body")?;
    serde_json::from_str(body).with_context(|| response.clone())
}

/// Makes the first server a primary with two replicas. Only primaries vote, so the last two become
/// primaries of one slot each.
fn assign_valkey_roles(members: &[Member]) -> anyhow::Result<()> {
    members[0].run(&format!("CLUSTER ADDSLOTSRANGE 2 {}", SLOTS - 1))?;
    members[3].run("CLUSTER ADDSLOTS 0")?;
    members[4].run("CLUSTER ADDSLOTS 1")?;
    let replicate = format!("CLUSTER REPLICATE {}", members[0].run("CLUSTER MYID")?);
    members[1..3].iter().try_for_each(|replica| {
        try_until("a replica knows its primary", TIMEOUT, || Ok(replica.run(&replicate).is_ok()))
    })
}

fn leads_valkey(member: &Member) -> anyhow::Result<bool> {
    let nodes = member.run("CLUSTER NODES")?;
    ensure!(!nodes.contains("fail") && nodes.matches("slave").count() == 2, "{nodes}");
    let info = member.run("INFO replication")?;
    ensure!(!info.contains("master_link_status:down"), "{info}");
    Ok(info.contains("role:master"))
}
