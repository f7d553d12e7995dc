//! The formats of the log.

use std::path::Path;

use serde_json::Value;
use testkit::{Client, LocalCluster};

use crate::{LIGHT_STORAGE, PROGRAM, isolated};

const TEXT: &str = "red\x1b[31m\nforged";

/// Has a script log [`TEXT`], and returns the output of `ringkv local`.
fn log_from_script(dir: &Path, options: &str) -> String {
    let mut program = isolated(PROGRAM);
    program.env("RUST_LOG", "notice,scripting=verbose");
    let options = format!("--shards 1 {LIGHT_STORAGE} {options}");
    let mut cluster = LocalCluster::start_with(program, dir, &options).expect("a cluster");
    let script = "redis.log(redis.LOG_WARNING, KEYS[1])";
    Client::connect(cluster.resp).call_with(&["EVAL", script, "1", TEXT]);
    cluster.stop().expect("a clean exit");
    cluster.output()
}

fn records(log: &str) -> Vec<Value> {
    log.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

#[test]
fn control_characters_are_escaped_in_a_text_log() {
    let dir = tempfile::tempdir().unwrap();
    let output = log_from_script(dir.path(), "");
    assert!(output.contains(r"[31m\nforged") && !output.contains('\x1b'), "{output}");
}

#[test]
fn every_line_of_every_process_is_json_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let output = log_from_script(dir.path(), "--log-format json --separate-processes");
    let read = |name| std::fs::read_to_string(dir.path().join("data/logs").join(name)).unwrap();
    let records = records(&[output, read("router.log"), read("kv-0.log")].concat());
    for record in &records {
        let names = ["timestamp", "level", "module", "message"];
        assert!(names.into_iter().all(|name| record[name].is_string()), "{record}");
    }
    assert!(records.iter().any(|record| record["text"] == TEXT && record["level"] == "DEBUG"));
}
