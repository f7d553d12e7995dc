//! Shell. The TLS settings of one scope, which can change while connections are being served.

mod accept;
mod metrics;
mod reload;
mod slots;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::{fmt, io};

use shell::log_limiter::LogLimiter;
use tls::{Mode, Report, Settings};
use tokio::sync::watch;

pub use self::accept::Refused;
pub(crate) use self::metrics::register_metrics;
pub use self::reload::{TlsError, read_tls_directory};
pub use self::slots::MAX_HANDSHAKES;
use self::slots::Slots;
use crate::{Stream, TcpStream, client_tls, connect, connect_stream};

/// A handle to the current TLS settings of one scope. Clones share them. The default is off.
#[derive(Clone, Default)]
pub struct Tls(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// `None` in a process without a TLS directory.
    settings: watch::Sender<Option<Arc<Settings>>>,
    slots: OnceLock<Slots>,
    n_handshake_failures: AtomicU64,
    failure_log: Mutex<LogLimiter>,
    has_reload_failed: AtomicBool,
    /// Whether certificates are the only login, so that no reload may stop requiring them.
    is_only_login: AtomicBool,
}

impl Tls {
    /// Creates a handle whose settings change only through [`Self::replace`].
    pub fn new(settings: Settings) -> Self {
        let tls = Self::default();
        tls.replace(settings);
        tls
    }

    /// Replaces the settings for new connections. Open TLS connections stay.
    pub fn replace(&self, settings: Settings) {
        self.0.settings.send_replace(Some(Arc::new(settings)));
    }

    /// The current mode.
    pub fn mode(&self) -> Mode {
        mode_of(self.0.settings.borrow().as_deref())
    }

    /// Returns whether every client must present a certificate. If so, no reload can change that
    /// from now on, because the caller relies on it in place of a password.
    pub fn rely_on_certificates(&self) -> bool {
        let are_required = self.settings().is_some_and(|it| it.requires_certificates());
        self.0.is_only_login.store(are_required, Relaxed);
        are_required
    }

    /// Describes the current settings. `None` if there never were any.
    pub fn report(&self) -> Option<Report> {
        self.settings().map(|settings| settings.report())
    }

    /// The validity of the loaded certificates, each with its kind: `leaf` or `ca`.
    pub fn validities(&self) -> Vec<(&'static str, tls::Validity)> {
        let Some(settings) = self.settings() else { return Vec::new() };
        let both = [("leaf", settings.validity()), ("ca", settings.ca_validity())];
        both.into_iter().filter_map(|(kind, validity)| Some((kind, validity?))).collect()
    }

    /// Whether the TLS directory is unusable, so that the previous settings are still in use.
    pub fn has_reload_failed(&self) -> bool {
        self.0.has_reload_failed.load(Relaxed)
    }

    /// Completes once the mode no longer allows plaintext. Cancel safe.
    pub async fn plaintext_ends(&self) {
        let mut settings = self.0.settings.subscribe();
        // This cannot fail, because `self` keeps the sender alive.
        let _ = settings.wait_for(|now| !mode_of(now.as_deref()).accepts_plaintext()).await;
    }

    /// Connects to `host:port` over TCP, with TLS if the mode says so.
    ///
    /// # Errors
    /// The connection or the handshake fails. If the server refuses this process's certificate, the
    /// first read fails instead.
    pub async fn connect(&self, address: &str) -> io::Result<Stream> {
        let socket = connect(address).await?;
        if self.mode().dials_tls() { self.handshake(socket).await } else { Ok(socket.into()) }
    }

    /// Like [`Self::connect`], but prefers the local transports. Of those, only an in-memory pipe
    /// can take the place of TLS, because every user of the machine can reach the Unix sockets.
    ///
    /// # Errors
    /// As for [`Self::connect`].
    pub async fn connect_stream(&self, address: &str) -> io::Result<Stream> {
        if !self.mode().dials_tls() {
            return connect_stream(address).await;
        }
        #[cfg(not(feature = "simulation"))]
        if let Some(stream) = crate::local::connect_in_process(address) {
            return Ok(stream);
        }
        self.connect(address).await
    }

    /// Shakes hands as a client, whatever the mode. It never falls back to plaintext.
    pub(crate) async fn handshake(&self, socket: TcpStream) -> io::Result<Stream> {
        let client = self.settings().and_then(|settings| settings.client());
        let (config, name) =
            client.ok_or_else(|| io::Error::other("no internal TLS certificate is loaded"))?;
        client_tls::handshake(config, name, socket).await
    }

    fn settings(&self) -> Option<Arc<Settings>> {
        self.0.settings.borrow().clone()
    }
}

fn mode_of(settings: Option<&Settings>) -> Mode {
    settings.map_or(Mode::Off, Settings::mode)
}

impl fmt::Debug for Tls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Tls").field(&self.mode()).finish()
    }
}

#[cfg(test)]
mod tests;
