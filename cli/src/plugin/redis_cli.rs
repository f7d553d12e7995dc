//! Shell. `kubectl ringkv cli`: runs redis-cli or valkey-cli against a router.
//!
//! The client connects to a port of the plugin, which relays each connection through a new
//! port-forward. When a router goes away, the client therefore reconnects to another one.

use std::ffi::{OsStr, OsString};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::pin::pin;

use anyhow::Context as _;
use clap::Args;
use crd::names::ROUTER_RESP_PORT;
use net::{Acceptor, TcpListener, TcpStream};
use rustix::process::{Pid, getpgrp, kill_process};
use rustix::termios::tcgetpgrp;
use shell::signal::{Reason, Shutdown};

use super::cluster::{Cluster, Target};
use super::forward::Forward;
use super::kubectl::KubectlOptions;
use super::login::{Login, LoginOptions};
use super::{child, routers, signal_of};
use crate::failure::Failure;
use crate::options::tls::TlsOptions;
use crate::output::terminal::Terminal;

/// Run redis-cli or valkey-cli, with the password and the CA filled in
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CliArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    login: LoginOptions,
    /// Options and a command for redis-cli
    #[arg(last = true, value_name = "ARGS")]
    arguments: Vec<OsString>,
}

const EXAMPLES: &str = "\
Examples:
  kubectl ringkv cli
  kubectl ringkv cli orders -- GET greeting
  kubectl ringkv cli orders --user reports -- -n 2 --scan
  kubectl ringkv cli -- -x SET logo < logo.png

The exit code is that of redis-cli. With `-- -e`, it is 1 after an error reply.";

const PROGRAMS: [&str; 2] = ["redis-cli", "valkey-cli"];
const PASSWORD_VARIABLES: [&str; 2] = ["REDISCLI_AUTH", "VALKEYCLI_AUTH"];

/// Everything that is needed to start the client.
pub(super) struct ClientLaunch<'a> {
    program: PathBuf,
    arguments: &'a [OsString],
    cluster: Cluster,
    login: Login,
    forward: Forward,
}

/// Logs in and reaches a router, so that any error comes before the client starts.
pub(super) async fn connect(
    args: &CliArgs,
    options: KubectlOptions,
) -> Result<ClientLaunch<'_>, Failure> {
    let program = PROGRAMS.into_iter().find_map(child::find).ok_or_else(|| {
        Failure::unavailable(
            "neither redis-cli nor valkey-cli is in PATH; install one, for example from the \
             package redis-tools or valkey-tools",
        )
    })?;
    let cluster = args.target.find(options).await?;
    let login = args.login.resolve(&cluster).await?;
    let forward = routers::forward(&cluster, ROUTER_RESP_PORT, None).await?;
    Ok(ClientLaunch { program, arguments: &args.arguments, cluster, login, forward })
}

impl ClientLaunch<'_> {
    /// Runs the client and passes signals on to it. Returns its exit code.
    pub(super) async fn run(self, signals: &mut Shutdown) -> Result<u8, Failure> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.context("cannot listen on 127.0.0.1")?;
        let port = listener.local_addr().context("cannot listen on 127.0.0.1")?.port();
        let Login { user, password, tls, .. } = &self.login;
        let mut command = child::command(&self.program)?;
        command.args(connection_options(port, user.as_deref(), tls.as_ref())).args(self.arguments);
        for variable in PASSWORD_VARIABLES {
            match password {
                Some(password) => command.env(variable, OsStr::from_bytes(password.reveal())),
                None => command.env_remove(variable),
            };
        }
        let mut client = command.spawn().context("cannot start redis-cli")?;
        let pid = client.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let mut relay = pin!(relay(listener, &self.cluster, self.forward));
        let status = loop {
            tokio::select! {
                status = client.wait() => break status.context("cannot wait for redis-cli")?,
                reason = signals.recv() => {
                    let is_foreground = tcgetpgrp(io::stdin()) == Ok(getpgrp());
                    if let Some(pid) = pid.filter(|_| must_pass_on(reason, is_foreground)) {
                        let _ = kill_process(pid, signal_of(reason));
                    }
                }
                never = &mut relay => match never {},
            }
        };
        let code = status.code().and_then(|code| u8::try_from(code).ok());
        Ok(code.unwrap_or_else(|| child::exit_code(status.signal().unwrap_or_default())))
    }
}

/// Whether the client needs the plugin to pass a signal on. A terminal sends Ctrl-C to its whole
/// foreground process group. The first SIGINT takes redis-cli from MONITOR or SUBSCRIBE back to its
/// prompt, and a second one would end it.
fn must_pass_on(reason: Reason, is_foreground: bool) -> bool {
    reason != Reason::Interrupt || !is_foreground
}

fn connection_options(port: u16, user: Option<&str>, tls: Option<&TlsOptions>) -> Vec<OsString> {
    let mut options = ["-h", "127.0.0.1", "-p", &port.to_string()].map(OsString::from).to_vec();
    options.extend(user.into_iter().flat_map(|user| ["--user".into(), user.into()]));
    if let Some(TlsOptions { ca_file, client_cert_file, client_key_file, .. }) = tls {
        options.push("--tls".into());
        for (option, file) in
            [("--cacert", ca_file), ("--cert", client_cert_file), ("--key", client_key_file)]
        {
            options.extend(file.iter().flat_map(|file| [option.into(), file.into()]));
        }
    }
    options
}

/// Relays one connection at a time, which is all that the client needs.
async fn relay(listener: TcpListener, cluster: &Cluster, first: Forward) -> ! {
    let mut acceptor = Acceptor::new(listener);
    let (mut previous, mut first) = (first.pod.clone(), Some(first));
    loop {
        let (client, _) = acceptor.accept().await;
        let forward = match first.take().and_then(|mut it| it.is_open().then_some(it)) {
            Some(forward) => Ok(forward),
            None => routers::forward(cluster, ROUTER_RESP_PORT, Some(&previous)).await,
        };
        match forward {
            Ok(forward) => {
                // The client reports a broken connection itself.
                let _ = copy(client, &forward).await;
                previous = forward.pod;
            }
            Err(failure) => Terminal::new().eprintln(&format!("ringkv: {failure}")),
        }
    }
}

/// Copies in both directions until either side closes.
async fn copy(mut client: TcpStream, forward: &Forward) -> io::Result<u64> {
    let mut router = net::connect(forward.address).await?;
    client.set_nodelay(true)?;
    let ((mut requests, mut to_client), (mut replies, mut to_router)) =
        (client.split(), router.split());
    tokio::select! {
        copied = tokio::io::copy(&mut requests, &mut to_router) => copied,
        copied = tokio::io::copy(&mut replies, &mut to_client) => copied,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ctrl_c_reaches_the_client_only_once() {
        assert!(!must_pass_on(Reason::Interrupt, true));
        assert!(must_pass_on(Reason::Interrupt, false));
        assert!(must_pass_on(Reason::Terminate, true));
    }

    #[test]
    fn the_client_gets_the_user_and_the_tls_files() {
        let line = |user, tls| connection_options(7, user, tls).join(OsStr::new(" "));
        let public = TlsOptions::default();
        let mutual = TlsOptions {
            ca_file: Some("a".into()),
            client_cert_file: Some("c".into()),
            client_key_file: Some("k".into()),
            server_name: None,
        };
        assert_eq!(line(None, None), "-h 127.0.0.1 -p 7");
        assert_eq!(line(Some("ann"), Some(&public)), "-h 127.0.0.1 -p 7 --user ann --tls");
        assert_eq!(
            line(None, Some(&mutual)),
            "-h 127.0.0.1 -p 7 --tls --cacert a --cert c --key k"
        );
    }
}
