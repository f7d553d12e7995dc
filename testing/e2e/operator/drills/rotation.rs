//! Shell. Rotates the cluster token while a client writes.

use anyhow::ensure;
use e2e::http;

use super::access::internal_tls;

use super::installation::{Installation, until};
use crate::bench::CLUSTER;
use crate::secrets::secret;
use crate::{lock, router, shard};

/// No pod may restart and no write may fail. Afterwards, every pod accepts only the new token.
pub(super) async fn rotate_token(it: &Installation) -> anyhow::Result<()> {
    let bench = &it.bench;
    let name = format!("{CLUSTER}-internal");
    let pods = it.pod_uids(&["node", "router"]).await?;
    let [old] = secret(&bench.api, &bench.namespace, &name, ["token"]).await?;
    it.annotate("ringkv.dev/rotate-token", "1").await?;
    until("the event TokenRotated is published", async || {
        let events = it.list("events").await?;
        ensure!(events.iter().any(|event| event["reason"] == "TokenRotated"), "there is none");
        Ok(())
    })
    .await?;

    let [new] = secret(&bench.api, &bench.namespace, &name, ["token"]).await?;
    let tls = internal_tls(bench).await?;
    let hosts = bench.kubelet.addresses(&bench.namespace).into_values();
    let router = bench.kubelet.router(&bench.namespace).map(|ip| (ip, router::HTTP_PORT));
    for (ip, port) in hosts.map(|ip| (ip, shard::HTTP_PORT)).chain(router) {
        let address = format!("{ip}:{port}");
        for (token, expected) in [(&old, 401), (&new, 200)] {
            let header = format!("authorization: Bearer {}\r\n", token.trim());
            let path = "/admin/v1/token";
            let request = http::request_with(&address, Some(&tls), "GET", path, &header, b"");
            let status = request.await?.status;
            ensure!(status == expected, "{address} responds with {status} instead of {expected}");
        }
    }
    ensure!(it.pod_uids(&["node", "router"]).await? == pods, "a pod was restarted");
    let errors = lock(&it.clients.writes).errors.join("; ");
    ensure!(errors.is_empty(), "writes failed: {errors}");
    it.back_up().await
}
