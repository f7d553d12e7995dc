//! Shell. The TLS benchmark: the share of its plaintext throughput that ringkv keeps with TLS,
//! against the share that Valkey keeps.

use std::fs;
use std::time::Duration;

use clap::Args;
use testkit::free_port;

use super::measurement::{MeasureOptions, Side};
use super::programs::valkey;
use super::replicated_writes::Protocol;
use super::results::Row;
use super::workload::{Durability, Kind, Workload};
use super::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::processes::{command, output_of};
use crate::rounds::Spread;

const SHARDS: usize = 3;
const DURABILITY: Durability = Durability::Everysec;
const CERTS_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections, pipeline depth and value size of the default workloads of GET and SET.
const SHAPES: [(u32, u32, u32); 4] = [(1, 1, 256), (50, 1, 256), (50, 16, 256), (50, 1, 4_096)];

#[derive(Debug, Args)]
pub(crate) struct TlsBenchmark {
    #[command(flatten)]
    measuring: MeasureOptions,
    /// Run ringkv's router and shards as separate processes, so that TLS covers both hops
    #[arg(long)]
    apart: bool,
}

impl TlsBenchmark {
    /// Measures every workload on four sides: each system with and without TLS.
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let certificates = setup.directory.join("certificates");
        output_of(command(setup.program, CERTS_TIMEOUT).arg("certs").arg(&certificates))?;
        // The keys are loaded in plaintext.
        fs::write(certificates.join("mode"), "accept")?;
        let plain = setup.cluster(SHARDS, DURABILITY, self.apart)?;
        let apart = if self.apart { "--apart" } else { "" };
        let flags = format!("--durability {} --tls-dir ../certificates {apart}", DURABILITY.name());
        let secure = LocalCluster::start(setup.program, setup.directory, "tls", SHARDS, &flags)?;
        let tls_port = free_port()?;
        let settings = format!(
            "--tls-port {tls_port} --tls-auth-clients no --tls-cert-file ../certificates/tls.crt \
             --tls-key-file ../certificates/tls.key"
        );
        let valkey = valkey(setup.directory, DURABILITY, &settings)?;
        let tls = |port| Protocol::Tls { port, ca_file: certificates.join("ca.crt") };
        let sides = [
            Side { protocol: tls(secure.port), ..Side::of("ringkv with TLS", &secure) },
            Side::of("ringkv", &plain),
            Side { protocol: tls(tls_port), ..Side::direct("Valkey with TLS", &valkey) },
            Side::direct("Valkey", &valkey),
        ];
        let workloads = SHAPES.map(|(connections, pipeline, value_bytes)| {
            [Kind::Get, Kind::Set].map(|kind| Workload { kind, connections, pipeline, value_bytes })
        });
        let measuring = self.measuring.with_default_workloads(workloads.as_flattened());
        measuring.run(&sides, DURABILITY, setup, report)?;
        report.figures.extend(report.rows.iter().flat_map(figures));
        Ok(())
    }
}

/// The share of throughput that each system keeps. Valkey's share is ringkv's goal.
fn figures(row: &Row) -> [Figure; 2] {
    let kept = |side| {
        let pairs = row.rounds.of_side(side).zip(row.rounds.of_side(side + 1));
        Spread::of(pairs.map(|(tls, plain)| tls.per_second / plain.per_second)).median
    };
    let label = |system| format!("{}, {system}, TLS ÷ plaintext", row.workload);
    [
        Figure::new(label("ringkv"), kept(0), Goal::AtLeast(kept(2))),
        Figure::new(label("Valkey"), kept(2), Goal::Informational),
    ]
}
