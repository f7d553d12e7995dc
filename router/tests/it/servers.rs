//! Runs the servers of a test in the background.

use std::net::SocketAddr;
use std::thread;

use net::Tls;
use net::http::Security;
use tokio::runtime::{Builder, Handle};

/// A loopback address with an ephemeral port.
pub(crate) fn any_port() -> SocketAddr {
    ([127, 0, 0, 1], 0).into()
}

/// Starts a runtime on a background thread that lives as long as the process.
pub(crate) fn background() -> Handle {
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let handle = runtime.handle().clone();
    thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    handle
}

/// Serves HTTP on the given runtime, and returns the address.
pub(crate) fn serve(background: &Handle, routes: axum::Router) -> SocketAddr {
    serve_at(background, any_port(), routes, Tls::default())
}

pub(crate) fn serve_at(
    background: &Handle,
    address: SocketAddr,
    routes: axum::Router,
    internal: Tls,
) -> SocketAddr {
    let listener = std::net::TcpListener::bind(address).expect("a port");
    listener.set_nonblocking(true).expect("a setting");
    let address = listener.local_addr().expect("an address");
    background.spawn(async {
        let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
        let security = Security { internal, clients: None };
        net::http::serve(listener, routes, security, std::future::pending()).await;
    });
    address
}
