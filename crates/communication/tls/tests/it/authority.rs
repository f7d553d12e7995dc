//! The built-in CA.

use tls::{Authority, Cause, Scope, Settings, Validity};

use crate::{Openssl, assert_serves, authority, days, files, issue, issued};

#[test]
fn a_strict_verifier_accepts_the_certificates_of_two_cas_side_by_side() {
    let Some(openssl) = Openssl::find() else { return };
    let cas = [authority(), authority()];
    openssl.write("cas", cas.each_ref().map(Authority::certificate_pem).concat());
    let names = ["localhost", "::1"].map(str::to_owned);
    let [first, second] = cas.map(|ca| {
        openssl.write("leaf", ca.issue(&names, days(-1, 1)).unwrap().certificate);
        for purpose in ["sslserver", "sslclient"] {
            openssl.run(&format!(
                "verify -x509_strict -check_ss_sig -auth_level 3 -purpose {purpose} \
                 -verify_hostname localhost -verify_ip ::1 -trusted cas leaf"
            ));
        }
        ["-issuer", "-ext authorityKeyIdentifier"]
            .map(|field| openssl.run(&format!("x509 -in leaf -noout {field}")))
    });
    assert!(first[0] != second[0] && first[1] != second[1], "{first:?}");
}

#[test]
fn a_stored_ca_issues_certificates_that_the_original_verifies() {
    let original = Authority::generate(&"é long name".repeat(20), days(-1, 9_000)).unwrap();
    let bundle = authority().certificate_pem() + &original.certificate_pem();
    let loaded = Authority::from_pem(bundle, original.key_pem()).unwrap();
    assert_eq!(loaded.validity(), original.validity());
    let identity = issue(&loaded, "localhost", days(-1, 1));
    assert_serves(&files(identity.certificate, identity.key, original.certificate_pem()));

    let mismatched = Authority::from_pem(original.certificate_pem(), authority().key_pem());
    assert!(matches!(mismatched.unwrap_err().cause, Cause::MismatchedKey(_)));
    let Some(openssl) = Openssl::find() else { return };
    openssl.root("root");
    let foreign = Authority::from_pem(openssl.read("root.crt"), openssl.read("root.key"));
    assert_eq!(foreign.unwrap_err().cause, Cause::ForeignAuthority);
}

#[test]
fn invalid_names_and_periods_are_refused() {
    let ca = authority();
    for name in ["", "kv:6379", "https://kv", "a b", "café.example", "*", "*.10.0.0.1", "kv."] {
        let refused = ca.issue(&[name.to_owned()], days(-1, 1)).unwrap_err();
        assert_eq!(refused.cause, Cause::InvalidName(name.to_owned()));
    }
    for (not_before, not_after) in [(-1, 0), (2, 1), (0, 253_402_300_800)] {
        let refused = ca.issue(&[], Validity { not_before, not_after }).unwrap_err();
        assert_eq!(refused.cause, Cause::InvalidPeriod);
    }
}

#[test]
fn debug_output_contains_no_key() {
    let ca = authority();
    let (identity, files) = (issue(&ca, "kv", days(-1, 1)), issued(&ca, "kv", days(-1, 1)));
    let settings = Settings::new(&files, Scope::Clients).unwrap();
    let text = format!("{ca:?} {identity:?} {files:?} {settings:?}");
    assert!(!text.contains("PRIVATE") && !text.contains('['), "{text}");
}
