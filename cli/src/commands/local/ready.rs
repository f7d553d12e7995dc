//! Pure. The startup messages of `ringkv local`.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use rebalance::Status;

use crate::options::{DEFAULT_TLS_URL, DEFAULT_URL};
use crate::output::{humanize, replica_report};

/// What a client needs to connect, apart from the addresses.
#[derive(Debug, Default)]
pub(super) struct Access {
    pub(super) password_file: Option<PathBuf>,
    pub(super) has_users: bool,
    pub(super) tls: Option<TlsHints>,
}

/// What a client on this machine needs for a TLS handshake with the router.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TlsHints {
    /// The certificate to trust, or `None` if it must be among the system's.
    pub(super) ca_file: Option<PathBuf>,
    /// A name that the certificate is valid for, if it is not valid for the printed host.
    pub(super) server_name: Option<String>,
    pub(super) requires_client_certificates: bool,
}

/// The ready banner, with the cluster's addresses and some commands to try.
pub(super) fn text(
    status: &Status,
    data: &Path,
    resp: SocketAddr,
    http: SocketAddr,
    access: &Access,
) -> String {
    let shards = status.shards.len();
    let mut text = format!(
        "ringkv is ready: {}, data in {}\n",
        humanize::plural(shards as u64, "shard"),
        data.display()
    );
    let (rediss, https) = if access.tls.is_some() { ("rediss://", "https://") } else { ("", "") };
    text.push_str(&format!("  Redis clients  {rediss}{resp}\n  HTTP clients   {https}{http}\n"));
    text.push_str(&format!("  Console        {}/\n", http_url(http, access)));
    for shard in &status.shards {
        let address = shard.address.as_deref().unwrap_or("-");
        let replicas =
            shard.replication.as_ref().map(|it| format!("  {}", replica_report::text(it)));
        text.push_str(&format!(
            "  {:<13}  {address}{}\n",
            shard.name,
            replicas.unwrap_or_default()
        ));
    }
    let (redis_cli, curl) = (redis_cli(resp, access), curl(http, access));
    text + &format!(
        "try:\n  {redis_cli} set greeting hello\n  {curl}/add-shard\n  {}\n",
        ringkv_status(http, access)
    )
}

/// The router's URL for a client on this machine.
fn http_url(http: SocketAddr, access: &Access) -> String {
    let scheme = if access.tls.is_some() { "https" } else { "http" };
    format!("{scheme}://{}:{}", host(http), http.port())
}

fn redis_cli(resp: SocketAddr, access: &Access) -> String {
    let mut line = format!("redis-cli -p {}", resp.port());
    // The default is 127.0.0.1, which every wildcard address includes.
    if !resp.ip().is_unspecified() && resp.ip() != Ipv4Addr::LOCALHOST {
        line += &format!(" -h {}", resp.ip());
    }
    if let Some(tls) = &access.tls {
        line += &format!(" --tls{}", tls.options(["--cacert", "--cert", "--key"]));
    }
    line + match (&access.password_file, access.has_users) {
        (Some(_), _) => " --askpass",
        (None, true) => " --user USER --askpass",
        (None, false) => "",
    }
}

fn curl(http: SocketAddr, access: &Access) -> String {
    // Without a password after the name, curl prompts for it.
    let user = match (&access.password_file, access.has_users) {
        (Some(_), _) => " -u default",
        (None, true) => " -u USER",
        (None, false) => "",
    };
    let (host, port) = (host(http), http.port());
    let Some(tls) = &access.tls else { return format!("curl{user} -X POST {host}:{port}") };
    let options = tls.options(["--cacert", "--cert", "--key"]);
    match &tls.server_name {
        Some(name) => {
            format!("curl{user}{options} --connect-to ::{host}: -X POST https://{name}:{port}")
        }
        None => format!("curl{user}{options} -X POST https://{host}:{port}"),
    }
}

fn ringkv_status(http: SocketAddr, access: &Access) -> String {
    let mut options = String::new();
    if let Some(tls) = &access.tls {
        options += &tls.options(["--ca-file", "--client-cert-file", "--client-key-file"]);
        options.extend(tls.server_name.iter().map(|name| format!(" --server-name {name}")));
    }
    let default_url = if options.is_empty() { DEFAULT_URL } else { DEFAULT_TLS_URL };
    let url = http_url(http, access);
    let url = if url == default_url { String::new() } else { format!(" --url {url}") };
    let login = match (&access.password_file, access.has_users) {
        (Some(path), _) => format!(" --password-file {}", quote(path)),
        (None, true) => " --user USER --password-file FILE".to_owned(),
        (None, false) => String::new(),
    };
    format!("ringkv status{url}{options}{login}")
}

impl TlsHints {
    /// The options that pass the files to a program, given its names for them.
    fn options(&self, [ca, certificate, key]: [&str; 3]) -> String {
        let mut options: String =
            self.ca_file.iter().map(|path| format!(" {ca} {}", quote(path))).collect();
        if self.requires_client_certificates {
            options += &format!(" {certificate} CLIENT.crt {key} CLIENT.key");
        }
        options
    }
}

/// Formats a path as one word for a POSIX shell.
fn quote(path: &Path) -> String {
    let path = path.to_string_lossy();
    if path.chars().all(|c| c.is_alphanumeric() || "/._-+:@".contains(c)) {
        return path.into_owned();
    }
    format!("'{}'", path.replace('\'', r"'\''"))
}

/// Describes what the cluster is waiting for before it is ready.
pub(super) fn waiting_text(status: &Status, router_ready: bool) -> String {
    let missing = status.shards.iter().filter(|shard| !shard.ready);
    let mut waiting: Vec<String> = missing
        .map(|shard| match &shard.error {
            Some(error) => format!("{} ({error})", shard.name),
            None => shard.name.clone(),
        })
        .collect();
    if status.shards.is_empty() {
        waiting.push("the shards".into());
    }
    if !router_ready {
        waiting.push("the router".into());
    }
    if status.epoch > 0 && status.hash_tags < 1.0 {
        let percent = (status.hash_tags * 100.0).floor();
        waiting.push(format!("keys to move to their hash tags ({percent} % done)"));
    }
    if waiting.is_empty() {
        waiting.push("the shards to take their ranges (see `ringkv status`)".into());
    }
    format!("not ready yet; waiting for {}", waiting.join(", "))
}

/// Replaces a wildcard listen address with the loopback address.
pub(super) fn reachable(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

/// The host part of a URL, which is `localhost` where possible.
fn host(address: SocketAddr) -> String {
    match reachable(address).ip() {
        ip if is_localhost(ip) => "localhost".into(),
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

/// Whether the name `localhost` leads to this address. Other loopback addresses do not count.
pub(super) fn is_localhost(ip: IpAddr) -> bool {
    ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rebalance::{ShardStatus, Status};

    use super::{Access, TlsHints, reachable, text, waiting_text};

    fn status() -> Status {
        let shard = |name: &str, ready, error: Option<&str>| ShardStatus {
            name: name.into(),
            address: Some("127.0.0.1:10001".into()),
            ready,
            error: error.map(Into::into),
            ..ShardStatus::default()
        };
        let shards = vec![shard("kv-0", true, None), shard("kv-1", false, Some("refused"))];
        Status { shards, ..Status::default() }
    }

    #[test]
    fn the_banner_has_addresses_and_commands() {
        let address = |text: &str| text.parse().expect("an address");
        let (resp, http) = (address("127.0.0.1:6379"), address("0.0.0.0:5000"));
        assert_eq!(
            text(&status(), Path::new("/data"), resp, http, &Access::default()),
            "\
ringkv is ready: 2 shards, data in /data
  Redis clients  127.0.0.1:6379
  HTTP clients   0.0.0.0:5000
  Console        http://localhost:5000/
  kv-0           127.0.0.1:10001
  kv-1           127.0.0.1:10001
try:
  redis-cli -p 6379 set greeting hello
  curl -X POST localhost:5000/add-shard
  ringkv status
"
        );
        let [other_resp, other_http] = ["10.0.0.1:7379", "10.0.0.1:7500"].map(address);
        let elsewhere =
            text(&status(), Path::new("/data"), other_resp, other_http, &Access::default());
        assert!(elsewhere.contains("redis-cli -p 7379 -h 10.0.0.1 set"), "{elsewhere}");
        assert!(elsewhere.ends_with("ringkv status --url http://10.0.0.1:7500\n"), "{elsewhere}");
        let access = Access { password_file: Some("/pw".into()), ..Access::default() };
        let locked = text(&status(), Path::new("/data"), resp, http, &access);
        assert!(locked.ends_with("ringkv status --password-file /pw\n"), "{locked}");
        assert_eq!(reachable(address("[::]:1")), address("[::1]:1"));
    }

    fn tls_banner(tls: TlsHints, has_users: bool) -> String {
        let [resp, http] = [6379, 5000].map(|port| ([127, 0, 0, 1], port).into());
        let access = Access { password_file: None, has_users, tls: Some(tls) };
        text(&status(), Path::new("/data"), resp, http, &access)
    }

    #[test]
    fn with_tls_the_commands_verify_the_certificate() {
        let ca_file = Some("certs/ca.crt".into());
        let banner = tls_banner(TlsHints { ca_file, ..TlsHints::default() }, false);
        assert!(banner.contains(" rediss://127.0.0.1:6379\n"), "{banner}");
        assert!(banner.contains(" https://127.0.0.1:5000\n"), "{banner}");
        assert!(banner.contains("Console        https://localhost:5000/\n"), "{banner}");
        let commands = "
  redis-cli -p 6379 --tls --cacert certs/ca.crt set greeting hello
  curl --cacert certs/ca.crt -X POST https://localhost:5000/add-shard
  ringkv status --ca-file certs/ca.crt
";
        assert!(banner.ends_with(commands), "{banner}");
        let public = tls_banner(TlsHints::default(), false);
        assert!(public.ends_with("ringkv status --url https://localhost:5000\n"), "{public}");
    }

    #[test]
    fn the_commands_cover_other_names_client_certificates_and_users() {
        let hints = TlsHints {
            ca_file: Some("it's a.crt".into()),
            server_name: Some("kv.example".into()),
            requires_client_certificates: true,
        };
        let commands = "
  redis-cli -p 6379 --tls --cacert CA --cert CLIENT.crt --key CLIENT.key --user USER --askpass \
            set greeting hello
  curl -u USER --cacert CA --cert CLIENT.crt --key CLIENT.key --connect-to ::localhost: \
            -X POST https://kv.example:5000/add-shard
  ringkv status --ca-file CA --client-cert-file CLIENT.crt --client-key-file CLIENT.key \
            --server-name kv.example --user USER --password-file FILE
";
        let banner = tls_banner(hints, true);
        assert!(banner.ends_with(&commands.replace("CA", r"'it'\''s a.crt'")), "{banner}");
    }

    #[test]
    fn a_slow_start_reports_what_it_is_waiting_for() {
        let waiting = "not ready yet; waiting for kv-1 (refused), the router";
        assert_eq!(waiting_text(&status(), false), waiting);
        let empty = "not ready yet; waiting for the shards, the router";
        assert_eq!(waiting_text(&Status::default(), false), empty);
    }
}
