//! Pure. Private keys, and the certificate chains that they belong to.

use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::certificate::{self, Certificate};
use crate::error::{Cause, Error};
use crate::pem;

/// A file's contents, and its name for errors.
pub(crate) type Named<'a> = (&'a [u8], &'static str);

/// A certificate chain, with the private key of its first certificate.
pub(crate) struct Credentials {
    pub(crate) leaf: Certificate,
    /// Starts with `leaf`.
    pub(crate) chain: Vec<Certificate>,
    pub(crate) resolver: Arc<SingleCertAndKey>,
}

impl Credentials {
    /// Reads both files, and checks that they belong together. If the key file is empty, the key
    /// may be in the certificate file.
    pub(crate) fn read(
        (chain_pem, chain_file): Named<'_>,
        (key_pem, key_file): Named<'_>,
    ) -> Result<Self, Error> {
        let chain = certificate::read(chain_pem, chain_file)?;
        let key = match key_pem {
            [] => private_key(chain_pem).map_err(|cause| match cause {
                Cause::CertificateForKey => Cause::Missing("the private key").in_file(key_file),
                cause => cause.in_file(chain_file),
            }),
            _ => private_key(key_pem).map_err(|cause| cause.in_file(key_file)),
        }?;
        let key = any_supported_type(&key).map_err(|_| Cause::UnsupportedKey.in_file(key_file))?;

        // rustls can compare the keys too, but not for a version 1 certificate.
        let public_key = key.public_key().map(|der| der.to_vec());
        let matches = |link: &Certificate| Some(&link.public_key) == public_key.as_ref();
        let leaf = match chain.iter().enumerate().find(|(_, link)| matches(link)) {
            Some((0, leaf)) => leaf.clone(),
            Some((index, _)) => return Err(Cause::WrongOrder(index + 1).in_file(chain_file)),
            None => return Err(Cause::MismatchedKey(chain_file).in_file(key_file)),
        };
        let ders = chain.iter().map(|link| link.der.clone()).collect();
        Ok(Self { leaf, chain, resolver: Arc::new(CertifiedKey::new(ders, key).into()) })
    }
}

/// The only private key in a PEM file.
pub(crate) fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, Cause> {
    let blocks = pem::blocks(pem)?;
    let mut keys = blocks.iter().filter(|block| block.is_private_key());
    match (keys.next(), keys.next()) {
        (Some(_), Some(_)) => Err(Cause::SeveralKeys),
        (Some(key), None) if key.is_encrypted() => Err(Cause::EncryptedKey),
        (Some(key), None) => match key.label.as_str() {
            "PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(key.decode()?.into())),
            "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(key.decode()?.into())),
            "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(key.decode()?.into())),
            _ => Err(Cause::UnsupportedKey),
        },
        (None, _) if certificate::certificates(pem).is_ok() => Err(Cause::CertificateForKey),
        (None, _) => Err(Cause::NoKey),
    }
}
