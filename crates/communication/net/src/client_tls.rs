//! Shell. The dialing side of a TLS handshake.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::connect_error::explain;
use crate::stream::{BufferedSocket, TlsStream};
use crate::{ConnectError, Stream, TcpStream, connect};

/// How long either side waits for a handshake to complete.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The TLS settings with which a subcommand connects to a server.
#[derive(Clone, Debug)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
    server_name: Option<String>,
}

impl ClientTls {
    /// Servers must have a certificate for `server_name`, or else for the host that is dialed.
    pub const fn new(config: Arc<ClientConfig>, server_name: Option<String>) -> Self {
        Self { config, server_name }
    }

    /// Connects to `host:port` with TLS.
    ///
    /// # Errors
    /// The connection or the [handshake](Self::handshake) fails.
    pub async fn connect(&self, address: &str) -> io::Result<Stream> {
        self.handshake(connect(address).await?, address).await
    }

    /// Secures a new connection to `address`, which has the form `host:port`.
    ///
    /// # Errors
    /// The handshake fails, with [`ErrorKind::InvalidData`] if a certificate or the protocol is at
    /// fault. In TLS 1.3, a refused client certificate fails the first read instead.
    pub async fn handshake(&self, socket: TcpStream, address: &str) -> io::Result<Stream> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = self.server_name.as_deref().unwrap_or(host).trim_matches(['[', ']']);
        let name = ServerName::try_from(name.to_owned()).map_err(|_| {
            let message = format!("{name:?} is no valid server name; use a DNS name or IP address");
            io::Error::new(ErrorKind::InvalidData, message)
        })?;
        handshake(Arc::clone(&self.config), name, socket).await
    }
}

pub(crate) async fn handshake(
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    socket: TcpStream,
) -> io::Result<Stream> {
    // Boxed, so that the futures of plaintext connections stay small.
    let handshake = Box::pin(TlsConnector::from(config).connect(name, BufferedSocket::new(socket)));
    match timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(stream)) => Ok(Stream::Tls(TlsStream::new(stream))),
        Ok(Err(error)) => Err(match error.kind() {
            kind @ (ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                io::Error::new(kind, ConnectError::HandshakeClosed)
            }
            _ => explain(error),
        }),
        Err(_) => Err(io::Error::new(ErrorKind::TimedOut, ConnectError::HandshakeTimeout)),
    }
}
