//! Shell. An HTTP/1.1 server that limits the number of connections, and how long a connection may
//! stay idle or take to send its request headers.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use hyper_util::service::TowerToHyperService;
use shell::open_files::{self, Purpose};
use tokio::time::timeout;
use tower::ServiceExt as _;

use super::security::Security;
use crate::{BoundedListener, Stream, TcpListener};

/// Connections beyond this limit are closed. It leaves room for the clients' connection pools.
const MAX_CONNECTIONS: usize = 4_096;
/// The same limit for a port that only scrapers use.
const MAX_SCRAPERS: usize = 64;
/// Timeout for request headers, including the idle time before them. It exceeds the clients' idle
/// timeouts, so that a connection is not closed just as it is being reused.
const HEADER_TIMEOUT: Duration = Duration::from_secs(75);

/// The client's address, if known. It is in the extensions of every request.
#[derive(Clone, Copy, Debug)]
pub struct PeerAddress(pub Option<SocketAddr>);

/// The common name in the client's verified certificate. It is in the extensions of each request of
/// such a client.
#[derive(Clone, Debug)]
pub struct CertificateName(pub String);

/// It is in the extensions of every request that has arrived over TLS.
#[derive(Clone, Copy, Debug)]
pub struct Encrypted;

/// Serves until `stop` completes, then waits for the requests in flight.
pub async fn serve(
    listener: TcpListener,
    routes: Router,
    security: Security,
    stop: impl Future<Output = ()>,
) {
    let server = Server::new(routes, security, HEADER_TIMEOUT);
    serve_with_limits(listener, server, stop, max_connections()).await;
}

/// Like [`serve`], but executes a request that has arrived even if its client closes the connection
/// without waiting for the response.
pub async fn serve_with_half_close(
    listener: TcpListener,
    routes: Router,
    security: Security,
    stop: impl Future<Output = ()>,
) {
    let mut server = Server::new(routes, security, HEADER_TIMEOUT);
    server.http.half_close(true);
    serve_with_limits(listener, server, stop, max_connections()).await;
}

/// Serves `routes` and nothing else, in plaintext, to a few connections at a time. Never returns.
pub async fn serve_scrapers(listener: TcpListener, routes: Router) {
    let mut server = Server::new(routes, Security::default(), HEADER_TIMEOUT);
    server.is_routes_only = true;
    let max_connections = open_files::cap_to_quota(MAX_SCRAPERS, Purpose::Scrapes);
    serve_with_limits(listener, server, std::future::pending(), max_connections).await;
}

fn max_connections() -> usize {
    open_files::cap_to_quota(MAX_CONNECTIONS, Purpose::Requests)
}

/// What all connections of a listener share.
struct Server {
    routes: Router,
    security: Security,
    /// Whether to omit `GET /tls`.
    is_routes_only: bool,
    http: http1::Builder,
    header_timeout: Duration,
}

impl Server {
    fn new(routes: Router, security: Security, header_timeout: Duration) -> Self {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(header_timeout);
        Self { routes, security, is_routes_only: false, http, header_timeout }
    }
}

async fn serve_with_limits(
    listener: TcpListener,
    server: Server,
    stop: impl Future<Output = ()>,
    max_connections: usize,
) {
    let mut listener = BoundedListener::new(listener, "HTTP", max_connections);
    let (graceful, mut stop) = (GracefulShutdown::new(), pin!(stop));
    let (server, (drain, token)) = (Arc::new(server), shell::drain::channel());
    loop {
        let (socket, mut permit) = tokio::select! {
            accepted = listener.accept() => accepted,
            () = &mut stop => break,
        };
        let (server, watcher, token) = (Arc::clone(&server), graceful.watcher(), token.clone());
        shell::task::spawn(async move {
            // With TLS on, the wait for the first byte comes before hyper starts its timer.
            let accept = server.security.accept(socket, &mut permit);
            let accepted = tokio::select! {
                biased;
                accepted = timeout(server.header_timeout, accept) => accepted.ok().flatten(),
                () = token.signaled() => None,
            };
            if let Some(stream) = accepted {
                serve_connection(&server, stream, watcher).await;
            }
        });
    }
    drop(listener);
    drain.start();
    graceful.shutdown().await;
}

async fn serve_connection(server: &Arc<Server>, stream: Stream, watcher: Watcher) {
    let is_tls = stream.is_tls();
    let peer = PeerAddress(stream.peer_addr().ok());
    let name = server.security.client_name(&stream).map(CertificateName);
    let service = TowerToHyperService::new(tower::service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer);
        if let Some(name) = &name {
            request.extensions_mut().insert(name.clone());
        }
        if is_tls {
            request.extensions_mut().insert(Encrypted);
        }
        let server = Arc::clone(server);
        async move {
            if server.is_routes_only {
                return server.routes.clone().oneshot(request).await;
            }
            server.security.respond(&server.routes, request, is_tls).await
        }
    }));
    let connection = server.http.serve_connection(TokioIo::new(stream), service);
    if let Err(error) = watcher.watch(connection).await {
        tracing::debug!(%error, "HTTP connection failed");
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tls::{Authority, Files, Mode, Scope, Settings, Validity};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::{TcpStream, Tls};

    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: here\r\nconnection: close\r\n\r\n";

    async fn start(
        security: Security,
        max_connections: usize,
        header_timeout: Duration,
    ) -> (SocketAddr, shell::drain::Drain) {
        let (drain, token) = shell::drain::channel();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let routes = Router::new().route("/", get(async || "here\n"));
        let stop = async move { token.signaled().await };
        let server = Server::new(routes, security, header_timeout);
        tokio::spawn(serve_with_limits(listener, server, stop, max_connections));
        (address, drain)
    }

    /// Sends the bytes and returns everything received until the server closes the connection.
    async fn exchange(address: SocketAddr, bytes: &[u8]) -> String {
        let mut stream = TcpStream::connect(address).await.expect("a connection");
        stream.write_all(bytes).await.expect("sent");
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response).await;
        String::from_utf8(response).expect("text")
    }

    #[tokio::test]
    async fn a_header_timeout_closes_the_connection() {
        let (address, _drain) = start(Security::default(), 9, Duration::from_millis(10)).await;
        for head in [&b""[..], b"GET / HTTP/1.1\r\nx-slow: "] {
            let response = exchange(address, head).await;
            assert!(!response.contains("200"), "{response}");
        }
        // On a busy machine, a complete request can miss so short a timeout too.
        while !exchange(address, REQUEST).await.ends_with("here\n") {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_silent_connection_times_out_while_tls_is_optional() {
        let validity = Validity { not_before: 1_000_000_000, not_after: 2_000_000_000 };
        let authority = Authority::generate("test", validity).expect("a CA");
        let identity = authority.issue(&["here".to_owned()], validity).expect("a certificate");
        let (certificate, key) = (identity.certificate.into(), identity.key.into());
        let files = Files { mode: Mode::Accept, certificate, key, ..Files::off() };
        let clients = Some(Tls::new(Settings::new(&files, Scope::Clients).expect("valid files")));
        let security = Security { clients, ..Security::default() };
        let (address, _drain) = start(security, 9, Duration::from_millis(10)).await;
        assert_eq!(exchange(address, b"").await, "");
    }

    #[tokio::test]
    async fn connections_are_bounded() {
        let (address, _drain) = start(Security::default(), 1, HEADER_TIMEOUT).await;
        let mut first = TcpStream::connect(address).await.expect("a connection");
        first.write_all(b"GET / HTTP/1.1\r\nhost: here\r\n\r\n").await.expect("sent");
        let mut byte = [0];
        first.read_exact(&mut byte).await.expect("a response");
        assert_eq!(exchange(address, b"").await, "");
        drop(first);
        while !exchange(address, REQUEST).await.ends_with("here\n") {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn scrapers_are_bounded() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        tokio::spawn(serve_scrapers(listener, Router::new().route("/", get(async || "here\n"))));
        let mut idle = Vec::new();
        for _ in 0..MAX_SCRAPERS {
            idle.push(TcpStream::connect(address).await.expect("a connection"));
        }
        assert_eq!(exchange(address, b"").await, "");
        drop(idle);
        while !exchange(address, REQUEST).await.ends_with("here\n") {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn the_server_stops_on_request() {
        let (drain, token) = shell::drain::channel();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let served = serve(listener, Router::new(), Security::default(), token.signaled());
        drain.start();
        served.await;
    }
}
