//! Shell. Runs a router pod. Only the drills need its routing. In the other tests, it is just the
//! HTTP server that loads the pod's Secrets and reports them to the operator.

use std::future::pending;
use std::path::Path;

use anyhow::Context;
use net::http::Security;
use net::{Scope, Tls};
use shard_api::{NoPassword, Secret, UsersFile, users_route};
use tokio::net::TcpListener;

use crate::container::{self, Server, WILDCARD};
use crate::lock;
use crate::mounts::Mounts;
use crate::pod::Pod;

/// The HTTP port of a router.
pub(crate) const HTTP_PORT: u16 = 5000;

/// Runs a real router, and kills it when the pod is deleted.
pub(crate) async fn run(pod: &mut Pod) -> anyhow::Result<()> {
    let Some(mut mounts) = Mounts::wait(pod).await? else { return Ok(()) };
    let address = pod.kubelet.new_address().to_string();
    let mut command = container::command(pod, &mounts, |it| it.replace(WILDCARD, &address))?;
    command.arg(format!("--threads={}", e2e::cluster::ROUTER_THREADS));
    let mut server = Server::start(pod, command)?;
    lock(&pod.kubelet.routers).push((pod.namespace.clone(), address.clone()));
    while pod.wait_is_live().await {
        mounts.refresh(pod).await?;
        server.probe(pod, &address, HTTP_PORT).await?;
    }
    lock(&pod.kubelet.routers).retain(|(_, ip)| *ip != address);
    Ok(())
}

/// Serves `GET /tls` and `GET /admin/v1/users` until the pod is deleted.
pub(crate) async fn serve_tls_reports(pod: &mut Pod) -> anyhow::Result<()> {
    let Some(mut mounts) = Mounts::wait(pod).await? else { return Ok(()) };
    let variables = mounts.variables(pod);
    let watch = |variable: &str, scope| {
        let directory = variables.get(variable).with_context(|| format!("{variable} is unset"))?;
        anyhow::Ok(Tls::watch(Path::new(directory), scope)?)
    };
    let security = Security {
        internal: watch("RINGKV_INTERNAL_TLS_DIR", Scope::Internal)?,
        clients: Some(watch("RINGKV_TLS_DIR", Scope::Clients)?),
    };
    let users = variables.get("RINGKV_USERS_FILE");
    let users = users.map(|path| UsersFile::open(path.into(), NoPassword::Refused)).transpose()?;
    let routes = users_route(Some(Secret::new(mounts.token()?.as_bytes())?.into()), users.clone());
    let follow = async {
        match users {
            Some(users) => users.follow().await,
            None => pending().await,
        }
    };
    let address = pod.kubelet.new_address();
    let listener = TcpListener::bind((address, HTTP_PORT)).await.context("listen")?;
    pod.report_running(&address.to_string(), true, 0).await?;
    let live = async {
        while pod.wait_is_live().await {
            mounts.refresh(pod).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = live => result,
        () = follow => Ok(()),
        () = net::http::serve(listener, routes, security, pending()) => Ok(()),
    }
}
