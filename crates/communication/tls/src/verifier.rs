//! Pure. Decides whether to trust the certificate of a peer.
//!
//! webpki does the verification, with two additions. Inside a cluster, both sides require the
//! cluster's exact name, because a company's CA also signs for other clusters. And a certificate
//! that is itself in the CA file is trusted: `openssl req -x509` marks its self-signed certificates
//! as CAs, which webpki refuses as a leaf.

use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, CipherSuite, DigitallySignedStruct, DistinguishedName, RootCertStore,
    SignatureScheme,
};
use webpki::EndEntityCert;

use crate::certificate::Certificate;
use crate::error::Cause;

/// The algorithms of ring, with AES-128-GCM first because it is the fastest cipher.
pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let preferred = [
        CipherSuite::TLS13_AES_128_GCM_SHA256,
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ];
    #[expect(deprecated, reason = "AWS-LC, the other provider, is a large C library to build")]
    let mut provider = crypto::ring::default_provider();
    provider.cipher_suites.sort_by_key(|suite| !preferred.contains(&suite.suite()));
    Arc::new(provider)
});

pub(crate) fn algorithms() -> &'static WebPkiSupportedAlgorithms {
    &PROVIDER.signature_verification_algorithms
}

/// Verifies servers and clients against a set of CAs.
#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) cas: Vec<Certificate>,
    pub(crate) roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
    /// The name that the peer must have, in the internal scope.
    cluster: Option<String>,
}

impl Verifier {
    pub(crate) fn new(cas: Vec<Certificate>, cluster: Option<String>) -> Result<Arc<Self>, Cause> {
        let mut roots = RootCertStore::empty();
        for ca in &cas {
            roots.add(ca.der.clone()).map_err(|_| Cause::Malformed)?;
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), PROVIDER.clone())
            .build()
            .map_err(|_| Cause::NoCertificate)?;
        Ok(Arc::new(Self { cas, roots, clients, cluster }))
    }

    /// Calls `verify_chain` unless `leaf` is itself trusted, and then checks the cluster's name.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        now: UnixTime,
        verify_chain: impl FnOnce() -> Result<(), rustls::Error>,
    ) -> Result<(), rustls::Error> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        match self.cas.iter().find(|ca| ca.der == *leaf).map(|ca| ca.validity().check(now)) {
            None => verify_chain()?,
            Some(Ok(())) => {}
            Some(Err(Cause::Expired(_))) => return Err(CertificateError::Expired.into()),
            Some(Err(_)) => return Err(CertificateError::NotValidYet.into()),
        }
        let Some(cluster) = &self.cluster else { return Ok(()) };
        let leaf = EndEntityCert::try_from(leaf).map_err(|_| CertificateError::BadEncoding)?;
        if leaf.valid_dns_names().any(|name| name.eq_ignore_ascii_case(cluster)) {
            Ok(())
        } else {
            Err(CertificateError::NotValidForName.into())
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        self.verify(leaf, now, || {
            let all = algorithms().all;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, all)
        })?;
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, leaf, signature, algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, leaf, signature, algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify(leaf, now, || {
            self.clients.verify_client_cert(leaf, intermediates, now).map(drop)
        })?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, leaf, signature, algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, leaf, signature, algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
