//! Pure. Turns certificate and key files into rustls configurations.

use std::fmt;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use rustls::{ALL_VERSIONS, ClientConfig, ServerConfig, SupportedProtocolVersion};
use serde::{Deserialize, Serialize};

use crate::certificate::{self, Certificate, Validity, chain_validity, issuing_ca};
use crate::error::{Cause, Error};
use crate::files::{CA_FILE, CERTIFICATE_FILE, CLIENT_CA_FILE, Files, KEY_FILE};
use crate::key::{Credentials, Named};
use crate::mode::{Mode, Scope};
use crate::verifier::{PROVIDER, Verifier};

const INTERNAL_SUFFIX: &str = ".ringkv.internal";

type Versions = &'static [&'static SupportedProtocolVersion];

/// The DNS name in the internal certificate of a cluster. It is never resolved.
pub fn internal_name(cluster: &str, namespace: &str) -> String {
    format!("{cluster}.{namespace}{INTERNAL_SUFFIX}")
}

/// What a process has loaded for one scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The mode in use.
    pub mode: Mode,
    /// The [`Files::digest`] of the files in use.
    pub digest: String,
    /// The validity of the certificate chain, unless the mode is off.
    pub validity: Option<Validity>,
}

/// The response to `GET /tls`. A scope is absent if the process has no directory for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reports {
    /// The internal scope.
    pub internal: Option<Report>,
    /// The clients' scope, which only routers have.
    pub clients: Option<Report>,
}

/// The parsed contents of a TLS directory.
#[derive(Clone)]
pub struct Settings {
    scope: Scope,
    mode: Mode,
    digest: String,
    requires_certificates: bool,
    pub(crate) chain: Vec<Certificate>,
    /// The CAs in `ca.crt`.
    pub(crate) trust: Option<Arc<Verifier>>,
    server: Option<Arc<ServerConfig>>,
    client: Option<(Arc<ClientConfig>, ServerName<'static>)>,
}

impl Settings {
    /// The settings without TLS.
    pub fn off(scope: Scope) -> Self {
        Self {
            scope,
            mode: Mode::Off,
            digest: Files::off().digest(),
            requires_certificates: false,
            chain: Vec::new(),
            trust: None,
            server: None,
            client: None,
        }
    }

    /// Parses `files`. Unlike [`check`](crate::check()), it ignores dates and issuers.
    ///
    /// # Errors
    /// If a file that the mode and scope need is missing or unreadable, the key does not match the
    /// certificate, or an internal certificate does not name a cluster.
    pub fn new(files: &Files, scope: Scope) -> Result<Self, Error> {
        if files.mode == Mode::Off {
            return Ok(Self::off(scope));
        }
        let own =
            Credentials::read((&files.certificate, CERTIFICATE_FILE), (&files.key, KEY_FILE))?;
        let (trust, server, client) = match scope {
            Scope::Clients => {
                let optional = |file: Named<'_>| {
                    (!file.0.is_empty()).then(|| verifier(file, None)).transpose()
                };
                let callers = optional((&files.client_ca, CLIENT_CA_FILE))?;
                (optional((&files.ca, CA_FILE))?, server(ALL_VERSIONS, &own, callers)?, None)
            }
            Scope::Internal => {
                const VERSIONS: Versions = &[&TLS13];
                let name = cluster_name(&own.leaf).map_err(|c| c.in_file(CERTIFICATE_FILE))?;
                let peers = verifier((&files.ca, CA_FILE), Some(name.to_str().into_owned()))?;
                let mut client = client(VERSIONS, Some(&own), peers.clone())?;
                client.resumption = Resumption::disabled();
                let server = server(VERSIONS, &own, Some(peers.clone()))?;
                (Some(peers), server, Some((Arc::new(client), name)))
            }
        };
        let (mode, digest, server) = (files.mode, files.digest(), Some(Arc::new(server)));
        let requires_certificates = files.requires_certificates(scope);
        Ok(Self {
            scope,
            mode,
            digest,
            requires_certificates,
            chain: own.chain,
            trust,
            server,
            client,
        })
    }

    /// Which connections use TLS.
    pub const fn mode(&self) -> Mode {
        self.mode
    }

    /// Whether every client must present a certificate.
    pub const fn requires_certificates(&self) -> bool {
        self.requires_certificates
    }

    /// The connections that these settings are for.
    pub const fn scope(&self) -> Scope {
        self.scope
    }

    /// The [`Files::digest`] of the files that these settings came from.
    pub fn digest(&self) -> &str {
        &self.digest
    }

    /// The period in which the whole certificate chain is valid, unless the mode is off.
    pub fn validity(&self) -> Option<Validity> {
        chain_validity(&self.chain)
    }

    /// The validity of the chain's CA, if that is in `ca.crt`.
    pub fn ca_validity(&self) -> Option<Validity> {
        issuing_ca(&self.chain, &self.trust.as_ref()?.cas).map(Certificate::validity)
    }

    /// The configuration for accepting connections, unless the mode is off.
    pub fn server(&self) -> Option<Arc<ServerConfig>> {
        self.server.clone()
    }

    /// The configuration and the name for dialling the cluster's other processes. It exists in the
    /// internal scope unless the mode is off; [`Mode::dials_tls`] says whether to use it.
    pub fn client(&self) -> Option<(Arc<ClientConfig>, ServerName<'static>)> {
        self.client.clone()
    }

    /// The cluster's name in lower case, in the internal scope unless the mode is off.
    pub fn internal_name(&self) -> Option<&str> {
        match &self.client {
            Some((_, ServerName::DnsName(name))) => Some(name.as_ref()),
            _ => None,
        }
    }

    /// What `GET /tls` says about these settings.
    pub fn report(&self) -> Report {
        Report { mode: self.mode, digest: self.digest.clone(), validity: self.validity() }
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("scope", &self.scope)
            .field("mode", &self.mode)
            .field("digest", &self.digest)
            .finish_non_exhaustive()
    }
}

/// The configuration for a client outside the cluster. It trusts the certificates in the PEM file
/// `ca`, or else the public CAs, and presents `identity`, a certificate chain and its key.
///
/// # Errors
/// If a file is unreadable, the key does not match the certificate, or that has version 1.
pub fn client_config(
    ca: Option<&[u8]>,
    identity: Option<(&[u8], &[u8])>,
) -> Result<Arc<ClientConfig>, Error> {
    let servers = match ca {
        Some(pem) => verifier((pem, "the CA file"), None)?,
        None => public_verifier(Vec::new())?,
    };
    client_with_identity(servers, identity)
}

/// Like [`client_config`], but trusts `extra_cas` in addition to the public CAs.
///
/// # Errors
/// A CA, the client certificate or its key is unusable.
pub fn public_client_config(
    extra_cas: Vec<Certificate>,
    identity: Option<(&[u8], &[u8])>,
) -> Result<Arc<ClientConfig>, Error> {
    client_with_identity(public_verifier(extra_cas)?, identity)
}

fn public_verifier(mut cas: Vec<Certificate>) -> Result<Arc<Verifier>, Error> {
    let public = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
    cas.extend(public.filter_map(|der| Certificate::from_der(der).ok()));
    Verifier::new(cas, None).map_err(|cause| cause.in_file("the list of trusted CAs"))
}

fn client_with_identity(
    servers: Arc<Verifier>,
    identity: Option<(&[u8], &[u8])>,
) -> Result<Arc<ClientConfig>, Error> {
    let own = identity.map(|(chain, key)| {
        let file = "the client certificate file";
        let own = Credentials::read((chain, file), (key, "the client key file"))?;
        if own.leaf.has_version { Ok(own) } else { Err(Cause::Version1.in_file(file)) }
    });
    client(ALL_VERSIONS, own.transpose()?.as_ref(), servers).map(Arc::new)
}

fn verifier((pem, file): Named<'_>, cluster: Option<String>) -> Result<Arc<Verifier>, Error> {
    Verifier::new(certificate::read(pem, file)?, cluster).map_err(|cause| cause.in_file(file))
}

fn cluster_name(leaf: &Certificate) -> Result<ServerName<'static>, Cause> {
    if !leaf.has_version {
        return Err(Cause::Version1);
    }
    let names = leaf.dns_names().into_iter().map(|name| name.to_ascii_lowercase());
    let mut names = names.filter(|name| name.ends_with(INTERNAL_SUFFIX));
    match (names.next(), names.next()) {
        (Some(name), None) => ServerName::try_from(name).map_err(|_| Cause::NoInternalName),
        _ => Err(Cause::NoInternalName),
    }
}

fn server(
    versions: Versions,
    own: &Credentials,
    clients: Option<Arc<Verifier>>,
) -> Result<ServerConfig, Error> {
    let builder = ServerConfig::builder_with_provider(PROVIDER.clone())
        .with_protocol_versions(versions)
        .map_err(|error| unusable(&error))?;
    let is_mutual = clients.is_some();
    let builder = match clients {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(own.resolver.clone());
    config.ignore_client_order = true;
    if is_mutual {
        // A resumed session would skip the check of a certificate that has since expired.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(config)
}

fn client(
    versions: Versions,
    own: Option<&Credentials>,
    servers: Arc<Verifier>,
) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_protocol_versions(versions)
        .map_err(|error| unusable(&error))?
        .dangerous()
        .with_custom_certificate_verifier(servers);
    Ok(match own {
        Some(own) => builder.with_client_cert_resolver(own.resolver.clone()),
        None => builder.with_no_client_auth(),
    })
}

fn unusable(error: &rustls::Error) -> Error {
    Cause::Unusable(error.to_string()).in_file(CERTIFICATE_FILE)
}
