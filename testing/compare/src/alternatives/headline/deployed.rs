//! Shell. Starts ringkv in the shape that Kubernetes runs, and a Valkey primary with two replicas.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use testkit::profile::{Profile, Router};
use testkit::{TIMEOUT, free_port, try_until};

use crate::alternatives::Setup;
use crate::alternatives::measurement::Side;
use crate::alternatives::programs::{Server, valkey};
use crate::alternatives::replicated_writes::Protocol;
use crate::alternatives::workload::Durability::Always;
use crate::alternatives::workload::{Kind, Workload};
use crate::local_cluster::LocalCluster;
use crate::processes::{command, output_of};
use crate::redis_client::Connection;

pub(super) const SHARDS: usize = 3;
pub(super) const REPLICAS: u16 = Profile::PRODUCTION.replicas;
pub(super) const ROUTERS: u16 = Profile::PRODUCTION.routers;
pub(crate) const DEPLOYED_GET: Workload =
    Workload { kind: Kind::Get, connections: 48, pipeline: 1, value_bytes: 200 };
const CERTS_TIMEOUT: Duration = Duration::from_secs(10);
const VALKEY_SETTINGS: &str = "--auto-aof-rewrite-percentage 0 --repl-diskless-sync-delay 0";
const VALKEY_TLS_SETTINGS: &str = "--tls-auth-clients no --tls-replication yes \
    --tls-cert-file ../../certificates/tls.crt --tls-key-file ../../certificates/tls.key \
    --tls-ca-cert-file ../../certificates/ca.crt";

/// The systems under test, which are stopped on drop.
#[derive(Default)]
pub(crate) struct Deployment {
    /// In the order in which they were added.
    pub(crate) sides: Vec<Side>,
    /// With TLS, all traffic is encrypted, except for loading the keys.
    ca_file: Option<PathBuf>,
    routers: Vec<Router>,
    clusters: Vec<LocalCluster>,
    servers: Vec<Server>,
}

impl Deployment {
    /// Starts ringkv, and then Valkey.
    pub(super) fn start(setup: &Setup<'_>, threads: u16, has_tls: bool) -> anyhow::Result<Self> {
        let mut deployment = Self::default();
        if has_tls {
            let certificates = setup.directory.join("certificates");
            output_of(command(setup.program, CERTS_TIMEOUT).arg("certs").arg(&certificates))?;
            fs::write(certificates.join("mode"), "accept")?;
            deployment.ca_file = Some(certificates.join("ca.crt"));
        }
        deployment.add_ringkv("ringkv", setup, threads, "")?;
        deployment.add_valkey(setup)?;
        Ok(deployment)
    }

    /// Starts a cluster whose routers have these threads and options.
    pub(crate) fn add_ringkv(
        &mut self,
        name: &'static str,
        setup: &Setup<'_>,
        threads: u16,
        options: &str,
    ) -> anyhow::Result<()> {
        let mut flags = format!(
            "--shards {SHARDS} --replication-factor {REPLICAS} --apart --durability always \
             --disk-reserve-bytes 1MiB"
        );
        if self.ca_file.is_some() {
            flags.push_str(" --tls-dir ../certificates");
        }
        let directory = setup.directory.join(name);
        let cluster = LocalCluster::start_like_pods(setup.program, &directory, &flags)?;
        let start_router = |_| {
            let mut router =
                Router::spawn_beside(cluster.supervisor(), threads, options, &directory)?;
            router.wait_until_ready()?;
            anyhow::Ok(router)
        };
        let routers = (0..ROUTERS).map(start_router).collect::<anyhow::Result<Vec<_>>>()?;
        self.sides.push(Side {
            protocol: self.protocol(cluster.port),
            client_ports: routers.iter().map(|router| router.resp).collect(),
            proxy_pids: routers.iter().map(Router::id).collect(),
            ..Side::of(name, &cluster)
        });
        self.routers.extend(routers);
        self.clusters.push(cluster);
        Ok(())
    }

    pub(crate) fn add_valkey(&mut self, setup: &Setup<'_>) -> anyhow::Result<()> {
        let (servers, port) = start_valkey(setup.directory, self.ca_file.is_some())?;
        self.sides.push(Side {
            client_ports: vec![port; ROUTERS.into()],
            ..Side::group("Valkey", servers[0].port, &servers, self.protocol(port))
        });
        self.servers.extend(servers);
        Ok(())
    }

    fn protocol(&self, port: u16) -> Protocol {
        self.ca_file.clone().map_or(Protocol::Plain, |ca_file| Protocol::Tls { port, ca_file })
    }
}

/// Returns the primary and its replicas once they are in sync, and the port for its clients.
fn start_valkey(directory: &Path, has_tls: bool) -> anyhow::Result<(Vec<Server>, u16)> {
    let start = |index: u16, role: &str| {
        let tls_port = free_port()?;
        let tls = has_tls.then(|| format!("--tls-port {tls_port} {VALKEY_TLS_SETTINGS}"));
        let settings = format!("{VALKEY_SETTINGS} {role} {}", tls.unwrap_or_default());
        let server = valkey(&directory.join(format!("valkey-{index}")), Always, &settings)?;
        let port = if has_tls { tls_port } else { server.port };
        anyhow::Ok((server, port))
    };
    let (primary, port) = start(0, "")?;
    let mut connection = Connection::open(primary.port)?;
    let mut servers = vec![primary];
    for index in 1..REPLICAS {
        servers.push(start(index, &format!("--replicaof 127.0.0.1 {port}"))?.0);
    }
    let n_replicas = (REPLICAS - 1).to_string();
    try_until("the replicas are in sync", TIMEOUT, || {
        Ok(connection.run(&format!("WAIT {n_replicas} 100"))? == n_replicas)
    })?;
    Ok((servers, port))
}
