//! Pure. A certificate authority that issues ECDSA P-256 certificates. Generating a key draws on
//! the operating system's randomness, which is this crate's only side effect.

use std::fmt;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _,
};
use ring_crypto::digest::{SHA256, digest};
use rustls::pki_types::ServerName;
use time::OffsetDateTime;

use crate::certificate::{self, Certificate, Validity};
use crate::error::{Cause, Error};
use crate::files::short_hex;
use crate::key::private_key;

/// The limit of RFC 5280.
const MAX_COMMON_NAME_CHARS: usize = 64;
/// The last second of the year 9999, where X.509 dates end.
const MAX_TIME: i64 = 253_402_300_799;

const CA_CERTIFICATE: &str = "the CA certificate";
const CA_KEY: &str = "the CA key";

/// A certificate and its private key, both in PEM format.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// The certificate, without its CA.
    pub certificate: String,
    /// The key, in PKCS#8.
    pub key: String,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// A self-signed CA with its private key.
pub struct Authority {
    certificate: Certificate,
    common_name: String,
    key: KeyPair,
}

impl Authority {
    /// Generates a CA. Its subject is `common_name` followed by a hash of its key, so that clients
    /// can tell two CAs apart while they trust both.
    ///
    /// # Errors
    /// If X.509 cannot express `validity`, or the system has no randomness.
    pub fn generate(common_name: &str, validity: Validity) -> Result<Self, Error> {
        let generate = || {
            let key = KeyPair::generate().map_err(|error| generation(&error))?;
            let suffix = name_suffix(&key);
            let prefix = common_name.chars().take(MAX_COMMON_NAME_CHARS - suffix.len());
            let common_name = prefix.chain(suffix.chars()).collect::<String>();
            let mut params = params(&common_name, &[], validity)?;
            params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
            params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
            let signed = params.self_signed(&key).map_err(|error| generation(&error))?;
            Ok(Self { certificate: Certificate::from_der(signed.der())?, common_name, key })
        };
        generate().map_err(|cause: Cause| cause.in_file(CA_CERTIFICATE))
    }

    /// Loads a CA from its [`certificate_pem`](Self::certificate_pem) and
    /// [`key_pem`](Self::key_pem).
    ///
    /// # Errors
    /// If they are unreadable, do not match, or did not come from [`generate`](Self::generate).
    pub fn from_pem(certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Result<Self, Error> {
        let certificates = certificate::read(certificate.as_ref(), CA_CERTIFICATE)?;
        let key = private_key(key.as_ref())
            .and_then(|der| KeyPair::try_from(&der).map_err(|_| Cause::UnsupportedKey))
            .map_err(|cause| cause.in_file(CA_KEY))?;
        let certificate = certificates
            .into_iter()
            .find(|certificate| certificate.public_key == key.subject_public_key_info())
            .ok_or(Cause::MismatchedKey(CA_CERTIFICATE).in_file(CA_KEY))?;
        let common_name = only_attribute(&certificate.subject)
            .filter(|name| name.ends_with(&name_suffix(&key)))
            .ok_or(Cause::ForeignAuthority.in_file(CA_CERTIFICATE))?;
        Ok(Self { certificate, common_name, key })
    }

    /// The CA's certificate, for `ca.crt`.
    pub fn certificate_pem(&self) -> String {
        self.certificate.to_pem()
    }

    /// The CA's private key, in PKCS#8.
    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    /// When the CA is valid.
    pub const fn validity(&self) -> Validity {
        self.certificate.validity()
    }

    /// Generates a key, and issues a certificate for it that servers and clients can use. Each of
    /// `names` is a DNS name, a wildcard or an IP address.
    ///
    /// # Errors
    /// If a name is invalid, X.509 cannot express `validity`, or the system has no randomness.
    pub fn issue(&self, names: &[String], validity: Validity) -> Result<Identity, Error> {
        let issue = || {
            let issuer = Issuer::new(params(&self.common_name, &[], validity)?, &self.key);
            let common_name = names.first().filter(|name| name.len() <= MAX_COMMON_NAME_CHARS);
            let mut params = params(common_name.map_or("ringkv", String::as_str), names, validity)?;
            params.is_ca = IsCa::ExplicitNoCa;
            params.use_authority_key_identifier_extension = true;
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
            params.extended_key_usages =
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
            let key = KeyPair::generate().map_err(|error| generation(&error))?;
            let signed = params.signed_by(&key, &issuer).map_err(|error| generation(&error))?;
            Ok(Identity { certificate: signed.pem(), key: key.serialize_pem() })
        };
        issue().map_err(|cause: Cause| cause.in_file("the certificate"))
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("common_name", &self.common_name).finish_non_exhaustive()
    }
}

fn params(
    common_name: &str,
    names: &[String],
    validity: Validity,
) -> Result<CertificateParams, Cause> {
    let is_valid = |name: &str| match name.strip_prefix("*.") {
        Some(domain) => matches!(ServerName::try_from(domain), Ok(ServerName::DnsName(_))),
        None => ServerName::try_from(name).is_ok(),
    };
    if let Some(name) = names.iter().find(|name| !is_valid(name) || name.ends_with('.')) {
        return Err(Cause::InvalidName(name.clone()));
    }
    let Validity { not_before, not_after } = validity;
    if !(0 <= not_before && not_before <= not_after && not_after <= MAX_TIME) {
        return Err(Cause::InvalidPeriod);
    }
    let time = |seconds| OffsetDateTime::from_unix_timestamp(seconds).or(Err(Cause::InvalidPeriod));
    let mut params = CertificateParams::new(names).map_err(|error| generation(&error))?;
    (params.not_before, params.not_after) = (time(not_before)?, time(not_after)?);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params)
}

fn name_suffix(key: &KeyPair) -> String {
    format!(" {}", short_hex(digest(&SHA256, key.public_key_raw()).as_ref()))
}

/// The value in a distinguished name that has a single attribute.
fn only_attribute(name: &[u8]) -> Option<String> {
    let values = yasna::parse_der(name, |reader| {
        reader.read_sequence(|parts| {
            parts.next().collect_set_of(|attribute| {
                attribute.read_sequence(|fields| {
                    let _type = fields.next().read_der()?;
                    fields.next().read_utf8string()
                })
            })
        })
    });
    values.ok()?.pop()
}

fn generation(error: &rcgen::Error) -> Cause {
    Cause::Generation(error.to_string())
}
