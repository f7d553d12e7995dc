//! What `tls::check` finds in files that parse.

use tls::{Authority, Files, Scope, Settings};

use crate::{
    CLUSTER, Openssl, assert_serves, assert_starts, authority, days, issued, now, refusal,
};

#[test]
fn dates_are_checked_to_the_second_but_do_not_prevent_loading() {
    let validity = days(-3, -2);
    let files = issued(&authority(), CLUSTER, validity);
    assert_eq!(Settings::new(&files, Scope::Internal).unwrap().validity(), Some(validity));
    let check = |now| tls::check(&files, Scope::Internal, &[], now).map_err(|it| it.to_string());
    assert_eq!((check(validity.not_before), check(validity.not_after)), (Ok(()), Ok(())));
    assert_starts(&check(validity.not_before - 1).unwrap_err(), "tls.crt is not valid before 20");
    assert_starts(&check(validity.not_after + 1).unwrap_err(), "tls.crt expired at 20");
}

#[test]
fn only_the_dates_of_the_issuing_ca_count() {
    let (current, expired) = (authority(), Authority::generate("test CA", days(-9, -8)).unwrap());
    let bundle = (expired.certificate_pem() + &current.certificate_pem()).into_bytes();
    let good = Files { ca: bundle.clone(), ..issued(&current, "localhost", days(-1, 1)) };
    assert_serves(&good);
    let settings = Settings::new(&good, Scope::Clients).unwrap();
    assert_eq!(settings.ca_validity(), Some(current.validity()));
    let bad = Files { ca: bundle, ..issued(&expired, "localhost", days(-1, 1)) };
    assert_starts(&refusal(&bad, Scope::Clients, &[]), "ca.crt expired at");
}

#[test]
fn a_certificate_for_clients_must_cover_every_name() {
    let ca = authority();
    let names = ["*.example.com", "10.0.0.1", "::1"].map(str::to_owned);
    let identity = ca.issue(&names, days(-1, 1)).unwrap();
    let files = crate::files(identity.certificate, identity.key, "");
    assert_eq!(tls::check(&files, Scope::Clients, &names, now()), Ok(()));
    for name in ["example.com", "a.b.example.com", "10.0.0.2"] {
        let message = refusal(&files, Scope::Clients, &["KV.example.com", name]);
        assert_starts(&message, &format!("tls.crt has no subject alternative name for {name},"));
    }
}

#[test]
fn an_internal_certificate_names_exactly_one_cluster_and_has_a_ca() {
    let (ca, other) = (authority(), tls::internal_name("other", "default"));
    let good = issued(&ca, &CLUSTER.to_uppercase(), days(-1, 1));
    assert_eq!(Settings::new(&good, Scope::Internal).unwrap().internal_name(), Some(CLUSTER));
    assert_starts(&refusal(&good, Scope::Internal, &[&other]), "tls.crt has no subject");
    for names in [&["localhost"][..], &["*.default.ringkv.internal"], &[CLUSTER, &other]] {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let identity = ca.issue(&names, days(-1, 1)).unwrap();
        let files = crate::files(identity.certificate, identity.key, ca.certificate_pem());
        assert_starts(&refusal(&files, Scope::Internal, &[]), "tls.crt must have exactly one");
    }
    let foreign = Files { ca: authority().certificate_pem().into(), ..good.clone() };
    assert_starts(&refusal(&foreign, Scope::Internal, &[]), "tls.crt was not issued by a CA");
    let alone = Files { ca: Vec::new(), ..good };
    assert_starts(&refusal(&alone, Scope::Internal, &[]), "ca.crt is missing or empty");
}

#[test]
fn each_scope_needs_its_key_usages() {
    let Some(openssl) = Openssl::find() else { return };
    openssl.root("root");
    let with = |extension: &str| {
        openssl.sign("leaf", "root", &format!("subjectAltName=DNS:{CLUSTER}\n{extension}"))
    };
    let server = with("extendedKeyUsage=serverAuth");
    assert_eq!(tls::check(&server, Scope::Clients, &[], now()), Ok(()));
    assert_starts(&refusal(&server, Scope::Internal, &[]), "tls.crt does not allow client");
    let client = Files { ca: Vec::new(), ..with("extendedKeyUsage=clientAuth") };
    assert_starts(&refusal(&client, Scope::Clients, &[]), "tls.crt does not allow server");
    assert_eq!(tls::check(&with(""), Scope::Internal, &[], now()), Ok(()));
    let ca = with("basicConstraints=CA:TRUE");
    assert_starts(&refusal(&ca, Scope::Internal, &[]), "tls.crt starts with a CA certificate");
}

#[test]
fn a_certificate_without_extensions_serves_only_clients_that_check_no_name() {
    let Some(openssl) = Openssl::find() else { return };
    openssl.root("root");
    let bare = openssl.sign("localhost", "root", "");
    assert_eq!(tls::check(&bare, Scope::Clients, &[], now()), Ok(()));
    let foreign = Files { ca: authority().certificate_pem().into(), ..bare.clone() };
    assert_starts(&refusal(&foreign, Scope::Clients, &[]), "tls.crt was not issued by a CA");
    // From OpenSSL 3.2 on, such a certificate has version 3.
    let is_version_1 = openssl.run("x509 -in localhost.crt -text").contains("Version: 1");
    for scope in [Scope::Clients, Scope::Internal] {
        let message = refusal(&bare, scope, &["localhost"]);
        assert!(message.contains("subject alternative name"), "{message}");
        assert_eq!(message.contains("version 1"), is_version_1, "{message}");
    }
    let expected = is_version_1.then_some(tls::Cause::Version1);
    let as_client = tls::client_config(Some(&bare.ca), Some((&bare.certificate, &bare.key)));
    assert_eq!(as_client.err().map(|error| error.cause), expected);
    let client = tls::client_config(Some(&bare.ca), None).unwrap();
    let server = tls::Settings::new(&bare, Scope::Clients).unwrap();
    let refused = crate::handshake(client, "localhost", &server).unwrap_err();
    assert_eq!(tls::Cause::of_handshake(&refused), expected);
}
