//! Pure. The contents of a TLS directory, which has the layout of a Kubernetes Secret.

use std::fmt;

use data_encoding::HEXLOWER;
use ring_crypto::digest::{Context, SHA256};
use shell::text;

use crate::certificate::certificates;
use crate::error::{Cause, Error};
use crate::mode::{Mode, Scope};

/// The file with the [`Mode`]. Without it, TLS is required.
pub const MODE_FILE: &str = "mode";
/// The file with the certificate, followed by its issuers.
pub const CERTIFICATE_FILE: &str = "tls.crt";
/// The file with the private key.
pub const KEY_FILE: &str = "tls.key";
/// The file with the CAs that issue the cluster's certificates.
pub const CA_FILE: &str = "ca.crt";
/// The file with the CAs that issue client certificates. It makes those mandatory.
pub const CLIENT_CA_FILE: &str = "client-ca.crt";
/// All files of a TLS directory.
pub const FILE_NAMES: [&str; 5] = [MODE_FILE, CERTIFICATE_FILE, KEY_FILE, CA_FILE, CLIENT_CA_FILE];
/// The size limit for each file, which is also the limit for a whole Secret.
pub const MAX_FILE_BYTES: usize = 1 << 20;

const DIGEST_BYTES: usize = 8;

/// The files of a TLS directory, not yet parsed. An absent file is empty.
#[derive(Clone, PartialEq, Eq)]
pub struct Files {
    /// The value in [`MODE_FILE`].
    pub mode: Mode,
    /// The contents of [`CERTIFICATE_FILE`].
    pub certificate: Vec<u8>,
    /// The contents of [`KEY_FILE`].
    pub key: Vec<u8>,
    /// The contents of [`CA_FILE`].
    pub ca: Vec<u8>,
    /// The contents of [`CLIENT_CA_FILE`].
    pub client_ca: Vec<u8>,
}

impl Files {
    /// A directory that switches TLS off.
    pub const fn off() -> Self {
        Self {
            mode: Mode::Off,
            certificate: Vec::new(),
            key: Vec::new(),
            ca: Vec::new(),
            client_ca: Vec::new(),
        }
    }

    /// Whether every client of this scope must present a certificate.
    pub fn requires_certificates(&self, scope: Scope) -> bool {
        self.mode == Mode::Require && (scope == Scope::Internal || !self.client_ca.is_empty())
    }

    /// Collects the files from `entry`, which returns the contents of a file if it exists.
    ///
    /// # Errors
    /// If a file is too large, the mode is unknown, or [`CLIENT_CA_FILE`] exists but is empty.
    pub fn from_entries(mut entry: impl FnMut(&str) -> Option<Vec<u8>>) -> Result<Self, Error> {
        let mut read = |name| match entry(name) {
            Some(bytes) if bytes.len() > MAX_FILE_BYTES => {
                Err(Cause::TooLarge(MAX_FILE_BYTES).in_file(name))
            }
            // A file that is being rewritten is briefly empty, which must not admit everyone.
            Some(bytes) if bytes.is_empty() && name == CLIENT_CA_FILE => {
                Err(Cause::NoCertificate.in_file(name))
            }
            bytes => Ok(bytes),
        };
        let mode = read(MODE_FILE)?.map(|mode| {
            text::decode(&mode).map_err(|it| Cause::Text(it).in_file(MODE_FILE))?.trim().parse()
        });
        Ok(Self {
            mode: mode.transpose()?.unwrap_or(Mode::Require),
            certificate: read(CERTIFICATE_FILE)?.unwrap_or_default(),
            key: read(KEY_FILE)?.unwrap_or_default(),
            ca: read(CA_FILE)?.unwrap_or_default(),
            client_ca: read(CLIENT_CA_FILE)?.unwrap_or_default(),
        })
    }

    /// The name and contents of each file that is present. The mode always is.
    pub fn entries(&self) -> Vec<(&'static str, Vec<u8>)> {
        let mode = self.mode.as_str().as_bytes();
        let contents = [mode, &self.certificate, &self.key, &self.ca, &self.client_ca];
        let entries = FILE_NAMES.into_iter().zip(contents.map(<[u8]>::to_vec));
        entries.filter(|(_, bytes)| !bytes.is_empty()).collect()
    }

    /// A short hash of the mode and of the certificates in use, in hexadecimal. It is safe to
    /// publish: it never depends on a key, even one that shares a file with a certificate.
    pub fn digest(&self) -> String {
        let mut hash = Context::new(&SHA256);
        hash.update(self.mode.as_str().as_bytes());
        if self.mode.accepts_tls() {
            for file in [&self.certificate, &self.ca, &self.client_ca] {
                // DER is self-delimiting, and no certificate starts with this separator.
                hash.update(&[0]);
                for certificate in certificates(file).unwrap_or_default() {
                    hash.update(&certificate.der);
                }
            }
        }
        short_hex(hash.finish().as_ref())
    }
}

impl fmt::Debug for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Files")
            .field("mode", &self.mode)
            .field("digest", &self.digest())
            .finish_non_exhaustive()
    }
}

/// The start of a hash, in hexadecimal.
pub(crate) fn short_hex(hash: &[u8]) -> String {
    HEXLOWER.encode(hash.get(..DIGEST_BYTES).unwrap_or(hash))
}
