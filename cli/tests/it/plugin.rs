//! The kubectl plugin and the shell completions, as far as they need no Kubernetes.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use testkit::until;

use crate::{PROGRAM, Running, isolated, stdout_of};

/// A directory that is all of PATH, with the plugin's links.
struct Installation(TempDir);

impl Installation {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        for link in ["kubectl-ringkv", "kubectl_complete-ringkv"] {
            symlink(PROGRAM, directory.path().join(link)).expect("a link");
        }
        Self(directory)
    }

    /// Adds a kubectl that runs this script, unless it is asked for the current context.
    fn with_kubectl(script: &str) -> Self {
        let installation = Self::new();
        let script = format!("[ $1 = config ] && echo lab && exit\n{script}");
        installation.add_program("kubectl", &script);
        installation
    }

    fn add_program(&self, name: &str, script: &str) {
        let path = self.0.path().join(name);
        // If this process wrote the file, a child that another test is spawning could inherit the
        // descriptor, and running the program would fail with "text file busy".
        let mut write = Command::new("sh");
        write.args(["-c", r#"printf '#!/bin/sh\n%s\n' "$1" > "$0" && chmod +x "$0""#]);
        assert!(write.arg(path).arg(script).status().expect("runs").success());
    }

    fn command(&self, program: &str, arguments: &str) -> Command {
        let mut command = isolated(self.0.path().join(program));
        command.args(arguments.split_whitespace()).env("PATH", self.0.path());
        command.current_dir(&self.0).stdin(Stdio::null());
        command
    }

    /// Runs the plugin, checks its exit code, and checks that it prints all of `expected`.
    fn check(&self, arguments: &str, code: i32, expected: &[&str]) {
        let output = self.command("kubectl-ringkv", arguments).output().expect("runs");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
        assert_eq!(output.status.code(), Some(code), "{arguments}: {text}");
        assert!(expected.iter().all(|part| text.contains(part)), "{arguments}: {text}");
    }
}

#[test]
fn the_plugin_has_help_and_refuses_bad_arguments() {
    let plugin = Installation::new();
    for command in ["status", "plan", "cli", "console", "backup", "restore", "history", "report"] {
        let usage = format!("Usage: kubectl ringkv {command}");
        plugin.check(&format!("{command} --help"), 0, &[&usage, "\nExamples:\n", "--namespace"]);
    }
    for arguments in ["", "local", "plan", "status pod/a", "status -o wide", "status --token a"] {
        plugin.check(arguments, 64, &[]);
    }
    for options in ["--at noon", "--db 0:16", "--id a", "--location=-a", "--attach --only a"] {
        plugin.check(&format!("restore {options}"), 64, &[]);
    }
    plugin.check("cli PING", 64, &["go after --"]);
    plugin.check("status", 69, &["kubectl is not in PATH"]);
    plugin.check("cli", 69, &["neither redis-cli nor valkey-cli", "redis-tools"]);
}

#[test]
fn errors_list_the_clusters_and_repeat_what_kubectl_says() {
    let plugin = Installation::with_kubectl(
        r#"case "$*" in
        *--as=ann*) echo 'User "ann" cannot list resource "kvclusters"' >&2; exit 1;;
        *" missing "*) ;;
        *) echo '{"items": [{"metadata": {"name": "a", "namespace": "x"}},
                            {"metadata": {"name": "b", "namespace": "x"}}]}';;
        esac"#,
    );
    let choices = "\n  a --namespace x\n  b --namespace x";
    plugin.check("status", 64, &["several clusters", choices]);
    plugin.check("backup missing -n y", 69, &["no KvCluster missing in namespace y", choices]);
    plugin.check("--as ann report", 69, &["cannot list resource", "with the cluster's name"]);
}

/// A kubectl for the cluster `a`, whose restores fail with code 74. The file `jobs` lists the
/// earlier ones, and `created` receives the new one.
const RESTORING_KUBECTL: &str = r#"case "$*" in
    "get kvclusters"*) echo '{"metadata": {"name": "a", "namespace": "x"},
                              "spec": {"backup": {"continuous": true}}}';;
    "get cronjob"*) echo '{"spec": {"jobTemplate": {"spec": {"template": {"spec": {"containers":
                           [{"args": ["backup", "/b", "--url=http://192.0.2.7:5000"]}]}}}}}}';;
    "get services"*) echo '{"items": [{"spec": {"clusterIP": "192.0.2.7"}}]}';;
    "get jobs"*) /bin/cat jobs;;
    "get job "*) echo '{"spec": {"backoffLimit": 0}}';;
    "get pods"*job-name=a-restore-old*) ;;
    "get pods"*) echo '{"items": [{"status": {"containerStatuses": [{"name": "manual",
                        "state": {"terminated": {"exitCode": 74, "message": "damaged"}}}]}}]}';;
    create*) /bin/cat "${2#--filename=}" > created;;
    logs*) echo 'restoring: 50 %';;
    esac"#;

#[test]
fn a_restore_ends_as_its_job_does_and_is_refused_while_another_one_runs() {
    let plugin = Installation::with_kubectl(RESTORING_KUBECTL);
    let jobs = plugin.0.path().join("jobs");
    let created = plugin.0.path().join("created");
    fs::write(&jobs, r#"{"items": [{"metadata": {"name": "a-restore-old"}}]}"#).expect("written");
    let choices = ["ringkv restore a --attach", "delete job/a-restore-old --namespace=x"];
    plugin.check("restore a --only k", 69, &choices);
    assert!(!created.exists());

    fs::write(&jobs, "").expect("written");
    plugin.check("restore a --attach", 69, &["no recent restore"]);
    plugin.check("restore a --only $(A)", 74, &["restoring: 50 %", "the restore failed: damaged"]);
    let job = fs::read_to_string(&created).expect("a Job");
    assert!(job.contains(r#":5000","--only=$$(A)"]"#), "{job}");
}

#[test]
fn the_command_that_a_history_suggests_keeps_the_context() {
    let plugin = Installation::with_kubectl(RESTORING_KUBECTL);
    plugin.check("history a --key k --context prod", 74, &["the search failed"]);
    let job = fs::read_to_string(plugin.0.path().join("created")).expect("a Job");
    assert!(job.contains("=kubectl ringkv restore a --namespace=x --context=prod"), "{job}");
}

#[test]
fn redis_cli_gets_a_password_that_was_saved_as_utf_16() {
    // The Secret holds "pw" and CRLF, as Windows PowerShell saves them.
    let plugin = Installation::with_kubectl(
        r#"case "$*" in
        *secret/a-auth*) echo '{"data": {"password": "//5wAHcADQAKAA=="}}';;
        "get pods"*) echo '{"items": [{"status": {"phase": "Running"}}]}';;
        port-forward*) echo 'Forwarding from 127.0.0.1:0 -> 6379';;
        *) echo '{"metadata": {"name": "a", "namespace": "x"}, "spec": {"auth": {}}}';;
        esac"#,
    );
    plugin.add_program("redis-cli", r#"echo "<$REDISCLI_AUTH>""#);
    plugin.check("cli a", 0, &["<pw>"]);
}

#[test]
fn the_operators_login_is_preferred_if_its_secret_can_be_read() {
    for (own, expected) in [
        (r#"echo '{"data": {"password": "b3du"}}'"#, "<own> --user ringkv-operator."),
        ("echo forbidden >&2; exit 1", "<pw> ."),
        ("true", "<pw> ."),
    ] {
        let plugin = Installation::with_kubectl(&format!(
            r#"case "$*" in
            *secret/a-user-ringkv-operator*) {own};;
            *secret/a-auth*) echo '{{"data": {{"password": "cHc="}}}}';;
            "get pods"*) echo '{{"items": [{{"status": {{"phase": "Running"}}}}]}}';;
            port-forward*) echo 'Forwarding from 127.0.0.1:0 -> 6379';;
            *) echo '{{"metadata": {{"name": "a"}}, "spec": {{"auth": {{"usersSecret": "u"}}}}}}';;
            esac"#
        ));
        plugin.add_program("redis-cli", r#"shift 4; echo "<$REDISCLI_AUTH> $*.""#);
        plugin.check("cli a", 0, &[expected]);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn kubectl_does_not_outlive_the_plugin() {
    for (signal, code) in
        [(Signal::INT, Some(130)), (Signal::TERM, Some(143)), (Signal::KILL, None)]
    {
        let plugin = Installation::with_kubectl("echo $$ > pid; exec /bin/sleep 600");
        let mut running =
            Running(plugin.command("kubectl-ringkv", "status").spawn().expect("runs"));
        let pid = || fs::read_to_string(plugin.0.path().join("pid")).unwrap_or_default();
        until("kubectl runs", || pid().ends_with('\n'));
        kill_process(Pid::from_child(&running.0), signal).expect("a signal");
        assert_eq!(running.0.wait().expect("exits").code(), code);
        // A zombie has no command line.
        let command_line = format!("/proc/{}/cmdline", pid().trim());
        until("kubectl is gone", || fs::read(&command_line).unwrap_or_default().is_empty());
    }
}

#[test]
fn cluster_names_are_completed_in_the_given_namespace() {
    let plugin = Installation::with_kubectl(
        r#"case "$*" in
        *--namespace=shop*) printf 'kvcluster.ringkv.dev/%s\n' carts orders;;
        esac"#,
    );
    let output =
        plugin.command("kubectl_complete-ringkv", "plan -n shop o").output().expect("runs");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "orders\n:4\n");
}

#[test]
fn each_shell_gets_a_completion_script() {
    for shell in ["bash", "zsh", "fish"] {
        assert!(stdout_of(&format!("completions {shell}")).contains("accept-loss"), "{shell}");
    }
}
