//! Archivers that end while the storage fails, and what their successors store.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use shell::clock::{Clock as _, SystemClock};
use testkit::TIMEOUT;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout};

use crate::local::Cluster;

/// Archives a cluster to `saved`.
pub(crate) struct Archiver {
    child: Child,
    events: Lines<BufReader<ChildStdout>>,
}

impl Archiver {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let command = cluster.command("backup saved --follow --json --interval-seconds 2");
        let mut command = tokio::process::Command::from(command);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().expect("runs");
        let events = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        Self { child, events }
    }

    /// Waits for a `cut` or a `point` that is later than this call.
    pub(crate) async fn next(&mut self, kind: &str) -> Value {
        let now_ms = SystemClock::new().unix_ms();
        let found = async {
            loop {
                let line = self.events.next_line().await.expect("readable").expect("an event");
                let event: Value = serde_json::from_str(&line).expect("JSON");
                let id = event["id"].as_str().and_then(|id| id.parse::<backup::BackupId>().ok());
                if event["event"] == kind && id.is_some_and(|id| id.unix_ms() > now_ms) {
                    return event;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, found).await.expect(kind)
    }

    /// Waits for a point that has all changes so far. An idle cluster gets only one point a minute,
    /// and the cut with the last change may precede this call. So this keeps changing database 15.
    pub(crate) async fn point_with_changes(&mut self, cluster: &Cluster) -> Value {
        let mut point = std::pin::pin!(self.next("point"));
        loop {
            if let Ok(point) = tokio::time::timeout(Duration::from_millis(200), &mut point).await {
                return point;
            }
            cluster.send_commands("SELECT 15\r\nMULTI\r\nSET busy 1\r\nDEL busy\r\nEXEC");
        }
    }

    /// Asks it to stop, and then to give up. Returns its error output.
    async fn interrupt(mut self) -> String {
        let pid = self.child.id().expect("running").to_string();
        for signal in ["TERM", "INT"] {
            let kill = format!("kill -{signal} {pid}");
            let status = std::process::Command::new("sh").args(["-c", &kill]).status();
            assert!(status.expect("runs").success());
        }
        let status = tokio::time::timeout(TIMEOUT, self.child.wait()).await.expect("an exit");
        let mut errors = String::new();
        let mut stderr = self.child.stderr.take().expect("a pipe");
        stderr.read_to_string(&mut errors).await.expect("readable");
        assert!(!status.expect("a status").success(), "{errors}");
        errors
    }
}

/// The directory for the segments of the only archive.
fn segments(cluster: &Cluster) -> PathBuf {
    let entry = |parent: PathBuf| {
        let mut entries = fs::read_dir(parent).expect("a directory");
        entries.next().expect("an entry").expect("readable").path()
    };
    entry(entry(cluster.dir.path().join("saved")).join("log")).join("segments")
}

fn run(cluster: &Cluster, arguments: &str) -> Value {
    serde_json::from_str(&cluster.run(&format!("{arguments} --json"))).expect("JSON")
}

#[tokio::test]
async fn the_points_of_an_outage_survive_a_failed_stop_and_a_kill() {
    for is_killed in [false, true] {
        let cluster = Cluster::start("--shards 1 --max-value-bytes 1024");
        let mut archiver = Archiver::start(&cluster);
        let stored = archiver.next("point").await;
        // No segment can be stored while a file is in the place of their directory.
        let segments = segments(&cluster);
        let hidden = cluster.dir.path().join("hidden");
        fs::create_dir_all(&segments).unwrap();
        fs::rename(&segments, &hidden).unwrap();
        fs::write(&segments, "").unwrap();
        cluster.send_commands("SET a 1");
        // The second cut is recorded together with the first, before the third is taken.
        for _ in 0..3 {
            archiver.next("cut").await;
        }
        cluster.send_commands("FLUSHALL");
        if is_killed {
            archiver.child.kill().await.unwrap();
        } else {
            let errors = archiver.interrupt().await;
            let (day, _) = stored["time"].as_str().unwrap().split_once('T').unwrap();
            assert!(errors.contains(&format!("the period after {day}")), "{errors}");
        }
        fs::remove_file(&segments).unwrap();
        fs::rename(&hidden, &segments).unwrap();

        let mut archiver = Archiver::start(&cluster);
        archiver.next("point").await;
        run(&cluster, "restore saved --before-flush --db 0 --only * --scratch-dir scratch");
        assert_eq!(cluster.send_commands("GET a"), "$1\r\n1\r\n");
        archiver.child.kill().await.unwrap();
        cluster.stop();
    }
}

#[tokio::test]
async fn a_restore_point_has_the_settings_of_each_database() {
    let [source, target] = [(); 2].map(|()| Cluster::start("--shards 1 --max-value-bytes 1024"));
    let mut archiver = Archiver::start(&source);
    archiver.next("point").await;
    source.send_commands("CONFIG SET json-documents@3 no\r\nSELECT 3\r\nSET a 1");
    let point = archiver.point_with_changes(&source).await;
    archiver.child.kill().await.unwrap();
    let (saved, id) = (source.dir.path().join("saved"), point["id"].as_str().unwrap());
    run(&target, &format!("restore {} --id {id} --db 3:4 --scratch-dir scratch", saved.display()));
    let values = crate::settings::connect(target.local.resp).call("CONFIG GET json-documents@0,4");
    assert_eq!(values, "[json-documents@0 yes json-documents@4 no]");
    source.stop();
    target.stop();
}
