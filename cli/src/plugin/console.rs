//! Shell. `kubectl ringkv console`: a local proxy for the console, which adds the login and TLS.
//!
//! Other users of the machine and any web page can reach the port. So the proxy forwards only the
//! console's own requests, demands a random token for those that return data, and refuses other
//! host names, which defeats DNS rebinding.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use clap::Args;
use net::TcpListener;
use net::http::Security;
use serde::de::IgnoredAny;
use shard_api::{Problem, Secret, bearer};
use shell::rng::{OsRng, Rng as _};
use tokio::sync::Semaphore;

use super::cluster::Target;
use super::kubectl::KubectlOptions;
use super::login::LoginOptions;
use super::routers::Routers;
use crate::failure::Failure;
use crate::output::terminal::Terminal;

/// Serve the cluster's console on this machine, and print its URL
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ConsoleArgs {
    #[command(flatten)]
    target: Target,
    /// Port on 127.0.0.1 [default: any free one]
    #[arg(long, value_name = "N")]
    port: Option<u16>,
    #[command(flatten)]
    login: LoginOptions,
}

const EXAMPLES: &str = "\
Examples:
  kubectl ringkv console
  kubectl ringkv console orders --user reports --port 8500

The URL contains a token that works until the command ends. Whoever has it can read your keys and
values. The console cannot change the cluster.";

const DATA_PATHS: [&str; 7] =
    ["/overview", "/locate", "/plan", "/keys", "/keys/prefixes", "/keys/value", "/keys/download"];
/// How long a router may take before another one is tried.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limit on the requests that are waiting for a router.
const MAX_REQUESTS: usize = 64;

struct Proxy {
    routers: Routers,
    token: Secret,
    requests: Arc<Semaphore>,
}

pub(super) async fn run(args: &ConsoleArgs, options: KubectlOptions) -> Result<(), Failure> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port.unwrap_or(0)));
    let listener = TcpListener::bind(address).await.map_err(|error| {
        Failure::unavailable(format!("cannot listen on {address}: {error}; choose another --port"))
    })?;
    let address = listener.local_addr().context("cannot determine the port")?;
    let cluster = args.target.find(options).await?;
    let routers = Routers::new(&cluster, &args.login).await?;
    // Report a wrong password here, rather than in the browser.
    routers.get::<IgnoredAny>("/overview").await?;

    let text = format!("{:032x}", OsRng.next_u128());
    let token = Secret::new(text.as_bytes()).context("cannot create a token")?;
    let proxy = Proxy { routers, token, requests: Arc::new(Semaphore::new(MAX_REQUESTS)) };
    Terminal::new().eprintln(&format!("serving the console of {} until Ctrl-C", cluster.name()));
    Terminal::print(&format!("http://{address}/#token={text}\n"));
    let routes = Router::new().fallback(respond).with_state(Arc::new(proxy));
    net::http::serve(listener, routes, Security::default(), std::future::pending()).await;
    Ok(())
}

async fn respond(State(proxy): State<Arc<Proxy>>, request: Request) -> Result<Response, Problem> {
    let path = admit(&request, &proxy.token)?;
    let permit = Arc::clone(&proxy.requests).try_acquire_owned();
    let permit = permit.map_err(|_| Problem::new(503, "too busy", "no router responds in time"))?;
    // The task outlives a request that the page gives up on, so a hung router is still replaced.
    let exchange = tokio::spawn(async move {
        let _permit = permit;
        proxy.routers.send(&path, RESPONSE_TIMEOUT).await.map_err(|failure| failure.to_string())
    });
    let response = exchange.await.unwrap_or_else(|error| Err(error.to_string()));
    let response = response.map_err(|cause| Problem::new(502, "no router", cause))?;
    if response.status() == StatusCode::UNAUTHORIZED {
        let detail = "the password is no longer valid; run `kubectl ringkv console` again";
        return Err(Problem::new(502, "login refused", detail));
    }
    let (mut head, body) = response.into_parts();
    for hop_by_hop in [header::CONNECTION, header::TRANSFER_ENCODING] {
        head.headers.remove(hop_by_hop);
    }
    Ok((head.status, head.headers, body).into_response())
}

/// Checks a request, and returns the path and query to forward. No header is forwarded.
fn admit<B>(request: &Request<B>, token: &Secret) -> Result<String, Problem> {
    let field = |name| request.headers().get(name).map(|value| value.as_bytes());
    // Any port is fine, so that the console also works through an SSH tunnel.
    let host = field(header::HOST).and_then(|host| Authority::try_from(host).ok());
    if !host.is_some_and(|host| ["127.0.0.1", "localhost", "[::1]"].contains(&host.host())) {
        return Err(Problem::new(421, "wrong host", "open the console at 127.0.0.1"));
    }
    if request.method() != Method::GET {
        return Err(Problem::new(405, "method not allowed", "this proxy forwards only GET"));
    }
    let path = request.uri().path();
    if is_page(path) {
        return Ok(path.to_owned());
    }
    if !DATA_PATHS.contains(&path) {
        return Err(Problem::new(404, "not found", "this proxy forwards only the console"));
    }
    // Not 401, because the page would ask for a password.
    if !field(header::AUTHORIZATION).and_then(bearer).is_some_and(|given| token.matches(given)) {
        let detail = "open the whole URL that `kubectl ringkv console` printed";
        return Err(Problem::new(403, "token required", detail));
    }
    Ok(request.uri().path_and_query().map_or(path, |it| it.as_str()).to_owned())
}

/// Whether the path is that of one of the page's static files.
fn is_page(path: &str) -> bool {
    let is_word = |it: &str| !it.is_empty() && it.bytes().all(|c| c.is_ascii_alphanumeric());
    let file = path.strip_prefix("/console/");
    path == "/" || file.is_some_and(|file| file.split(['.', '-', '_']).all(is_word))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, host: &str, token: Option<&str>) -> Result<String, u16> {
        let (method, target) = line.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(target).header("host", host);
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let secret = Secret::new(b"right").unwrap();
        admit(&request.body(()).unwrap(), &secret).map_err(|problem| problem.status)
    }

    #[test]
    fn only_the_console_is_forwarded_and_its_data_needs_the_token() {
        for (line, token, expected) in [
            ("GET /?a", None, Ok("/")),
            ("GET /console/main.js", None, Ok("/console/main.js")),
            ("GET /locate?key=a%20b", Some("right"), Ok("/locate?key=a%20b")),
            ("GET /keys?pattern=a*", Some("right"), Ok("/keys?pattern=a*")),
            ("GET /keys/prefixes", Some("right"), Ok("/keys/prefixes")),
            ("GET /keys/value?key=%FF%00", Some("right"), Ok("/keys/value?key=%FF%00")),
            ("GET /keys/value?key=a", None, Err(403)),
            ("GET /keys/download?key=a", Some("right"), Ok("/keys/download?key=a")),
            ("GET /keys/download?key=a", None, Err(403)),
            ("GET /overview", None, Err(403)),
            ("GET /plan?shards=2", Some("wrong"), Err(403)),
            ("POST /scale", Some("right"), Err(405)),
            ("GET /kv/greeting", Some("right"), Err(404)),
            ("GET /overview/../kv/a", Some("right"), Err(404)),
            ("GET /console/../overview", None, Err(404)),
            ("GET /console/..", None, Err(404)),
            ("GET /console/%2e%2e%2foverview", None, Err(404)),
        ] {
            assert_eq!(check(line, "127.0.0.1:9", token), expected.map(str::to_owned), "{line}");
        }
    }

    #[test]
    fn only_loopback_host_names_are_served() {
        for host in ["127.0.0.1:9", "localhost:10", "[::1]:9"] {
            assert!(check("GET /", host, None).is_ok(), "{host}");
        }
        for host in ["", "example.org:9", "localhost.example.org", "127.0.0.1.example.org:9"] {
            assert_eq!(check("GET /overview", host, Some("right")), Err(421), "{host}");
        }
    }
}
