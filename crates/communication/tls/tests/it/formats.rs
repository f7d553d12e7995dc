//! Files as people have them, and the errors for those that cannot work.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tls::{Cause, Files, MAX_FILE_BYTES, Mode, Scope, Settings};

use crate::{Openssl, assert_serves, assert_starts, authority, days, files, issued, refusal};

#[test]
fn every_usual_key_format_works() {
    let Some(openssl) = Openssl::find() else { return };
    for (command, first_line) in [
        ("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048", "PRIVATE KEY"),
        ("pkey -in key -traditional", "RSA PRIVATE KEY"),
        ("ecparam -name prime256v1 -genkey", "EC PARAMETERS"),
        ("pkey -in key", "PRIVATE KEY"),
        ("ecparam -name secp384r1 -genkey -noout", "EC PRIVATE KEY"),
        ("genpkey -algorithm ED25519", "PRIVATE KEY"),
    ] {
        let key = openssl.run(command);
        assert!(key.starts_with(&format!("-----BEGIN {first_line}-----")), "{command}");
        openssl.write("key", key);
        assert_serves(&openssl.self_signed("key"));
    }
}

#[test]
fn the_way_a_file_was_saved_makes_no_difference() {
    let plain = issued(&authority(), "localhost", days(-1, 1));
    let styles: [fn(&str) -> Vec<u8>; 9] = [
        |pem| pem.replace('\n', "\r\n").into(),
        |pem| format!("\u{feff}{pem}").into(),
        |pem| format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |pem| format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
        |pem| format!("Bag Attributes\n  friendlyName: café\n-----\n{pem}the end").into(),
        |pem| pem.trim_end().into(),
        |pem| pem.replace('\n', " \n    ").into(),
        |pem| pem.replace('\n', " ").into(),
        |pem| pem.replace('\n', "\r").into(),
    ];
    for style in styles {
        let save = |pem: &[u8]| style(str::from_utf8(pem).unwrap());
        let saved = files(save(&plain.certificate), save(&plain.key), save(&plain.ca));
        assert_serves(&saved);
        assert_eq!(saved.digest(), plain.digest());
    }
}

#[test]
fn the_key_and_the_certificate_may_share_a_file() {
    let plain = issued(&authority(), "localhost", days(-1, 1));
    let (certificate, key) = (plain.certificate.trim_ascii_end(), plain.key.trim_ascii_end());
    for both in [[certificate, key].concat(), [key, certificate].concat()] {
        for key in [both.clone(), Vec::new()] {
            let shared = files(both.clone(), key, plain.ca.clone());
            assert_serves(&shared);
            assert_eq!(shared.digest(), plain.digest());
        }
    }
}

#[test]
fn a_chain_must_be_complete_and_start_with_the_leaf() {
    let Some(openssl) = Openssl::find() else { return };
    openssl.root("root");
    let middle = openssl.sign("middle", "root", "basicConstraints=critical,CA:TRUE");
    let leaf = openssl.sign("leaf", "middle", "subjectAltName=DNS:localhost");
    let described = openssl.run("x509 -in middle.crt -text").into_bytes();
    let chain = |parts: &[&[u8]]| files(parts.concat(), leaf.key.clone(), middle.ca.clone());

    assert_serves(&chain(&[&leaf.certificate, &described]));
    assert_serves(&chain(&[&leaf.certificate, &middle.certificate, &middle.ca]));
    let reversed = refusal(&chain(&[&described, &leaf.certificate]), Scope::Clients, &[]);
    assert_starts(
        &reversed,
        "tls.crt is in the wrong order: the certificate for the key is number 2",
    );
    let incomplete = refusal(&chain(&[&leaf.certificate]), Scope::Clients, &[]);
    assert_starts(&incomplete, "tls.crt was not issued by a CA in ca.crt; append any intermediate");
}

#[test]
fn an_unusable_key_is_explained() {
    let Some(openssl) = Openssl::find() else { return };
    openssl.root("root");
    let good = openssl.sign("leaf", "root", "subjectAltName=DNS:localhost");
    for (command, expected) in [
        ("pkey -in leaf.key -aes128 -passout pass:secret", "is encrypted; remove the passphrase"),
        ("ec -in leaf.key -aes128 -passout pass:secret", "is encrypted; remove the passphrase"),
        ("pkey -in root.key", "does not match the certificate in tls.crt"),
        ("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:1024", "contains an unsupported"),
        ("ecparam -name secp521r1 -genkey", "contains an unsupported"),
        (
            "pkey -in leaf.key -outform der",
            "is in DER format; convert it to PEM with `openssl pkey",
        ),
        ("pkcs12 -export -in leaf.crt -inkey leaf.key -passout pass:", "is a PKCS#12 archive"),
        ("pkey -in leaf.key -pubout", "contains no private key"),
        ("x509 -in leaf.crt", "contains a certificate but no private key"),
    ] {
        openssl.run(&format!("{command} -out file"));
        let broken = Files { key: openssl.read("file"), ..good.clone() };
        assert_starts(&refusal(&broken, Scope::Clients, &[]), &format!("tls.key {expected}"));
    }
    for (key, expected) in [
        (Vec::new(), "is missing or empty"),
        ([good.key.clone(), openssl.read("root.key")].concat(), "contains several private keys"),
        (good.key[..100].to_vec(), "has a PEM block that is cut off"),
        (STANDARD.encode(&good.key).into(), "is base64 of a PEM file"),
        ([&b"caf\xe9\n"[..], &good.key].concat(), "cannot be read: it is neither UTF-8 nor"),
        (good.key.iter().flat_map(|byte| [*byte, 0]).collect(), "cannot be read: it has NUL bytes"),
    ] {
        let broken = Files { key, ..good.clone() };
        assert_starts(&refusal(&broken, Scope::Clients, &[]), &format!("tls.key {expected}"));
    }
}

#[test]
fn an_unusable_certificate_is_explained() {
    let Some(openssl) = Openssl::find() else { return };
    openssl.root("root");
    let good = openssl.sign("leaf", "root", "subjectAltName=DNS:localhost");
    for (command, expected) in [
        (
            "x509 -in leaf.crt -outform der",
            "is in DER format; convert it to PEM with `openssl x509",
        ),
        ("pkcs12 -export -in leaf.crt -inkey leaf.key -passout pass:", "is a PKCS#12 archive"),
        ("crl2pkcs7 -nocrl -certfile leaf.crt", "is a PKCS#7 bundle"),
        ("crl2pkcs7 -nocrl -certfile leaf.crt -outform der", "is a PKCS#7 bundle"),
        ("req -in leaf.csr", "contains a certificate request"),
        ("pkey -in leaf.key", "contains a private key but no certificate; check whether the files"),
        ("pkey -in leaf.key -pubout", "contains no certificate"),
    ] {
        openssl.run(&format!("{command} -out file"));
        let file = openssl.read("file");
        for (name, broken) in [
            ("tls.crt", Files { certificate: file.clone(), ..good.clone() }),
            ("ca.crt", Files { ca: file.clone(), ..good.clone() }),
            ("client-ca.crt", Files { client_ca: file, ..good.clone() }),
        ] {
            assert_starts(&refusal(&broken, Scope::Clients, &[]), &format!("{name} {expected}"));
        }
    }
    let mislabelled = str::from_utf8(&good.key).unwrap().replace("PRIVATE KEY", "CERTIFICATE");
    assert_eq!(tls::certificates(mislabelled.as_bytes()).unwrap_err().cause, Cause::Malformed);
}

#[test]
fn a_length_that_overflows_is_refused() {
    // Added to the reader's position, these lengths lead back to, or before, the element's start.
    for distance in 1..=16_u64 {
        let element = [&[0x04_u8, 0x88][..], &distance.wrapping_neg().to_be_bytes()[..]].concat();
        let flat = [&[0x30_u8, 10][..], &element[..]].concat();
        assert!(matches!(tls::certificates(&flat).unwrap_err().cause, Cause::Text(_)));
        let body = STANDARD.encode([&[0x30_u8, 12][..], &flat[..]].concat());
        let pem = format!("-----BEGIN CERTIFICATE-----{body}-----END CERTIFICATE-----");
        assert_eq!(tls::certificates(pem.as_bytes()).unwrap_err().cause, Cause::Malformed);
    }
}

#[test]
fn a_date_with_a_time_zone_is_refused() {
    let certificate = |end: &str| {
        let der = yasna::construct_der(|writer| {
            writer.write_sequence(|fields| {
                fields.next().write_sequence(|signed| {
                    (0..3).for_each(|_| signed.next().write_null());
                    signed.next().write_sequence(|times| {
                        for time in ["19700101000001Z", end] {
                            let tag = yasna::tags::TAG_GENERALIZEDTIME;
                            times.next().write_tagged_implicit(tag, |w| w.write_utf8_string(time));
                        }
                    });
                    (0..2).for_each(|_| signed.next().write_null());
                });
                (0..2).for_each(|_| fields.next().write_null());
            });
        });
        let body = STANDARD.encode(der);
        let pem = format!("-----BEGIN CERTIFICATE-----{body}-----END CERTIFICATE-----");
        tls::certificates(pem.as_bytes()).map(|all| all[0].validity().not_after)
    };
    assert_eq!(certificate("99991231235959Z"), Ok(253_402_300_799));
    for end in ["99991231235959-0100", "99991231235959-0100Z"] {
        assert_eq!(certificate(end).unwrap_err().cause, Cause::Malformed, "{end}");
    }
}

#[test]
fn a_directory_survives_a_round_trip_and_requires_tls_by_default() {
    let mut original = issued(&authority(), "localhost", days(-1, 1));
    let read = |entries: &[(&str, Vec<u8>)]| {
        Files::from_entries(|name| Some(entries.iter().find(|it| it.0 == name)?.1.clone()))
    };
    assert_eq!(read(&original.entries()[1..]), Ok(original.clone()));
    (original.mode, original.client_ca) = (Mode::Accept, original.ca.clone());
    assert_eq!(read(&original.entries()), Ok(original.clone()));
    assert_eq!(read(&[("mode", "\u{feff}Off\r\n".into())]), Ok(Files::off()));
    assert!(read(&[("ca.crt", vec![b' '; MAX_FILE_BYTES])]).is_ok());
    for (entry, expected) in [
        (("mode", "on".into()), "mode must be one of off, accept, use and require"),
        (("mode", Vec::new()), "mode must be one of"),
        (("client-ca.crt", Vec::new()), "client-ca.crt contains no certificate"),
        (("ca.crt", vec![b' '; MAX_FILE_BYTES + 1]), "ca.crt is larger than 1048576 bytes"),
    ] {
        assert_starts(&read(&[entry]).unwrap_err().to_string(), expected);
    }
}

#[test]
fn the_digest_covers_everything_in_use_but_the_key() {
    let (ca, other) = (authority(), authority().certificate_pem().into_bytes());
    let base = issued(&ca, "localhost", days(-1, 1));
    assert_eq!(Settings::new(&base, Scope::Clients).unwrap().digest(), base.digest());
    assert_eq!(Files { key: Vec::new(), ..base.clone() }.digest(), base.digest());
    for changed in [
        issued(&ca, "localhost", days(-1, 1)),
        Files { mode: Mode::Use, ..base.clone() },
        Files { ca: [base.ca.clone(), other].concat(), ..base.clone() },
        Files { ca: Vec::new(), client_ca: base.ca.clone(), ..base.clone() },
    ] {
        assert_ne!(changed.digest(), base.digest());
    }
    let off = Files { mode: Mode::Off, ..base };
    assert_eq!(off.digest(), Settings::off(Scope::Internal).digest());
    assert!(Settings::new(&off, Scope::Internal).unwrap().server().is_none());
}
