//! Whom the rustls configurations accept.

use std::sync::Arc;

use rustls::CertificateError::{self, ExpiredContext, NotValidForName, UnknownIssuer};
use rustls::Error::{InvalidCertificate, NoCertificatesPresented};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{CipherSuite, ClientConfig, HandshakeKind, ProtocolVersion, RootCertStore};
use tls::{Authority, Cause, Files, Scope, Settings, client_config};

use crate::{CLUSTER, Openssl, authority, days, files, handshake, issued};

/// A client that trusts `server`'s CA and presents `own`.
fn presenting(own: Option<&Files>, server: &Files) -> Arc<ClientConfig> {
    let identity = own.map(|own| (own.certificate.as_slice(), own.key.as_slice()));
    client_config(Some(&server.ca), identity).expect("valid files")
}

fn settings(files: &Files, scope: Scope) -> Settings {
    Settings::new(files, scope).expect("valid files")
}

#[test]
fn both_sides_of_an_internal_connection_require_a_current_certificate_of_the_cluster() {
    let ca = authority();
    let own = issued(&ca, CLUSTER, days(-1, 1));
    let server = settings(&own, Scope::Internal);
    let (client, _) = server.client().unwrap();
    for _ in 0..2 {
        let connection = handshake(client.clone(), CLUSTER, &server).unwrap();
        assert_eq!(connection.handshake_kind(), Some(HandshakeKind::Full));
        let suite = connection.negotiated_cipher_suite().unwrap().suite();
        assert_eq!(suite, CipherSuite::TLS13_AES_128_GCM_SHA256);
    }
    let anonymous = handshake(presenting(None, &own), CLUSTER, &server);
    assert_eq!(anonymous.unwrap_err(), NoCertificatesPresented);

    type IsExpected = fn(&CertificateError) -> bool;
    let peers: [(_, IsExpected); 4] = [
        (issued(&ca, CLUSTER, days(-2, -1)), |it| matches!(it, ExpiredContext { .. })),
        (issued(&authority(), CLUSTER, days(-1, 1)), |it| *it == UnknownIssuer),
        (issued(&ca, "other.default.ringkv.internal", days(-1, 1)), |it| *it == NotValidForName),
        (issued(&ca, "*.default.ringkv.internal", days(-1, 1)), |it| *it == NotValidForName),
    ];
    for (peer, is_expected) in peers {
        let inbound = handshake(presenting(Some(&peer), &own), CLUSTER, &server);
        let outbound = handshake(client.clone(), CLUSTER, &settings(&peer, Scope::Clients));
        for error in [inbound.unwrap_err(), outbound.unwrap_err()] {
            assert!(matches!(&error, InvalidCertificate(it) if is_expected(it)), "{error:?}");
        }
    }
}

#[test]
fn only_a_client_ca_makes_client_certificates_mandatory() {
    let (ca, callers) = (authority(), authority());
    let mut own = issued(&ca, "localhost", days(-1, 1));
    handshake(presenting(None, &own), "localhost", &settings(&own, Scope::Clients)).unwrap();

    own.client_ca = callers.certificate_pem().into();
    let server = settings(&own, Scope::Clients);
    let valid = presenting(Some(&issued(&callers, "app", days(-1, 1))), &own);
    for _ in 0..2 {
        let connection = handshake(valid.clone(), "localhost", &server).unwrap();
        assert_eq!(connection.handshake_kind(), Some(HandshakeKind::Full));
    }
    for caller in [None, Some(&own), Some(&issued(&callers, "app", days(-2, -1)))] {
        assert!(handshake(presenting(caller, &own), "localhost", &server).is_err());
    }
}

#[test]
fn an_unsupported_signature_on_a_client_certificate_is_named() {
    let Some(openssl) = Openssl::find() else { return };
    openssl.root("ca");
    let mut caller = openssl.sign("app", "ca", "extendedKeyUsage=clientAuth");
    let sign = "x509 -req -in app.csr -CA ca.crt -CAkey ca.key -set_serial 2 -extfile extensions";
    caller.certificate = openssl.run(&format!("{sign} -sha512")).into();
    let own = issued(&authority(), "localhost", days(-1, 1));
    let server = settings(&Files { client_ca: caller.ca.clone(), ..own.clone() }, Scope::Clients);
    let error = handshake(presenting(Some(&caller), &own), "localhost", &server).unwrap_err();
    assert_eq!(Cause::of_handshake(&error), Some(Cause::UnsupportedSignature));
}

#[test]
fn only_clients_may_use_tls_1_2() {
    let own = issued(&authority(), CLUSTER, days(-1, 1));
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&own.ca).unwrap()).unwrap();
    #[expect(deprecated, reason = "it is the only provider that is built")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap();
    let client = Arc::new(client.with_root_certificates(roots).with_no_client_auth());
    let connection = handshake(client.clone(), CLUSTER, &settings(&own, Scope::Clients)).unwrap();
    assert_eq!(connection.protocol_version(), Some(ProtocolVersion::TLSv1_2));
    let suite = connection.negotiated_cipher_suite().unwrap().suite();
    assert_eq!(suite, CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256);
    let internal = handshake(client, CLUSTER, &settings(&own, Scope::Internal));
    assert!(matches!(internal, Err(rustls::Error::PeerIncompatible(_))), "{internal:?}");
}

#[test]
fn a_directly_trusted_certificate_still_needs_its_name_and_its_dates() {
    let connect = |own: Files, name| {
        let own = Files { ca: own.certificate.clone(), ..own };
        handshake(presenting(None, &own), name, &settings(&own, Scope::Clients)).map(drop)
    };
    let ca = authority();
    assert_eq!(connect(issued(&ca, "kv", days(-1, 1)), "kv"), Ok(()));
    assert!(connect(issued(&ca, "kv", days(-1, 1)), "other").is_err());
    assert_eq!(
        connect(issued(&ca, "kv", days(-2, -1)), "kv"),
        Err(CertificateError::Expired.into())
    );
    let early = Authority::generate("test CA", days(1, 2)).unwrap();
    let early = files(early.certificate_pem(), early.key_pem(), "");
    assert_eq!(connect(early, "kv"), Err(CertificateError::NotValidYet.into()));
}

#[test]
fn without_a_ca_file_only_public_cas_are_trusted() {
    let server = settings(&issued(&authority(), "localhost", days(-1, 1)), Scope::Clients);
    let refused = handshake(client_config(None, None).unwrap(), "localhost", &server);
    assert_eq!(refused.unwrap_err(), UnknownIssuer.into());
    for root in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
        let body = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, root);
        let pem = format!("-----BEGIN CERTIFICATE-----{body}-----END CERTIFICATE-----");
        assert!(tls::certificates(pem.as_bytes()).is_ok(), "{pem}");
    }
}
