//! Shell. The TLS directories of a local cluster: the user's for the router's ports, and a
//! generated one for internal connections.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use handoff::ClusterId;
use net::{Tls, read_tls_directory};
use shell::clock::unix_seconds;
use tls::{Authority, Files, Mode, Scope, Settings, Validity};

use super::data_dir::DataDir;
use super::ready::{self, TlsHints};
use super::secrets::{PRIVATE, option};
use crate::failure::Failure;
use crate::output::terminal::Terminal;

const YEAR_SECONDS: i64 = 365 * 24 * 60 * 60;
/// Nothing renews the internal certificate during a run, so a start replaces one with less left.
const MIN_REMAINING_SECONDS: i64 = 10 * YEAR_SECONDS;

/// The directory that `--tls-dir` names, as it was at startup.
#[derive(Clone, Debug)]
pub(super) struct PublicTls {
    dir: PathBuf,
    files: Files,
}

impl PublicTls {
    /// Reads and checks the directory. The certificate may be for any name, because only clients
    /// know under which name they reach this machine.
    pub(super) fn open(dir: &Path) -> Result<Self, Failure> {
        let unusable =
            |reason: String| Failure::unavailable(format!("--tls-dir {}: {reason}", dir.display()));
        if matches!(dir.try_exists(), Ok(false)) {
            return Err(unusable(format!(
                "there is no such directory; name one with tls.crt and tls.key, or create them \
                 with `ringkv certs {}`",
                dir.display()
            )));
        }
        let files = read_tls_directory(dir)
            .map_err(|error| Failure::unavailable(format!("--tls-dir: {error}")))?;
        tls::check(&files, Scope::Clients, &[], unix_seconds())
            .map_err(|it| unusable(it.to_string()))?;
        Ok(Self { dir: dir.to_owned(), files })
    }

    /// Whether every client must present a certificate.
    pub(super) fn authenticates_clients(&self) -> bool {
        self.files.requires_certificates(Scope::Clients)
    }

    fn hints(&self, ip: IpAddr) -> TlsHints {
        let chain = tls::certificates(&self.files.certificate).unwrap_or_default();
        let ca_file = match chain[..] {
            _ if !self.files.ca.is_empty() => Some(tls::CA_FILE),
            // A public CA would have added an intermediate, so this one is self-signed.
            [_] => Some(tls::CERTIFICATE_FILE),
            _ => None,
        };
        let covers = |name: &String| {
            tls::check(&self.files, Scope::Clients, std::slice::from_ref(name), unix_seconds())
                .is_ok()
        };
        let host = if ready::is_localhost(ip) { "localhost".to_owned() } else { ip.to_string() };
        let listed = chain.iter().take(1).flat_map(tls::Certificate::dns_names);
        let others = listed.map(|name| name.replace('*', "ringkv"));
        let mut others = others.chain([ip.to_string(), Ipv4Addr::LOCALHOST.to_string()]);
        TlsHints {
            ca_file: ca_file.map(|name| self.dir.join(name)),
            server_name: if covers(&host) { None } else { others.find(covers) },
            requires_client_certificates: !self.files.client_ca.is_empty(),
        }
    }
}

/// The TLS directories of one run. By default, TLS is off.
#[derive(Clone, Debug, Default)]
pub(super) struct Certificates {
    public: Option<PublicTls>,
    internal_dir: Option<PathBuf>,
    /// The settings for the supervisor's own connections.
    pub(super) internal: Tls,
}

impl Certificates {
    /// Provides an internal certificate if there is a public one, and otherwise deletes it.
    pub(super) fn open(
        public: Option<PublicTls>,
        data: &DataDir,
        cluster: ClusterId,
        terminal: &Terminal,
    ) -> Result<Self, Failure> {
        let dir = data.internal_tls();
        let failed = |error: anyhow::Error| {
            Failure::storage(error.context(format!("cannot update {}", dir.display())))
        };
        if public.is_none() {
            if dir.join(tls::KEY_FILE).exists() {
                terminal.eprintln("note: TLS is now off");
                delete_files(&dir).map_err(|error| failed(error.into()))?;
            }
            return Ok(Self::default());
        }
        let name = tls::internal_name(&cluster.to_string(), "local");
        let internal = Tls::new(ensure_internal(&dir, &[name], unix_seconds()).map_err(failed)?);
        Ok(Self { public, internal_dir: Some(dir), internal })
    }

    /// The options for `ringkv node`.
    pub(super) fn host_options(&self) -> impl Iterator<Item = OsString> {
        option("--internal-tls-dir", self.internal_dir.as_ref())
    }

    /// The options for `ringkv router`.
    pub(super) fn router_options(&self) -> impl Iterator<Item = OsString> {
        let dir = self.public.as_ref().map(|public| &public.dir);
        option("--tls-dir", dir).chain(self.host_options())
    }

    /// What clients need to reach the router at `ip` with TLS, or `None` if it does not offer TLS.
    pub(super) fn hints(&self, ip: IpAddr) -> Option<TlsHints> {
        self.public.as_ref().filter(|it| it.files.mode.accepts_tls()).map(|it| it.hints(ip))
    }
}

/// Issues the internal certificate from a new CA, whose key is never stored. Usable files are kept,
/// so that a cluster can start on a full disk. Incomplete ones are not, so they need no fsync.
fn ensure_internal(dir: &Path, names: &[String], now: i64) -> anyhow::Result<Settings> {
    let is_usable = |files: &Files| {
        let is_valid_at = |time| tls::check(files, Scope::Internal, names, time).is_ok();
        files.mode == Mode::Require && is_valid_at(now) && is_valid_at(now + MIN_REMAINING_SECONDS)
    };
    if let Some(files) = read_tls_directory(dir).ok().filter(is_usable) {
        return Ok(Settings::new(&files, Scope::Internal)?);
    }
    // The early start tolerates a clock that is set back.
    let validity =
        Validity { not_before: now - YEAR_SECONDS, not_after: now + 2 * MIN_REMAINING_SECONDS };
    let authority = Authority::generate("ringkv local internal CA", validity)?;
    let identity = authority.issue(names, validity)?;
    let files = Files {
        mode: Mode::Require,
        certificate: identity.certificate.into(),
        key: identity.key.into(),
        ca: authority.certificate_pem().into(),
        client_ca: Vec::new(),
    };
    delete_files(dir)?;
    shell::private_dir::create(dir)?;
    for (name, contents) in files.entries() {
        let file = File::options().write(true).create_new(true).mode(PRIVATE).open(dir.join(name));
        file.and_then(|mut file| file.write_all(&contents)).context(name)?;
    }
    Ok(Settings::new(&files, Scope::Internal)?)
}

/// Deletes the TLS files, and the directory unless it holds anything else.
fn delete_files(dir: &Path) -> io::Result<()> {
    for name in tls::FILE_NAMES {
        match fs::remove_file(dir.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    let _ = fs::remove_dir(dir);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn the_internal_certificate_is_private_and_kept_while_it_is_usable() {
        let root = tempfile::tempdir().expect("a directory");
        let dir = root.path().join("internal-tls");
        let digest = |cluster: &str, time| {
            let settings = ensure_internal(&dir, &[tls::internal_name(cluster, "local")], time);
            settings.expect("issued").digest().to_owned()
        };
        let first = digest("a", unix_seconds());
        for file in fs::read_dir(&dir).expect("created") {
            let mode = file.and_then(|it| it.metadata()).expect("a file").permissions().mode();
            assert_eq!(mode & 0o777, PRIVATE);
        }
        assert_eq!(digest("a", unix_seconds() + YEAR_SECONDS), first);
        fs::write(dir.join(tls::KEY_FILE), "").expect("truncated");
        let repaired = digest("a", unix_seconds());
        assert_ne!(repaired, first);
        let renamed = digest("b", unix_seconds());
        assert_ne!(renamed, repaired);
        assert_ne!(digest("b", unix_seconds() + MIN_REMAINING_SECONDS + YEAR_SECONDS), renamed);
    }

    #[test]
    fn the_hints_name_something_that_the_certificate_covers() {
        let validity = Validity { not_before: 0, not_after: unix_seconds() + YEAR_SECONDS };
        let authority = Authority::generate("test", validity).expect("a CA");
        for (name, ip, expected) in [
            ("localhost", [127, 0, 0, 1], None),
            ("10.0.0.1", [10, 0, 0, 1], None),
            ("localhost", [10, 0, 0, 1], Some("localhost")),
            ("127.0.0.1", [127, 0, 0, 1], Some("127.0.0.1")),
            ("*.kv.example", [127, 0, 0, 1], Some("ringkv.kv.example")),
        ] {
            let identity = authority.issue(&[name.to_owned()], validity).expect("issued");
            let (certificate, key) = (identity.certificate.into(), identity.key.into());
            let ca = authority.certificate_pem().into();
            let files = Files { mode: Mode::Require, certificate, key, ca, ..Files::off() };
            let hints = PublicTls { dir: "certs".into(), files }.hints(ip.into());
            assert_eq!(hints.server_name.as_deref(), expected, "{name}");
            assert_eq!(hints.ca_file, Some("certs/ca.crt".into()));
        }
    }
}
