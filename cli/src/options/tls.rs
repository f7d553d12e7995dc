//! Shell. The options with which a subcommand verifies a server, and identifies itself to it.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use net::ClientTls;

use crate::failure::Failure;
use crate::output::terminal::Terminal;

/// TLS options for the connections to a server.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct TlsOptions {
    /// File with the CAs to trust for TLS [default: the public CAs and $SSL_CERT_FILE]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// File with a client certificate, if the server requires one
    #[arg(long, value_name = "FILE", requires = "client_key_file")]
    pub(crate) client_cert_file: Option<PathBuf>,
    /// File with the key of the client certificate
    #[arg(long, value_name = "FILE", requires = "client_cert_file")]
    pub(crate) client_key_file: Option<PathBuf>,
    /// Name to expect in the server's certificate, as behind a port-forward [default: the host]
    #[arg(long, value_name = "NAME")]
    pub(crate) server_name: Option<String>,
}

impl TlsOptions {
    /// The name of an option that is set, without its dashes.
    pub(crate) fn any_given(&self) -> Option<&'static str> {
        let options = [
            ("ca-file", self.ca_file.is_some()),
            ("client-cert-file", self.client_cert_file.is_some()),
            ("server-name", self.server_name.is_some()),
        ];
        options.into_iter().find_map(|(name, is_given)| is_given.then_some(name))
    }

    /// Reads the files, and returns the settings for one server.
    pub(crate) fn load(&self) -> Result<ClientTls, Failure> {
        let [tls] = self.load_for("--", [self.server_name.clone()])?;
        Ok(tls)
    }

    /// Reads the files, and returns the settings for each server name. In messages, the names of
    /// the options start with `prefix`.
    pub(crate) fn load_for<const N: usize>(
        &self,
        prefix: &str,
        server_names: [Option<String>; N],
    ) -> Result<[ClientTls; N], Failure> {
        let read = |option: &str, path: &Option<PathBuf>| {
            let Some(path) = path else { return Ok(None) };
            read_pem(path).map(Some).map_err(|error| {
                let path = path.display();
                Failure::unavailable(format!("{prefix}{option}: cannot read {path}: {error}"))
            })
        };
        let ca = read("ca-file", &self.ca_file)?;
        let certificate = read("client-cert-file", &self.client_cert_file)?;
        let key = read("client-key-file", &self.client_key_file)?;
        let identity = certificate.as_deref().zip(key.as_deref());
        let config = match ca {
            Some(ca) => tls::client_config(Some(&ca), identity),
            None => tls::public_client_config(system_cas(), identity),
        };
        let config = config.map_err(Failure::unavailable)?;
        Ok(server_names.map(|name| ClientTls::new(Arc::clone(&config), name)))
    }
}

/// The CAs in `SSL_CERT_FILE`. That variable is often set for other programs, so an unusable file
/// is not an error.
fn system_cas() -> Vec<tls::Certificate> {
    let Some(path) = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()) else {
        return Vec::new();
    };
    let pem = read_pem(Path::new(&path));
    pem.and_then(|pem| tls::certificates(&pem).map_err(io::Error::other)).unwrap_or_else(|error| {
        Terminal::new().eprintln(&format!("note: ignoring SSL_CERT_FILE: {error}"));
        Vec::new()
    })
}

/// Reads a certificate or key file of at most [`tls::MAX_FILE_BYTES`].
fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(tls::MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > tls::MAX_FILE_BYTES {
        return Err(io::Error::other(format!("it {}", tls::Cause::TooLarge(tls::MAX_FILE_BYTES))));
    }
    Ok(bytes)
}
