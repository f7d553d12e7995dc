use std::fs;
use std::path::Path;

use tempfile::tempdir;

use super::*;
use crate::security::reload::{Reloader, weakenings};

fn write(directory: &Path, files: &Files) {
    for (name, bytes) in files.entries() {
        fs::write(directory.join(name), bytes).unwrap();
    }
}

fn digest(tls: &Tls) -> String {
    tls.report().unwrap().digest
}

fn has_failed(tls: &Tls) -> bool {
    metrics(&tls.clone().into()).contains(r#"ringkv_tls_reload_failed{scope="internal"} 1"#)
}

#[tokio::test]
async fn a_process_starts_expired_and_recovers_on_renewal() {
    let (ca, directory) = (Ca::new(), tempdir().unwrap());
    let expired = ca.files(Mode::Require, CLUSTER, days(-2, -1));
    write(directory.path(), &expired);
    let tls = Tls::watch(directory.path(), Scope::Internal).unwrap();
    assert_eq!(digest(&tls), expired.digest());
    let renewed = ca.files(Mode::Require, CLUSTER, days(-1, 1));
    write(directory.path(), &renewed);
    until(|| digest(&tls) == renewed.digest()).await;
    assert!(secured(&tls).await.1.is_tls());
}

#[test]
fn an_unusable_directory_is_an_error_at_the_start() {
    let directory = tempdir().unwrap();
    for path in [directory.path(), &directory.path().join("missing")] {
        let error = Tls::watch(path, Scope::Clients).unwrap_err().to_string();
        assert!(error.contains(path.to_str().unwrap()), "{error}");
    }
    write(directory.path(), &Files::off());
    assert_eq!(Tls::watch(directory.path(), Scope::Clients).unwrap().mode(), Mode::Off);
}

#[test]
fn a_broken_link_to_the_client_ca_does_not_admit_everyone() {
    let directory = tempdir().unwrap();
    write(directory.path(), &Ca::new().files(Mode::Require, "127.0.0.1", days(-1, 1)));
    std::os::unix::fs::symlink("missing", directory.path().join("client-ca.crt")).unwrap();
    let error = Tls::watch(directory.path(), Scope::Clients).unwrap_err().to_string();
    assert!(error.contains("cannot read client-ca.crt"), "{error}");
}

#[test]
fn the_previous_settings_outlast_bad_files() {
    let (ca, directory, tls) = (Ca::new(), tempdir().unwrap(), Tls::default());
    let (path, good) = (directory.path(), ca.files(Mode::Require, CLUSTER, days(-1, 1)));
    let expired = ca.files(Mode::Require, CLUSTER, days(-2, -1));
    let mut reloader = Reloader::new(path, Scope::Internal);
    let damages: [(&dyn Fn(), &str); 7] = [
        (&|| fs::write(path.join("tls.key"), &expired.key).unwrap(), "tls.key"),
        (&|| fs::write(path.join("mode"), "of").unwrap(), "mode"),
        (
            &|| fs::write(path.join("ca.crt"), vec![b' '; tls::MAX_FILE_BYTES + 1]).unwrap(),
            "ca.crt",
        ),
        (&|| write(path, &expired), "tls.crt expired at"),
        (&|| fs::write(path.join("ca.crt"), Ca::new().0.certificate_pem()).unwrap(), "not issued"),
        (&|| fs::create_dir(path.join("client-ca.crt")).unwrap(), "cannot read client-ca.crt"),
        (&|| fs::remove_dir_all(path).unwrap(), "No such file"),
    ];
    for (damage, cause) in damages {
        write(path, &good);
        reloader.reload(&tls, now());
        assert!(!has_failed(&tls) && reloader.problem.is_none());
        damage();
        reloader.reload(&tls, now());
        assert!(has_failed(&tls) && digest(&tls) == good.digest(), "{cause}");
        assert!(reloader.problem.as_ref().unwrap().contains(cause), "{:?}", reloader.problem);
        let _ = fs::remove_dir(path.join("client-ca.crt"));
    }
}

#[test]
fn a_certificate_from_the_future_is_loaded_when_its_time_comes() {
    let (ca, directory, tls) = (Ca::new(), tempdir().unwrap(), Tls::default());
    let mut reloader = Reloader::new(directory.path(), Scope::Internal);
    let [old, new] = [days(-1, 3), days(1, 5)].map(|it| ca.files(Mode::Require, CLUSTER, it));
    for files in [&old, &new] {
        write(directory.path(), files);
        reloader.reload(&tls, now());
        assert_eq!(digest(&tls), old.digest());
    }
    reloader.reload(&tls, now() + 2 * DAY);
    assert!(!has_failed(&tls) && digest(&tls) == new.digest());
    reloader.reload(&tls, now() + 6 * DAY);
    assert!(!has_failed(&tls) && reloader.problem.unwrap().contains("tls.crt expired at"));
}

#[test]
fn a_file_or_a_certbot_directory_gets_its_own_remedy() {
    let directory = tempdir().unwrap();
    let file = directory.path().join("fullchain.pem");
    fs::write(&file, "").unwrap();
    for (path, remedy) in [(&*file, "name the directory"), (directory.path(), "ln -s privkey.pem")]
    {
        let error = read_tls_directory(path).unwrap_err().to_string();
        assert!(error.contains(remedy), "{error}");
    }
}

#[test]
fn changes_that_admit_more_clients_are_reported() {
    let open = Files { mode: Mode::Require, ..Files::off() };
    let mutual = Files { client_ca: b"a CA".into(), ..open.clone() };
    let lowered = Files { mode: Mode::Accept, ..mutual.clone() };
    let changes = |old, new| weakenings(old, new, Scope::Clients);
    assert_eq!(changes(&mutual, &open), ["client certificates are no longer required"]);
    assert_eq!(
        changes(&mutual, &lowered),
        ["the clients' TLS mode is lowered from require to accept"]
    );
    assert!(changes(&open, &mutual).is_empty() && changes(&lowered, &mutual).is_empty());
    assert!(weakenings(&mutual, &lowered, Scope::Internal).is_empty());
}

#[test]
fn certificates_that_are_the_only_login_stay_required() {
    let (directory, tls) = (tempdir().unwrap(), Tls::default());
    let open = Ca::new().files(Mode::Require, CLUSTER, days(-1, 3));
    let mutual = Files { client_ca: open.ca.clone(), ..open.clone() };
    let mut reloader = Reloader::new(directory.path(), Scope::Clients);
    let mut load = |files: &Files| {
        let _ = fs::remove_file(directory.path().join(tls::CLIENT_CA_FILE));
        write(directory.path(), files);
        reloader.reload(&tls, now());
    };
    load(&open);
    assert!(!tls.rely_on_certificates());
    load(&mutual);
    assert!(tls.rely_on_certificates());
    for weaker in [open, Files { mode: Mode::Accept, ..mutual.clone() }, Files::off()] {
        load(&weaker);
        assert!(tls.has_reload_failed() && digest(&tls) == mutual.digest());
    }
}
