//! Every port that a cluster's processes open admits only the cluster's own certificate. The ports
//! come from the kernel, so a new listener is covered without a change to this test.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::network::Party;
use e2e::process::listeners_of;
use e2e::scenario;
use e2e::transport::{self, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::rustls::AlertDescription::{
    self, BadCertificate, CertificateExpired, CertificateRequired, UnknownCA,
};

use super::{CURRENT, EXPIRED, Secured, TIMEOUT, alert, authority, client, issue, url};

/// A client, and the alert that it must get.
type Case = (Tls, Option<AlertDescription>);

#[test]
fn every_listener_refuses_all_but_the_clusters_own_certificate() -> Result<()> {
    scenario(async {
        let mut secured = Secured::start(Options::shards(3).apart().longest_lease()).await?;
        let cases = trust_another_ca(&mut secured.cluster).await?;
        let cluster = &secured.cluster;
        let mut client = cluster.client().await?;
        client.require("MSET a 1 b 2 c 3", "OK").await?;
        // The supervisor and the router's HTTP port, and each shard's RESP, HTTP and handoff ports.
        check_listeners(cluster, &cases, 2 + 3 * 3).await?;

        let copies =
            Ringkv::new(["replication-factor", "3", "--url", &url("https", &cluster.http)]);
        let output = copies.arg("--ca-file").arg(secured.file("ca.crt")).output().await?;
        ensure!(output.status.success(), "{output:?}");
        cluster.wait_settled(3).await?;
        // Each host has an HTTP port, each replica an HTTP and a replication port, and each leader
        // also a RESP and a handoff port.
        check_listeners(cluster, &cases, 2 + 3 + 9 * 2 + 3 * 2).await?;
        client.require("MGET a b c", "[1 2 3]").await
    })
}

/// `ringkv local` discards the key of its internal CA, so this restarts the cluster with a second
/// CA, like a company's that also signs for other clusters.
async fn trust_another_ca(cluster: &mut LocalCluster) -> Result<Vec<Case>> {
    cluster.stop().await?;
    let (directory, ca) = (cluster.data.join("internal-tls"), authority()?);
    let cas = fs::read_to_string(directory.join("ca.crt"))? + &ca.certificate_pem();
    fs::write(directory.join("ca.crt"), &cas)?;
    let own = tls::certificates(&fs::read(directory.join("tls.crt"))?)?;
    let name = own[0].dns_names().pop().context("the certificate has no name")?;
    cluster.launch()?;
    cluster.wait_ready().await?;

    let identities = [
        (Some(issue(&ca, &name, CURRENT)?), None),
        (None, Some(CertificateRequired)),
        (Some(issue(&ca, &name, EXPIRED)?), Some(CertificateExpired)),
        (Some(issue(&authority()?, &name, CURRENT)?), Some(UnknownCA)),
        (Some(issue(&ca, &tls::internal_name("other", "local"), CURRENT)?), Some(BadCertificate)),
    ];
    identities.iter().map(|(own, alert)| Ok((client(&cas, &name, own.as_ref())?, *alert))).collect()
}

async fn check_listeners(cluster: &LocalCluster, cases: &[Case], count: usize) -> Result<()> {
    let mut ids: Vec<u32> = cluster.processes()?.iter().map(|process| process.id).collect();
    ids.push(cluster.process_of(&Party::Coordinator)?);
    let mut addresses: BTreeSet<_> = listeners_of(&ids)?.iter().map(ToString::to_string).collect();
    // This is the only port that no internal client uses.
    ensure!(addresses.remove(&cluster.resp), "{addresses:?}");
    ensure!(addresses.len() >= count, "expected {count} listeners: {addresses:?}");
    // Concurrent handshakes would share this thread, and could exceed the servers' timeout.
    for address in &addresses {
        check_listener(address, cases).await.with_context(|| format!("the listener {address}"))?;
    }
    Ok(())
}

async fn check_listener(address: &str, cases: &[Case]) -> Result<()> {
    for (tls, expected) in cases {
        let alert = alert(address, tls).await.with_context(|| format!("expected {expected:?}"))?;
        ensure!(alert == *expected, "{alert:?} instead of {expected:?}");
    }
    // Each listener answers in its own protocol. To a RESP server, this is an inline command.
    let mut stream = transport::connect(address, None).await?;
    stream.write_all(b"GET /admin/v1/status HTTP/1.0\r\n\r\n").await?;
    let mut reply = Vec::new();
    timeout(TIMEOUT, stream.read_to_end(&mut reply)).await??;
    let reply = reply.escape_ascii().to_string();
    ensure!(reply.contains("requires") && reply.contains("TLS"), "plaintext got: {reply}");
    Ok(())
}
