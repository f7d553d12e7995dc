//! `ringkv local` with TLS and users, and the options and errors of the subcommands that use it.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;
use testkit::LocalCluster;
use tls::{Authority, Validity};

use crate::{LIGHT_STORAGE, PROGRAM, command, exchange, free_port, http, isolated, shard_port};

const VALIDITY: Validity = Validity { not_before: 0, not_after: 1 << 33 };
const CA: &str = "--ca-file certs/ca.crt";
const NAME: &str = "--server-name kv.example";
const IDENTITY: &str = "--client-cert-file client.crt --client-key-file client.key";
const ADMIN: &str = "--user ops --password-file password";

/// A directory with users, a client certificate, and a TLS directory for the name `kv.example`.
struct Setup {
    dir: TempDir,
}

impl Setup {
    fn new() -> Self {
        let setup = Self { dir: tempfile::tempdir().expect("a directory") };
        let authority = Authority::generate("test", VALIDITY).expect("a CA");
        fs::create_dir(setup.path("certs")).expect("created");
        for (file, name) in [("certs/tls", "kv.example"), ("client", "client")] {
            let identity = authority.issue(&[name.to_owned()], VALIDITY).expect("issued");
            setup.write(&format!("{file}.crt"), &identity.certificate);
            setup.write(&format!("{file}.key"), &identity.key);
        }
        setup.write("certs/ca.crt", &authority.certificate_pem());
        setup.write("certs/client-ca.crt", &authority.certificate_pem());
        setup.write("users", "ops admin sesame\nviewer read sesame\n");
        setup.write("password", "sesame\n");
        setup
    }

    fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.path(file), text).expect(file);
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).expect(file)
    }

    /// Starts the cluster, and waits until it is ready.
    fn start(&self, options: &str, variables: &[(&str, &str)]) -> LocalCluster {
        let mut program = isolated(PROGRAM);
        program.envs(variables.iter().copied());
        let options = format!("--shards 1 {LIGHT_STORAGE} {options}");
        LocalCluster::start_with(program, self.dir.path(), &options).expect("a cluster")
    }

    /// Runs a subcommand, and checks its exit code and parts of its output.
    #[track_caller]
    fn check(&self, arguments: &str, code: i32, expected: &[&str]) {
        let output = command(arguments).current_dir(&self.dir).output().expect("runs");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
        assert_eq!(output.status.code(), Some(code), "{arguments}: {text}");
        assert!(expected.iter().all(|part| text.contains(part)), "{arguments}: {text}");
    }
}

#[test]
fn each_error_names_the_option_that_is_missing() {
    let setup = Setup::new();
    let mut cluster = setup.start("--tls-dir certs --users-file users", &[]);
    let url = format!("--url https://localhost:{}", cluster.http);
    let target = format!("rediss://localhost:{}", cluster.resp);
    let ca_file = setup.path("certs/ca.crt").canonicalize().unwrap();
    let hint = format!("ringkv status {url} --ca-file {} ", ca_file.display());
    assert!(cluster.output().contains(&hint), "{}", cluster.output());
    let status = format!("status {url}");
    let export = format!("export dump.rdb {url}");
    let bench = format!("bench --clients 2 --requests 4 --value-size 1m --target {target}");
    for line in [&status, &export, &bench] {
        setup.check(line, 69, &["unknown CA", "--ca-file"]);
        setup.check(&format!("{line} {CA}"), 69, &["kv.example", "--server-name"]);
        setup.check(&format!("{line} {CA} {NAME}"), 69, &["--client-cert-file"]);
        setup.check(&format!("{line} {CA} {NAME} {IDENTITY} {ADMIN}"), 0, &[]);
    }
    let tls = format!("{url} {CA} {NAME} {IDENTITY}");
    for line in ["scale 2", "export other.rdb"] {
        let plaintext = format!("{line} --url http://localhost:{}", cluster.http);
        setup.check(&plaintext, 1, &["requires TLS", &url]);
        setup.check(&format!("{line} {tls}"), 1, &["--user", "--password-file"]);
        let viewer = format!("{line} {tls} --user viewer --password-file password");
        setup.check(&viewer, 1, &["role admin", "--user"]);
    }
    let anonymous = format!("{bench} {CA} {NAME} {IDENTITY}");
    setup.check(&anonymous, 69, &["requires a login", "--password-file"]);
    let to_http = anonymous.replace(&target, &format!("rediss://localhost:{}", cluster.http));
    setup.check(&to_http, 69, &["is this the HTTP port?"]);
    setup.check(&bench.replace("rediss", "redis"), 69, &["rediss://"]);

    let import = format!("import --check --source-password-file password {target}");
    let import = import.replace("://", "://ops@");
    let source = |options: &str| format!("{import} {}", options.replace("--", "--source-"));
    setup.check(&import, 69, &["--source-ca-file"]);
    setup.check(&source(CA), 69, &["--source-server-name"]);
    setup.check(&source(&format!("{CA} {NAME}")), 69, &["--source-client-cert-file"]);
    setup.check(&source(&format!("{CA} {NAME} {IDENTITY}")), 1, &["is a ringkv cluster"]);

    let mut trusting = command(&format!("{status} {NAME} {IDENTITY} {ADMIN}"));
    trusting.current_dir(&setup.dir).env("SSL_CERT_FILE", "certs/ca.crt");
    let output = trusting.output().unwrap();
    assert!(output.status.success(), "{output:?}");

    // In a pod, the internal certificate replaces all TLS options.
    let mut in_pod = command(&format!("status --url http://localhost:{} {ADMIN}", cluster.http));
    in_pod.current_dir(&setup.dir).env("RINGKV_INTERNAL_TLS_DIR", "data/internal-tls");
    let output = in_pod.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    cluster.stop().unwrap();
}

#[test]
fn a_restart_keeps_the_users_and_tls_until_they_are_removed() {
    let setup = Setup::new();
    let mut cluster = setup.start("--tls-dir certs --apart", &[("RINGKV_USERS_FILE", "users")]);
    let refusal = http(cluster.coordinator, "GET", "/membership").unwrap();
    assert!(refusal.contains("TLS required"), "{refusal}");
    cluster.stop().unwrap();

    let mut cluster = setup.start("", &[]);
    setup.check(&format!("status --url {} {ADMIN}", cluster.url()), 1, &["requires TLS"]);
    cluster.stop().unwrap();
    fs::rename(setup.path("certs"), setup.path("moved")).unwrap();
    setup.check("local --data data", 69, &["the saved --tls-dir", "--no-tls"]);

    let variables = [("RINGKV_TLS_DIR", "certs"), ("RINGKV_INTERNAL_TLS_DIR", "certs")];
    let mut cluster = setup.start("--no-tls", &variables);
    let output = cluster.output();
    assert!(
        output.contains("ignoring RINGKV_INTERNAL_TLS_DIR") && output.contains("TLS is now off")
    );
    assert!(!setup.path("data/internal-tls").exists());
    let url = format!("://localhost:{} {ADMIN}", cluster.http);
    setup.check(&format!("status --url http{url}"), 0, &["kv-0"]);
    setup.check(&format!("status --url https{url}"), 69, &["TLS", "--url"]);

    let shard = shard_port(setup.dir.path(), "resp");
    for port in [cluster.resp, shard] {
        let reply = exchange(port, "GET a\r\nQUIT\r\n").unwrap();
        assert!(reply.starts_with("-NOAUTH"), "{reply}");
    }
    assert!(http(cluster.coordinator, "GET", "/membership").unwrap().starts_with("HTTP/1.1 401 "));
    cluster.stop().unwrap();
}

#[test]
fn unusable_files_are_refused_before_anything_starts() {
    let setup = Setup::new();
    let ports = format!("--resp-port {} --http-port {}", free_port(), free_port());
    let local = |options: &str| format!("local --data data {ports} {options}");
    setup.check(&local("--tls-dir none"), 69, &["--tls-dir", "/none: ", "ringkv certs"]);
    setup.write("users", "ops root sesame\n");
    setup.check(&local("--users-file users"), 69, &["--users-file", "line 1"]);
    setup.write("certs/tls.key", &setup.read("client.key"));
    setup.check(&local("--tls-dir certs"), 69, &["tls.key does not match"]);
    setup.check(&local("--tls-dir certs/tls.crt"), 69, &["name the directory"]);
    fs::remove_file(setup.path("certs/client-ca.crt")).unwrap();
    std::os::unix::fs::symlink("missing", setup.path("certs/client-ca.crt")).unwrap();
    setup.check(&local("--tls-dir certs"), 69, &["cannot read client-ca.crt"]);
    assert!(!setup.path("data").exists());

    let status = format!("status --url https://localhost:{} --ca-file", free_port());
    setup.check(&format!("{status} none"), 69, &["--ca-file: cannot read none"]);
    setup.write("large", &"x".repeat(tls::MAX_FILE_BYTES + 1));
    setup.check(&format!("{status} large"), 69, &["larger than"]);
}

#[test]
fn tls_that_an_earlier_release_did_not_save_is_not_dropped_by_omission() {
    let setup = Setup::new();
    fs::create_dir_all(setup.path("data/internal-tls")).unwrap();
    setup.write("data/cluster.json", include_str!("../../fixtures/cluster-1.json"));
    setup.write("data/internal-tls/tls.key", &setup.read("client.key"));
    let ports = format!("--resp-port {} --http-port {}", free_port(), free_port());
    setup.check(&format!("local --data data {ports}"), 64, &["--tls-dir", "--no-tls"]);
}
