//! The router's ports: real clients, plaintext, client certificates and renewal.

use std::fs;

use anyhow::{Result, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::resp::Client;
use e2e::{http, scenario, wait};
use stages::skips::is_installed;
use tls::Reports;
use tokio::process::Command;
use tokio_rustls::rustls::AlertDescription::{CertificateExpired, CertificateRequired, UnknownCA};

use super::{
    CURRENT, EXPIRED, Secured, TIMEOUT, alert, authority, client, issue, metric, start, url,
    write_identity,
};

#[test]
fn clients_verify_a_generated_certificate_and_plaintext_is_explained() -> Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        Ringkv::new(["certs"]).arg(directory.path()).json().await?;
        fs::write(directory.path().join("foreign.crt"), authority()?.certificate_pem())?;
        let cluster = start(Options::shards(1), directory.path()).await?;
        cluster.client().await?.require("SET greeting hello", "OK").await?;
        check_plaintext(&cluster).await?;

        let run = async |line: String, expected: &str| {
            let mut words = line.split(' ');
            let mut command = Command::new(words.next().unwrap_or_default());
            let output = command.args(words).current_dir(&directory).output().await?;
            let text = String::from_utf8([output.stdout, output.stderr].concat())?;
            ensure!(text.contains(expected), "{line}: {text}");
            Ok(())
        };
        if is_installed("redis-cli", "redis-tools") {
            let cli = format!("redis-cli -h {}", cluster.resp.replace(':', " -p "));
            run(format!("{cli} --tls --cacert ca.crt GET greeting"), "hello").await?;
            run(format!("{cli} --tls --cacert foreign.crt PING"), "verify failed").await?;
            run(format!("{cli} GET greeting"), "requires TLS").await?;
        }
        if is_installed("curl", "curl") {
            let curl = "curl --disable --silent --show-error --noproxy *";
            let (by_name, by_ip) = (url("https", &cluster.http), &cluster.http);
            for target in [format!("--tlsv1.3 {by_name}"), format!("--tls-max 1.2 https://{by_ip}")]
            {
                run(format!("{curl} --cacert ca.crt {target}/kv/greeting"), "hello").await?;
            }
            run(format!("{curl} --cacert foreign.crt {by_name}/kv/greeting"), "(60)").await?;
        }
        Ok(())
    })
}

/// Plaintext reaches the probes, and nothing else.
async fn check_plaintext(cluster: &LocalCluster) -> Result<()> {
    let reply = Client::connect(&cluster.resp).await?.words("SET greeting changed").await?;
    ensure!(reply.starts_with("-ERR") && reply.contains("requires TLS"), "{reply}");
    for (method, path) in [("PUT", "/kv/greeting"), ("GET", "/kv/greeting"), ("GET", "/status")] {
        let response = http::request(&cluster.http, method, path, "", b"").await?;
        ensure!(response.status == 400 && response.text().contains("https://"), "{response:?}");
    }
    cluster.client().await?.require("GET greeting", "hello").await?;
    for path in ["/healthz", "/readyz", "/metrics", "/tls"] {
        let response = http::request(&cluster.http, "GET", path, "", b"").await?;
        ensure!(response.status == 200, "{path}: {response:?}");
    }
    Ringkv::new(["health", "--wait", "60"]).url(cluster).json().await?;
    let message = Ringkv::new(["status"]).url(cluster).failure().await?;
    ensure!(message.contains("https://"), "{message}");
    Ok(())
}

#[test]
fn a_client_ca_admits_only_its_current_certificates() -> Result<()> {
    scenario(async {
        let (secured, callers) = (Secured::start(Options::shards(1)).await?, authority()?);
        let (cluster, ca) = (&secured.cluster, secured.ca.certificate_pem());
        fs::write(secured.file("client-ca.crt"), callers.certificate_pem())?;
        wait_until_loaded(&secured).await?;

        let valid = issue(&callers, "application", CURRENT)?;
        for (identity, expected) in [
            (None, Some(CertificateRequired)),
            // The CA in ca.crt does not vouch for clients.
            (Some(&issue(&secured.ca, "application", CURRENT)?), Some(UnknownCA)),
            (Some(&issue(&callers, "application", EXPIRED)?), Some(CertificateExpired)),
            (Some(&valid), None),
        ] {
            for address in [&cluster.resp, &cluster.http] {
                let alert = alert(address, &client(&ca, "localhost", identity)?).await?;
                ensure!(alert == expected, "{address}: {alert:?} instead of {expected:?}");
            }
        }
        let tls = client(&ca, "localhost", Some(&valid))?;
        Client::connect_with(&cluster.resp, Some(&tls)).await?.require("SET a 1", "OK").await?;

        let status = Ringkv::new(["status", "--url", &url("https", &cluster.http), "--ca-file"]);
        let status = status.arg(secured.file("ca.crt"));
        let message = status.failure().await?;
        ensure!(message.contains("--client-cert-file"), "{message}");
        let own = tempfile::tempdir()?;
        write_identity(own.path(), &valid)?;
        let status = status.arg("--client-cert-file").arg(own.path().join("tls.crt"));
        status.arg("--client-key-file").arg(own.path().join("tls.key")).json().await.map(drop)
    })
}

#[test]
fn a_renewal_keeps_open_connections_and_a_broken_file_is_ignored() -> Result<()> {
    scenario(async {
        let secured = Secured::start(Options::shards(1)).await?;
        let cluster = &secured.cluster;
        let mut open = cluster.client().await?;
        open.require("INCR count", "1").await?;

        // Half of a renewal: the new key, with the old certificate.
        let next_ca = authority()?;
        let renewed = issue(&next_ca, "localhost", [-1, 5])?;
        fs::write(secured.file("tls.key"), &renewed.key)?;
        wait::until("the problem is reported", TIMEOUT, async || {
            ensure!(metric(cluster, "reload_failed", "").await? == 1.0);
            ensure!(cluster.output().contains("tls.key does not match"), "{}", cluster.output());
            Ok(())
        })
        .await?;
        cluster.client().await?.require("INCR count", "2").await?;

        fs::write(secured.file("ca.crt"), next_ca.certificate_pem())?;
        fs::write(secured.file("tls.crt"), &renewed.certificate)?;
        wait_until_loaded(&secured).await?;
        let tls = client(&next_ca.certificate_pem(), "localhost", None)?;
        Client::connect_with(&cluster.resp, Some(&tls)).await?.require("INCR count", "3").await?;
        let got =
            http::request_with(&cluster.http, Some(&tls), "GET", "/kv/count", "", b"").await?;
        ensure!(got.text() == "3", "{got:?}");
        open.require("INCR count", "4").await?;

        let expiry = tls::certificates(renewed.certificate.as_bytes())?[0].validity().not_after;
        wait::until("the metrics show the renewal", TIMEOUT, async || {
            ensure!(metric(cluster, "expiry_timestamp_seconds", "leaf").await? == expiry as f64);
            ensure!(metric(cluster, "reload_failed", "").await? == 0.0);
            Ok(())
        })
        .await
    })
}

/// Waits until the router uses the files that are now in its directory.
async fn wait_until_loaded(secured: &Secured) -> Result<()> {
    let digest = tls::Files::from_entries(|name| fs::read(secured.file(name)).ok())?.digest();
    wait::until("the router has loaded the files", TIMEOUT, async || {
        let reports: Reports = http::get(&secured.cluster.http, "/tls").await?;
        ensure!(reports.clients.as_ref().is_some_and(|it| it.digest == digest), "{reports:?}");
        Ok(())
    })
    .await
}
