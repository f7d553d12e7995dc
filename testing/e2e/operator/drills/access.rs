//! Shell. Checks that an installation refuses every client that lacks one of its credentials.

use std::time::Duration;

use anyhow::ensure;
use e2e::resp::Client;
use e2e::transport::Tls;

use super::clients::{Clients, mutual_tls, router_address};
use super::profile::{READER_LOGIN, WRITER_LOGIN};
use crate::bench::{Bench, CLUSTER};
use crate::data::{REPLICA_PORT, RESP_PORT};
use crate::secrets::secret;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Repeats [`require_closed`] until it fails or the future is dropped.
pub(super) async fn keep_checking(bench: &Bench, clients: &Clients) -> anyhow::Result<()> {
    loop {
        require_closed(bench, clients).await?;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Fails if the router or a storage pod serves such a client. Returns the error replies, by which
/// the caller can tell a refusal from a pod that is down.
pub(super) async fn require_closed(
    bench: &Bench,
    clients: &Clients,
) -> anyhow::Result<Vec<String>> {
    let credentials = clients.credentials()?;
    let login = format!("AUTH {}", credentials.password);
    let internal = internal_tls(bench).await.ok();
    let mut attempts = Vec::new();
    if let Some(router) = router_address(bench) {
        let tls = Some(&credentials.tls);
        let callers = [
            ("TLS", None, vec![WRITER_LOGIN]),
            ("a certificate", Some(&credentials.without_certificate), vec![WRITER_LOGIN]),
            ("a login", tls, vec!["DBSIZE"]),
            ("the password", tls, vec!["AUTH wrong"]),
            ("the role", tls, vec![READER_LOGIN, "SET forbidden 1"]),
        ];
        attempts.extend(callers.map(|caller| (router.clone(), caller)));
    }
    for ip in bench.kubelet.addresses(&bench.namespace).values() {
        for address in [RESP_PORT, REPLICA_PORT].map(|port| format!("{ip}:{port}")) {
            attempts.push((address.clone(), ("internal TLS", None, vec![login.as_str()])));
            attempts.push((address, ("the token", internal.as_ref(), vec!["PING"])));
        }
    }
    let mut refusals = Vec::new();
    for (address, (lacking, tls, commands)) in attempts {
        if let Ok(reply) = last_reply(&address, tls, &commands).await {
            ensure!(reply.starts_with('-'), "{address} serves a client without {lacking}: {reply}");
            refusals.push(format!("without {lacking}: {reply}"));
        }
    }
    Ok(refusals)
}

/// Checks that the clients which get past TLS were refused for the right reasons.
pub(super) fn require_reasons(refusals: &[String]) -> anyhow::Result<()> {
    for reason in ["login: -NOAUTH", "password: -WRONGPASS", "role: -NOPERM", "token: -NOAUTH"] {
        ensure!(refusals.iter().any(|it| it.contains(reason)), "no {reason:?} in {refusals:?}");
    }
    Ok(())
}

/// The TLS settings with which the pods connect to each other.
pub(super) async fn internal_tls(bench: &Bench) -> anyhow::Result<Tls> {
    let name = format!("{CLUSTER}-internal-tls");
    let files =
        secret(&bench.api, &bench.namespace, &name, ["ca.crt", "tls.crt", "tls.key"]).await?;
    mutual_tls(&tls::internal_name(CLUSTER, &bench.namespace), &files)
}

async fn last_reply(address: &str, tls: Option<&Tls>, commands: &[&str]) -> anyhow::Result<String> {
    let mut client = Client::connect_with(address, tls).await?;
    let mut reply = String::new();
    for command in commands {
        reply = client.words(command).await?;
    }
    Ok(reply)
}
