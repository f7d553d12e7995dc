//! Shell. Cuts nodes off, in a network namespace of the benchmark's own.
//!
//! All processes share the loopback address, so a node is a group ID. The firewall marks each
//! connection with one bit for the group at either end, and can then drop a node's packets silently
//! without touching the connections between that node's own processes.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context as _, ensure};
use rustix::process::{getegid, geteuid};

use crate::processes::output_of;

/// An alias of 127.0.0.1. Without it, ringkv would use Unix sockets, which no firewall sees.
pub(super) const TCP_ONLY_ADDRESS: &str = "127.0.0.2";
const FIRST_GROUP: u32 = 61_000;
/// The bit of the clients, and of all other processes that belong to no node.
const OUTSIDE_BIT: u32 = 31;

/// Re-executes this program in a new network namespace, unless it has just entered one.
pub(super) fn enter_namespace() -> anyhow::Result<()> {
    ensure!(geteuid().is_root(), "cutting nodes off requires root");
    // In a new namespace, even the loopback interface is down.
    if !run("ip", "link show up")?.trim().is_empty() {
        let mut unshare = Command::new("unshare");
        unshare.arg("--net").arg(env::current_exe()?).args(env::args_os().skip(1));
        return Err(unshare.exec()).context("cannot run unshare");
    }
    run("ip", "link set lo up")?;
    run("iptables", &format!("-w -t nat -A OUTPUT -d {TCP_ONLY_ADDRESS} -j REDIRECT"))?;
    mark(getegid().as_raw(), OUTSIDE_BIT)
}

/// A machine that can fail.
#[derive(Clone, Copy)]
pub(super) struct Node {
    bit: u32,
}

impl Node {
    /// Creates the three nodes of the cluster with this number.
    pub(super) fn of_cluster(number: usize) -> anyhow::Result<[Self; 3]> {
        let nodes = [0, 1, 2].map(|index| Self { bit: 3 * number as u32 + index });
        for node in nodes {
            ensure!(node.bit < OUTSIDE_BIT, "name each system and each kind of fault only once");
            mark(node.group(), node.bit)?;
        }
        Ok(nodes)
    }

    pub(super) const fn group(self) -> u32 {
        FIRST_GROUP + self.bit
    }

    /// The options with which `setpriv` runs a program on this node.
    pub(super) fn setpriv_options(self) -> String {
        format!("--regid {} --keep-groups --pdeathsig keep", self.group())
    }

    pub(super) fn cut_off_during(
        self,
        wait: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let own = 1_u32 << self.bit;
        let rule =
            format!("INPUT -m connmark --mark {own}/{own} -m connmark ! --mark {own} -j DROP");
        run("iptables", &format!("-w -A {rule}"))?;
        wait().and(run("iptables", &format!("-w -D {rule}")).map(drop))
    }
}

fn mark(group: u32, bit: u32) -> anyhow::Result<()> {
    let rule =
        format!("OUTPUT -m owner --gid-owner {group} -j CONNMARK --or-mark {}", 1_u32 << bit);
    run("iptables", &format!("-w -A {rule}")).map(drop)
}

fn run(program: &str, arguments: &str) -> anyhow::Result<String> {
    output_of(Command::new(program).args(arguments.split(' ')))
}
