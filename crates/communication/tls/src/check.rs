//! Pure. Checks that peers will accept a certificate, before any process uses it.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use crate::certificate::Certificate;
use crate::error::{Cause, Error};
use crate::files::{CA_FILE, CERTIFICATE_FILE, Files};
use crate::mode::Scope;
use crate::settings::Settings;
use crate::verifier::{Verifier, algorithms};

/// Checks everything that [`Settings::new`] does. Also checks that the certificate is valid at
/// `now` (in Unix seconds) and for all of `names`, that it has the key usages that `scope` needs,
/// and that its chain leads to `ca.crt` if there is one.
///
/// # Errors
/// The first problem found.
pub fn check(files: &Files, scope: Scope, names: &[String], now: i64) -> Result<(), Error> {
    let settings = Settings::new(files, scope)?;
    let (Some(leaf), Some(validity)) = (settings.chain.first(), settings.validity()) else {
        return Ok(());
    };
    validity
        .check(now)
        .and_then(|()| names.iter().try_for_each(|name| check_name(leaf, name, scope)))
        .and_then(|()| check_chain(leaf, &settings, now))
        .map_err(|cause| cause.in_file(CERTIFICATE_FILE))?;
    // webpki ignores the dates of a CA, but most clients do not.
    settings.ca_validity().map_or(Ok(()), |ca| ca.check(now).map_err(|c| c.in_file(CA_FILE)))
}

fn check_name(leaf: &Certificate, name: &str, scope: Scope) -> Result<(), Cause> {
    let parsed = parse(leaf)?;
    let is_listed = parsed.valid_dns_names().any(|listed| listed.eq_ignore_ascii_case(name));
    let is_covered = scope == Scope::Clients
        && ServerName::try_from(name)
            .is_ok_and(|name| parsed.verify_is_valid_for_subject_name(&name).is_ok());
    if is_listed || is_covered { Ok(()) } else { Err(Cause::MissingName(name.to_owned())) }
}

fn check_chain(leaf: &Certificate, settings: &Settings, now: i64) -> Result<(), Cause> {
    let trust = settings.trust.as_deref();
    if trust.is_some_and(|trust| trust.cas.contains(leaf)) {
        return Ok(());
    }
    if !leaf.has_version {
        // webpki cannot verify it, but clients such as redis-cli can. Compare the issuer's name.
        let is_foreign = trust.is_some() && settings.ca_validity().is_none();
        return if is_foreign { Err(Cause::UnknownIssuer) } else { Ok(()) };
    }
    let issuers: Vec<_> = settings.chain.iter().skip(1).map(|link| link.der.clone()).collect();
    let parsed = parse(leaf)?;
    check_usage(&parsed, &issuers, trust, now, (KeyUsage::server_auth(), "server"))?;
    if settings.scope() == Scope::Internal {
        check_usage(&parsed, &issuers, trust, now, (KeyUsage::client_auth(), "client"))?;
    }
    Ok(())
}

fn check_usage(
    leaf: &EndEntityCert<'_>,
    issuers: &[CertificateDer<'_>],
    trust: Option<&Verifier>,
    now: i64,
    (usage, usage_name): (KeyUsage, &'static str),
) -> Result<(), Cause> {
    let roots = trust.map(|trust| trust.roots.roots.as_slice()).unwrap_or_default();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now.try_into().unwrap_or_default()));
    match leaf.verify_for_usage(algorithms().all, roots, issuers, now, usage, None, None) {
        Ok(_) => Ok(()),
        Err(webpki::Error::RequiredEkuNotFoundContext(_)) => Err(Cause::MissingUsage(usage_name)),
        // Without `ca.crt`, only the clients know whom they trust.
        Err(_) if trust.is_none() => Ok(()),
        Err(webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey) => {
            Err(Cause::UnknownIssuer)
        }
        Err(webpki::Error::CaUsedAsEndEntity) => Err(Cause::CaAsLeaf),
        Err(
            webpki::Error::UnsupportedSignatureAlgorithmContext(_)
            | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_),
        ) => Err(Cause::UnsupportedSignature),
        Err(error) => Err(Cause::Unusable(error.to_string())),
    }
}

fn parse(leaf: &Certificate) -> Result<EndEntityCert<'_>, Cause> {
    EndEntityCert::try_from(&leaf.der).map_err(|error| match error {
        webpki::Error::UnsupportedCertVersion => Cause::Version1,
        error => Cause::Unusable(error.to_string()),
    })
}
