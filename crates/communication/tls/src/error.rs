//! Pure. What can be wrong with a certificate or key file, and how to repair it.

use rustls::CertificateError;
use shell::text::TextError;

/// A problem with one file. The message never contains key material.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file} {cause}")]
pub struct Error {
    /// The file's name in a TLS directory, or a description such as "the CA file".
    pub file: &'static str,
    /// What is wrong with it.
    pub cause: Cause,
}

/// What is wrong with a file. Each message continues a sentence that starts with the file's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Cause {
    #[error("is missing or empty; it must hold {0} in PEM format")]
    Missing(&'static str),
    #[error("is larger than {0} bytes; remove everything but the certificates or the key")]
    TooLarge(usize),
    #[error("cannot be read: {0}")]
    Text(#[from] TextError),
    #[error("must be one of off, accept, use and require")]
    UnknownMode,
    #[error("is in DER format; convert it to PEM with `openssl {0} -inform der -in FILE`")]
    Der(&'static str),
    #[error("is a PKCS#12 archive; convert it to PEM with `openssl pkcs12 -nodes -in FILE`")]
    Pkcs12,
    #[error("is a PKCS#7 bundle; convert it with `openssl pkcs7 -print_certs -in FILE`")]
    Pkcs7,
    #[error("is base64 of a PEM file; decode it with `base64 -d`")]
    EncodedTwice,
    #[error("has a PEM block that is cut off or damaged; copy the whole file again")]
    Damaged,
    #[error("contains no certificate; it needs a PEM block labelled CERTIFICATE")]
    NoCertificate,
    #[error("contains a certificate request; use the certificate that the CA issued for it")]
    Request,
    #[error("contains a private key but no certificate; check whether the files are swapped")]
    KeyForCertificate,
    #[error("contains a certificate but no private key; check whether the files are swapped")]
    CertificateForKey,
    #[error("contains no private key; it needs a PKCS#8, PKCS#1 or SEC1 key in PEM format")]
    NoKey,
    #[error("contains several private keys; keep only the one that belongs to the certificate")]
    SeveralKeys,
    #[error("is encrypted; remove the passphrase with `openssl pkey -in FILE -out NEW_FILE`")]
    EncryptedKey,
    #[error(
        "contains an unsupported or damaged key; use RSA with 2048 to 4096 bits, ECDSA with the \
         named curve P-256 or P-384, or Ed25519"
    )]
    UnsupportedKey,
    #[error(
        "does not match the certificate in {0}; use the key that the certificate was issued for"
    )]
    MismatchedKey(&'static str),
    #[error(
        "is in the wrong order: the certificate for the key is number {0}; put it first, followed \
         by its issuers"
    )]
    WrongOrder(usize),
    #[error("contains a certificate that is not valid X.509; copy the file again, or reissue it")]
    Malformed,
    #[error(
        "is an X.509 version 1 certificate; reissue it as version 3, with a subject alternative \
         name (`openssl x509 -req` needs `-extfile` for that)"
    )]
    Version1,
    #[error(
        "has no subject alternative name for {0}, and the common name does not count; reissue it \
         with that name"
    )]
    MissingName(String),
    #[error(
        "must have exactly one subject alternative name of the form \
         <cluster>.<namespace>.ringkv.internal, without a wildcard; reissue it with that name"
    )]
    NoInternalName,
    #[error("does not allow {0} authentication; reissue it with the extended key usage {0}Auth")]
    MissingUsage(&'static str),
    #[error("expired at {}; renew it", timestamp(*.0))]
    Expired(i64),
    #[error("is not valid before {}; check the clock, or wait until then", timestamp(*.0))]
    NotYetValid(i64),
    #[error(
        "was not issued by a CA in ca.crt; append any intermediate certificates to it, or put its \
         CA in ca.crt"
    )]
    UnknownIssuer,
    #[error(
        "starts with a CA certificate; issue a certificate with that CA, or put the same \
         certificate in ca.crt"
    )]
    CaAsLeaf,
    #[error(
        "has an unsupported signature, such as ECDSA with SHA-512 or from a P-521 key; have it \
         signed with SHA-256 or SHA-384, by a CA with an RSA, P-256, P-384 or Ed25519 key"
    )]
    UnsupportedSignature,
    #[error("cannot be used ({0}); reissue it")]
    Unusable(String),
    #[error("is not a CA that ringkv generated; remove it to have a new one generated")]
    ForeignAuthority,
    #[error("cannot be issued for {0:?}; use a DNS name or an IP address, without a port")]
    InvalidName(String),
    #[error("cannot be issued for that period; it must lie between the years 1970 and 9999")]
    InvalidPeriod,
    #[error("could not be generated ({0}); try again")]
    Generation(String),
}

impl Cause {
    /// Why a handshake refused the peer's certificate, where rustls has no readable message.
    pub fn of_handshake(error: &rustls::Error) -> Option<Self> {
        let rustls::Error::InvalidCertificate(error) = error else { return None };
        match error {
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                Some(Self::UnsupportedSignature)
            }
            CertificateError::Other(other) => {
                matches!(other.0.downcast_ref(), Some(webpki::Error::UnsupportedCertVersion))
                    .then_some(Self::Version1)
            }
            _ => None,
        }
    }

    pub(crate) const fn in_file(self, file: &'static str) -> Error {
        Error { file, cause: self }
    }
}

fn timestamp(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds)
        .map_or_else(|_| format!("Unix time {seconds}"), |time| time.to_string())
}
