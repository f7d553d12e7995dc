//! Pure. X.509 certificates, and the few fields that ringkv reads from them.

use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use webpki::EndEntityCert;
use yasna::models::{GeneralizedTime, TaggedDerValue, UTCTime};
use yasna::tags::{
    TAG_BMPSTRING, TAG_GENERALIZEDTIME, TAG_TELETEXSTRING, TAG_UNIVERSALSTRING, TAG_UTCTIME,
};
use yasna::{ASN1Error, ASN1ErrorKind, ASN1Result, BERReader, PCBit, Tag};

use crate::der::is_well_formed;
use crate::error::{Cause, Error};
use crate::pem::{self, Block};

const LABEL: &str = "CERTIFICATE";

/// The period in which a certificate is valid, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validity {
    /// The start, in Unix seconds.
    pub not_before: i64,
    /// The end, in Unix seconds.
    pub not_after: i64,
}

impl Validity {
    /// Whether `now`, in Unix seconds, lies in the period.
    pub const fn contains(self, now: i64) -> bool {
        self.not_before <= now && now <= self.not_after
    }

    pub(crate) const fn check(self, now: i64) -> Result<(), Cause> {
        if now > self.not_after {
            Err(Cause::Expired(self.not_after))
        } else if now < self.not_before {
            Err(Cause::NotYetValid(self.not_before))
        } else {
            Ok(())
        }
    }
}

/// An X.509 certificate of any version. Its signature has not been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub(crate) der: CertificateDer<'static>,
    /// False for version 1, which has no extensions and which webpki does not read.
    pub(crate) has_version: bool,
    pub(crate) issuer: Vec<u8>,
    pub(crate) subject: Vec<u8>,
    /// The DER of the SubjectPublicKeyInfo.
    pub(crate) public_key: Vec<u8>,
    validity: Validity,
}

impl Certificate {
    pub(crate) fn from_der(der: &[u8]) -> Result<Self, Cause> {
        if !is_well_formed(der) {
            return Err(Cause::Malformed);
        }
        let certificate = yasna::parse_der(der, |reader| {
            reader.read_sequence(|fields| {
                let certificate = read_signed_part(fields.next(), der)?;
                let (_algorithm, _signature) =
                    (fields.next().read_der()?, fields.next().read_der()?);
                Ok(certificate)
            })
        });
        certificate.map_err(|_| Cause::Malformed)
    }

    /// The certificate as one PEM block, with a final line break.
    pub fn to_pem(&self) -> String {
        pem::encode(LABEL, &self.der)
    }

    /// When the certificate is valid.
    pub const fn validity(&self) -> Validity {
        self.validity
    }

    /// The DNS names among the subject alternative names, including wildcards.
    pub fn dns_names(&self) -> Vec<String> {
        EndEntityCert::try_from(&self.der)
            .map(|parsed| parsed.valid_dns_names().map(str::to_owned).collect())
            .unwrap_or_default()
    }
}

/// The common name in the subject of a certificate, unless it has several or none.
pub fn common_name(der: &[u8]) -> Option<String> {
    const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];
    let mut names = Vec::new();
    let mut read_attribute = |attribute: BERReader<'_, '_>| {
        attribute.read_sequence(|fields| {
            let (kind, value) = (fields.next().read_oid()?, fields.next().read_tagged_der()?);
            if *kind.components() == COMMON_NAME {
                names.push(value);
            }
            Ok(())
        })
    };
    let subject = Certificate::from_der(der).ok()?.subject;
    yasna::parse_der(&subject, |name| {
        name.read_sequence_of(|part| part.read_set_of(&mut read_attribute))
    })
    .ok()?;
    let [name] = names.as_slice() else { return None };
    directory_string(name)
}

/// Decodes any form of a DirectoryString (RFC 5280, section 4.1.2.4), or an IA5String.
fn directory_string(text: &TaggedDerValue) -> Option<String> {
    let bytes = (text.pcbit() == PCBit::Primitive).then(|| text.value())?;
    match text.tag() {
        // Like OpenSSL, take this for Latin-1.
        TAG_TELETEXSTRING => Some(bytes.iter().copied().map(char::from).collect()),
        TAG_BMPSTRING => {
            let (units, []) = bytes.as_chunks() else { return None };
            units.iter().map(|unit| char::from_u32(u16::from_be_bytes(*unit).into())).collect()
        }
        TAG_UNIVERSALSTRING => {
            let (units, []) = bytes.as_chunks() else { return None };
            units.iter().map(|unit| char::from_u32(u32::from_be_bytes(*unit))).collect()
        }
        _ => text.as_str().map(str::to_owned),
    }
}

/// Reads a TBSCertificate (RFC 5280, section 4.1).
fn read_signed_part(reader: BERReader<'_, '_>, der: &[u8]) -> ASN1Result<Certificate> {
    reader.read_sequence(|fields| {
        let version = fields
            .read_optional(|field| field.read_tagged(Tag::context(0), |field| field.read_u8()))?;
        let (_serial, _algorithm) = (fields.next().read_der()?, fields.next().read_der()?);
        let issuer = fields.next().read_der()?;
        let validity = fields.next().read_sequence(|times| {
            let not_before = read_time(times.next())?;
            Ok(Validity { not_before, not_after: read_time(times.next())? })
        })?;
        let subject = fields.next().read_der()?;
        let public_key = fields.next().read_der()?;
        while fields.read_optional(|field| field.read_der())?.is_some() {}
        let (der, has_version) = (der.to_vec().into(), version.is_some());
        Ok(Certificate { der, has_version, issuer, subject, public_key, validity })
    })
}

fn read_time(reader: BERReader<'_, '_>) -> ASN1Result<i64> {
    let time = reader.read_tagged_der()?;
    // X.509 allows only UTC, and yasna panics if an offset leads beyond the year 9999.
    let time = match (time.tag(), time.value()) {
        (_, text) if text.contains(&b'+') || text.contains(&b'-') => None,
        (TAG_UTCTIME, text @ [.., b'Z']) => UTCTime::parse(text).map(|time| *time.datetime()),
        (TAG_GENERALIZEDTIME, text @ [.., b'Z']) => {
            GeneralizedTime::parse(text).map(|time| *time.datetime())
        }
        _ => None,
    };
    time.map(OffsetDateTime::unix_timestamp).ok_or(ASN1Error::new(ASN1ErrorKind::Invalid))
}

/// Reads the certificates in a PEM file, in order. Other blocks and text are ignored.
///
/// # Errors
/// If the file has no certificate, or a damaged one.
pub fn certificates(pem: &[u8]) -> Result<Vec<Certificate>, Error> {
    read(pem, "the certificate file")
}

/// Like [`certificates`], with errors that name `file`.
pub(crate) fn read(pem: &[u8], file: &'static str) -> Result<Vec<Certificate>, Error> {
    parse(pem).map_err(|cause| cause.in_file(file))
}

fn parse(pem: &[u8]) -> Result<Vec<Certificate>, Cause> {
    if pem.is_empty() {
        return Err(Cause::Missing("one or more certificates"));
    }
    let blocks = pem::blocks(pem)?;
    let certificates = blocks
        .iter()
        .filter(|block| block.label == LABEL)
        .map(|block| Certificate::from_der(&block.decode()?))
        .collect::<Result<Vec<_>, _>>()?;
    if !certificates.is_empty() {
        Ok(certificates)
    } else if blocks.iter().any(|block| block.label.ends_with("CERTIFICATE REQUEST")) {
        Err(Cause::Request)
    } else if blocks.iter().any(|block| block.label == "PKCS7") {
        Err(Cause::Pkcs7)
    } else if blocks.iter().any(Block::is_private_key) {
        Err(Cause::KeyForCertificate)
    } else {
        Err(Cause::NoCertificate)
    }
}

/// The period in which all certificates of `chain` are valid.
pub(crate) fn chain_validity(chain: &[Certificate]) -> Option<Validity> {
    chain.iter().map(Certificate::validity).reduce(|a, b| Validity {
        not_before: a.not_before.max(b.not_before),
        not_after: a.not_after.min(b.not_after),
    })
}

/// The CA in `cas` that `chain` names as an issuer. If it was renewed, the one that lasts longest.
pub(crate) fn issuing_ca<'a>(
    chain: &[Certificate],
    cas: &'a [Certificate],
) -> Option<&'a Certificate> {
    cas.iter()
        .filter(|ca| chain.iter().any(|link| link.issuer == ca.subject || link == *ca))
        .max_by_key(|ca| ca.validity.not_after)
}

#[cfg(test)]
mod tests {
    use yasna::tags::{TAG_INTEGER, TAG_PRINTABLESTRING, TAG_UTF8STRING};

    use super::*;

    #[test]
    fn every_form_of_a_name_is_decoded() {
        for (tag, bytes, expected) in [
            (TAG_UTF8STRING, "a_é".as_bytes(), Some("a_é")),
            (TAG_PRINTABLESTRING, b"a-b", Some("a-b")),
            (TAG_TELETEXSTRING, b"a_\xe9", Some("a_é")),
            (TAG_BMPSTRING, b"\0a\x20\xac", Some("a€")),
            (TAG_UNIVERSALSTRING, b"\0\0\0a\0\0\x20\xac", Some("a€")),
            (TAG_BMPSTRING, b"\0a\0", None),
            (TAG_BMPSTRING, b"\0a\xd8\0", None),
            (TAG_UNIVERSALSTRING, b"\xff\0\0a", None),
            (TAG_INTEGER, b"a", None),
        ] {
            let text = TaggedDerValue::from_tag_and_bytes(tag, bytes.to_vec());
            assert_eq!(directory_string(&text).as_deref(), expected, "{tag:?} {bytes:?}");
        }
    }
}
