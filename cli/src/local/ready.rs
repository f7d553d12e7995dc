//! Pure. The startup messages of `ringkv local`.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use rebalance::Status;

use crate::options::DEFAULT_URL;
use crate::{humanize, replica_report};

/// The ready banner, with the cluster's addresses and some commands to try.
pub(super) fn text(
    status: &Status,
    data: &Path,
    resp: SocketAddr,
    http: SocketAddr,
    password_file: Option<&Path>,
) -> String {
    let shards = status.shards.len();
    let mut text = format!(
        "ringkv is ready: {}, data in {}\n",
        humanize::plural(shards as u64, "shard"),
        data.display()
    );
    let port_of = |address: SocketAddr| reachable(address).port();
    text.push_str(&format!("  Redis clients  {resp}\n  HTTP clients   {http}\n"));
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
    // These options make redis-cli and curl prompt for the password.
    let (askpass, curl_user, password_option) =
        password_file.map_or_else(Default::default, |password_option| {
            (" --askpass", " -u default", format!(" --password-file {}", password_option.display()))
        });
    text.push_str(&format!(
        "try:\n  redis-cli -p {}{askpass} set greeting hello\n  \
         curl{curl_user} -X POST {}:{}/add-server\n  ringkv status{}{password_option}\n",
        port_of(resp),
        host(http),
        port_of(http),
        url_option(http),
    ));
    text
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

/// The URL of the cluster's HTTP API, as seen from this machine.
pub(super) fn url(http: SocketAddr) -> String {
    net::http::url_of(format_args!("{}:{}", host(http), http.port()))
}

/// The `--url` option that other subcommands need, or an empty string if the default works.
fn url_option(http: SocketAddr) -> String {
    let url = url(http);
    if url == DEFAULT_URL { String::new() } else { format!(" --url {url}") }
}

/// The host part of a URL, using `localhost` for loopback addresses.
fn host(address: SocketAddr) -> String {
    match reachable(address).ip() {
        ip if ip.is_loopback() => "localhost".into(),
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rebalance::{ShardStatus, Status};

    use super::{reachable, text, waiting_text};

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
            text(&status(), Path::new("/data"), resp, http, None),
            "\
ringkv is ready: 2 shards, data in /data
  Redis clients  127.0.0.1:6379
  HTTP clients   0.0.0.0:5000
  kv-0           127.0.0.1:10001
  kv-1           127.0.0.1:10001
try:
  redis-cli -p 6379 set greeting hello
  curl -X POST localhost:5000/add-server
  ringkv status
"
        );
        let elsewhere = text(&status(), Path::new("/data"), resp, address("10.0.0.1:7500"), None);
        assert!(elsewhere.ends_with("ringkv status --url http://10.0.0.1:7500\n"), "{elsewhere}");
        let locked = text(&status(), Path::new("/data"), resp, http, Some(Path::new("/pw")));
        assert!(locked.ends_with("ringkv status --password-file /pw\n"), "{locked}");
        assert_eq!(reachable(address("[::]:1")), address("[::1]:1"));
    }

    #[test]
    fn a_slow_start_reports_what_it_is_waiting_for() {
        let waiting = "not ready yet; waiting for kv-1 (refused), the router";
        assert_eq!(waiting_text(&status(), false), waiting);
        let empty = "not ready yet; waiting for the shards, the router";
        assert_eq!(waiting_text(&Status::default(), false), empty);
    }
}
