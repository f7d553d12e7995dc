//! The limits of stream commands, and what depends on the clock. The differential test in
//! `testing/e2e` covers their other replies.

use super::{Fixture, check};

/// Creates the stream `s` with the IDs from `0-1`.
fn stream_of(n_entries: usize) -> Fixture {
    let mut fixture = Fixture::at(1_000_000);
    for sequence in 1..=n_entries {
        assert_eq!(fixture.call("XADD s 0-* f v"), format!("\"0-{sequence}\""));
    }
    fixture
}

scripts! {
    ids_and_idle_times_follow_the_clock r#"
        XGROUP CREATE s g $ MKSTREAM -> OK
        XADD s * f v -> "1000000-0"
        XADD s * f v -> "1000000-1"
        XCLAIM s g a 0 1000000-0 FORCE JUSTID -> ["1000000-0"]
        +99
        XADD s * f v -> "1000099-0"
        XCLAIM s g b 100 1000000-0 JUSTID -> []
        +1
        XPENDING s g IDLE 100 - + 9 -> [["1000000-0", "a", 100, 1]]
        XCLAIM s g b 100 1000000-0 JUSTID -> ["1000000-0"]
        XPENDING s g - + 9 -> [["1000000-0", "b", 0, 1]]
    "#

    a_plus_reads_the_last_entry r#"
        XREAD STREAMS s + -> (nil array)
        XADD s 1 f a -> "1-0"
        XADD s 2 f b -> "2-0"
        XREAD COUNT 9 STREAMS s + -> [["s", [["2-0", ["f", "b"]]]]]
        XDEL s 2 -> 1
        XREAD STREAMS s + -> [["s", [["1-0", ["f", "a"]]]]]
        XDEL s 1 -> 1
        XREAD STREAMS s + -> (nil array)
    "#

    a_consumer_that_finds_nothing_is_seen_but_not_active r#"
        XGROUP CREATE s g $ MKSTREAM -> OK
        XREADGROUP GROUP g a STREAMS s > -> (nil array)
        XINFO CONSUMERS s g -> [["name", "a", "pending", 0, "idle", 0, "inactive", -1]]
        XADD s 1 f v -> "1-0"
        XREADGROUP GROUP g a STREAMS s > -> [["s", [["1-0", ["f", "v"]]]]]
        +999
        XREADGROUP GROUP g a STREAMS s > -> (nil array)
        XINFO CONSUMERS s g -> [["name", "a", "pending", 1, "idle", 999, "inactive", 999]]
        +1
        XAUTOCLAIM s g a 5000 - -> ["0-0", [], []]
        XINFO CONSUMERS s g -> [["name", "a", "pending", 1, "idle", 0, "inactive", 1000]]
        +5
        XREADGROUP GROUP g a STREAMS s 1 -> [["s", []]]
        XINFO CONSUMERS s g -> [["name", "a", "pending", 1, "idle", 0, "inactive", 1005]]
        XCLAIM s g a 0 1 JUSTID -> ["1-0"]
        XINFO CONSUMERS s g -> [["name", "a", "pending", 1, "idle", 0, "inactive", 0]]
    "#
}

#[test]
fn entries_names_and_ids_are_limited() {
    let mut fixture = stream_of(1);
    fixture.limits().max_value_bytes = 8;
    assert!(fixture.call("XADD s * abc defg").starts_with("ERR value of 9 bytes"));
    let name = "n".repeat(1_024);
    assert_eq!(fixture.call(&format!("XGROUP CREATE s {name} 0")), "OK");
    assert_eq!(fixture.call(&format!("XGROUP CREATECONSUMER s {name} {name}")), "1");
    for command in [
        format!("XGROUP CREATE s {name}n 0"),
        format!("XGROUP CREATECONSUMER s {name} {name}n"),
        format!("XREADGROUP GROUP {name} {name}n STREAMS s >"),
        format!("XCLAIM s {name} {name}n 0 0-1 FORCE"),
    ] {
        assert!(fixture.call(&command).contains("may have at most 1024 bytes"));
    }
    assert_eq!(fixture.call(&format!("XPENDING s {name} - + 9")), "[]");
    assert!(fixture.call(&format!("XDEL s {:0>128}", "0-1")).starts_with("ERR Invalid stream ID"));
    assert_eq!(fixture.call(&format!("XDEL s {:0>127}", "0-1")), "1");
}

#[test]
fn approximate_trimming_removes_whole_blocks_up_to_a_limit() {
    let script = "
        XTRIM s MAXLEN ~ 10451 -> 0
        XTRIM s MAXLEN ~ 10450 -> 100
        XTRIM s MINID ~ 0-300 -> 100
        XTRIM s MAXLEN ~ 0 LIMIT 199 -> 100
        XTRIM s MAXLEN ~ 0 -> 10000
        XTRIM s MAXLEN ~ 0 LIMIT 0 -> 250
        XLEN s -> 0
    ";
    check(&mut stream_of(10_550), script);
}

#[test]
fn searches_among_pending_entries_are_limited() {
    let mut fixture = stream_of(300);
    assert_eq!(fixture.call("XGROUP CREATE s g 0"), "OK");
    fixture.reply("XREADGROUP GROUP g a STREAMS s >");
    assert!(fixture.call("XAUTOCLAIM s g a 0 - JUSTID").starts_with(r#"["0-101", ["0-1", "#));
    // Only an entry beyond XPENDING's first batch is idle.
    let script = r#"
        XCLAIM s g a 0 0-299 IDLE 50 JUSTID -> ["0-299"]
        XPENDING s g IDLE 50 - + 9 -> [["0-299", "a", 50, 1]]
        XAUTOCLAIM s g b 50 - COUNT 2 -> ["0-21", [], []]
        XAUTOCLAIM s g b 50 - COUNT 576460752303423488 -> ERR COUNT must be > 0
        XAUTOCLAIM s g b 50 - COUNT 576460752303423487 JUSTID -> ["0-0", ["0-299"], []]
    "#;
    check(&mut fixture, script);
}

#[test]
fn a_backlog_that_exceeds_a_reply_is_read_in_parts() {
    let mut fixture = stream_of(100);
    fixture.call("XGROUP CREATE s g 0");
    fixture.limits().max_reply_bytes = 10_000;
    for read in [
        "XREAD STREAMS s 0-LAST",
        "XREAD COUNT 100 STREAMS s 0-LAST",
        "XREADGROUP GROUP g a STREAMS s >",
        "XREADGROUP GROUP g a STREAMS s 0-LAST",
        "XAUTOCLAIM s g b 0 (0-LAST",
    ] {
        let mut n_read = 0;
        while n_read < 100 {
            let reply = fixture.call(&read.replace("LAST", &n_read.to_string()));
            let n_entries = reply.matches(r#"["f", "v"]"#).count();
            assert!((1..100).contains(&n_entries), "{read}: {reply}");
            assert!(reply.contains(&format!(r#"[["0-{}""#, n_read + 1)), "{read}: {reply}");
            n_read += n_entries;
        }
        assert_eq!(n_read, 100, "{read}");
    }
}

#[test]
fn deleting_a_consumer_keeps_the_pending_entries_of_others() {
    let mut fixture = stream_of(300);
    fixture.call("XGROUP CREATE s g 0");
    for consumer in ["a", "b", "a"] {
        fixture.call(&format!("XREADGROUP GROUP g {consumer} COUNT 100 STREAMS s >"));
    }
    assert_eq!(fixture.call("XGROUP DELCONSUMER s g a"), "200");
    assert_eq!(fixture.call("XPENDING s g"), r#"[100, "0-101", "0-200", [["b", "100"]]]"#);
}

/// Like [`stream_of`], with the group `g`, in which all entries but the last are pending.
fn delivered_stream_of(n_entries: usize) -> Fixture {
    let mut fixture = stream_of(n_entries);
    fixture.limits().max_reply_bytes = 16 << 20;
    fixture.call("XGROUP CREATE s g 0");
    fixture.call(&format!("XREADGROUP GROUP g c COUNT {} STREAMS s >", n_entries - 1));
    fixture
}

#[test]
fn deletions_by_id_keep_delete_or_respect_the_references_of_groups() {
    let mut fixture = delivered_stream_of(5);
    fixture.call("XGROUP CREATE s h 0");
    fixture.call("XREADGROUP GROUP h c COUNT 4 STREAMS s >");
    let script = r#"
        XDELEX s IDS 2 0-1 x -> ERR Invalid stream ID specified as stream command argument
        XDELEX s IDS 2 0-1 -> ERR The `numids` parameter must match the number of arguments
        XDELEX s IDS 0 0-1 -> ERR Number of IDs must be a positive integer
        XDELEX s ACKED DELREF IDS 1 0-1 -> ERR syntax error
        XDELEX none IDS 2 1 2 -> [-1, -1]
        XACKDEL s none IDS 1 0-1 -> [-1]
        XACKDEL s g ACKED IDS 3 0-1 0-1 0-5 -> [2, -1, -1]
        XDELEX s ACKED IDS 2 0-1 0-5 -> [2, 2]
        XACKDEL s h IDS 1 0-1 ACKED -> [1]
        XDELEX s IDS 2 0-2 0-2 -> [1, -1]
        XACKDEL s g KEEPREF IDS 1 0-2 -> [1]
        XACKDEL s g DELREF IDS 1 0-3 -> [1]
        XDELEX s DELREF IDS 1 0-4 -> [1]
        XPENDING s h -> [1, "0-2", "0-2", [["c", "1"]]]
        XLEN s -> 1
    "#;
    check(&mut fixture, script);
}

#[test]
fn trimming_with_acked_skips_the_entries_that_a_group_needs() {
    let script = r#"
        XTRIM s MAXLEN 0 ACKED -> 0
        XACK s g 0-2 0-3 0-5 0-2500 0-2501 -> 5
        XTRIM s ACKED MAXLEN 2999 -> 1
        XRANGE s 0-2 0-3 -> [["0-3", ["f", "v"]]]
        XTRIM s MINID 0-5 ACKED -> 1
        XTRIM s MAXLEN ~ 0 LIMIT 2 ACKED -> 2
        XADD s ACKED MAXLEN 0 1 f v -> "1-0"
        XLEN s -> 2996
        XTRIM s MAXLEN 0 ACKED ACKED -> ERR syntax error
        XGROUP DESTROY s g -> 1
        XTRIM s MAXLEN 1 ACKED -> 2995
    "#;
    check(&mut delivered_stream_of(3_000), script);
}

#[test]
fn trimming_with_delref_acknowledges_the_entries_that_it_removes() {
    let script = r#"
        XTRIM s KEEPREF MINID 0-2 -> 1
        XDEL s 0-3 -> 1
        XTRIM s MAXLEN 2 DELREF -> 1496
        XPENDING s g -> [3, "0-1", "0-1499", [["c", "3"]]]
    "#;
    check(&mut delivered_stream_of(1_500), script);
}

#[test]
fn the_id_of_a_deleted_entry_cannot_be_used_again() {
    let script = "
        XDEL s 0-2 -> 1
        XSETID s 0-1 -> ERR The ID specified in XSETID is smaller than current max_deleted_entry_id
        XSETID s 0-2 -> OK
    ";
    check(&mut stream_of(2), script);
}

/// Checks `entries-read` and `lag` of the only group of `s`.
#[track_caller]
fn check_progress(fixture: &mut Fixture, n_read: &str, lag: &str) {
    let groups = fixture.call("XINFO GROUPS s");
    assert!(groups.ends_with(&format!(r#""entries-read", {n_read}, "lag", {lag}]]"#)), "{groups}");
}

#[test]
fn the_lag_excludes_trimmed_entries_and_is_unknown_before_a_deleted_one() {
    let mut fixture = stream_of(20);
    for (command, n_read, lag) in [
        ("XGROUP CREATE s g 0", "(nil)", "20"),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS s >", "1", "19"),
        ("XTRIM s MAXLEN 10", "1", "10"),
        ("XREADGROUP GROUP g c COUNT 2 STREAMS s >", "12", "8"),
        ("XDEL s 0-14", "12", "(nil)"),
        ("XREADGROUP GROUP g c COUNT 3 STREAMS s >", "(nil)", "(nil)"),
        ("XREADGROUP GROUP g c STREAMS s >", "20", "0"),
        ("XADD s MAXLEN 0 0-* f v", "20", "0"),
        ("XGROUP SETID s g $ ENTRIESREAD 99", "21", "0"),
    ] {
        fixture.call(command);
        check_progress(&mut fixture, n_read, lag);
    }
}

/// Release 0.5.0 stored such counters for groups that had fallen behind a capped stream.
#[test]
fn a_wrong_counter_does_not_affect_the_lag_and_the_next_delivery_corrects_it() {
    let mut fixture = stream_of(100);
    for (command, n_read, lag) in [
        ("XGROUP CREATE s g $ ENTRIESREAD 10", "10", "0"),
        ("XGROUP SETID s g 0-95 ENTRIESREAD 5", "5", "5"),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS s >", "96", "4"),
    ] {
        fixture.call(command);
        check_progress(&mut fixture, n_read, lag);
    }
}

/// A stream whose group `g` has a consumer for each of these numbers of pending entries.
fn with_consumers(n_owned: &[usize]) -> Fixture {
    let mut fixture = stream_of(n_owned.iter().sum());
    assert_eq!(fixture.call("XGROUP CREATE s g 0"), "OK");
    // The order of delivery is not that of the names.
    for (number, count) in n_owned.iter().enumerate().rev() {
        fixture.call(&match count {
            0 => format!("XGROUP CREATECONSUMER s g c{number:04}"),
            _ => format!("XREADGROUP GROUP g c{number:04} COUNT {count} STREAMS s >"),
        });
    }
    fixture
}

#[test]
fn a_summary_of_a_group_reads_few_pages_however_many_consumers_are_idle() {
    for n_consumers in [200, 2_000] {
        let mut fixture = with_consumers(&[vec![2, 1], vec![0; n_consumers - 2]].concat());
        for (line, expected) in [
            ("XINFO GROUPS s", format!(r#""consumers", {n_consumers}, "pending", 3,"#)),
            ("XPENDING s g", r#"[["c0000", "2"], ["c0001", "1"]]"#.to_owned()),
        ] {
            let reply = fixture.call_cold(line);
            assert!(reply.contains(&expected), "{reply}");
            let n_records = fixture.engine.faults().cached_keys.as_ref().unwrap().len();
            assert!(n_records <= 6, "{line}: {n_records} records with {n_consumers} consumers");
        }
    }
}

#[test]
fn consumers_are_counted_and_listed_whatever_they_own() {
    // Around the numbers at which a listing looks up the next consumer, or starts a new batch.
    let mixed = [0, 1, 15, 16, 17, 0, 300, 16];
    let after = |count| [&vec![0; count][..], &mixed].concat();
    for n_owned in [after(0), after(252), after(255), after(400), vec![1; 257]] {
        let mut fixture = with_consumers(&n_owned);
        let counts = format!(r#"{}, "pending", {},"#, n_owned.len(), n_owned.iter().sum::<usize>());
        assert!(fixture.call("XINFO GROUPS s").contains(&format!(r#""consumers", {counts}"#)));
        let owners = n_owned.iter().enumerate().filter(|(_, count)| **count > 0);
        let owners = Vec::from_iter(owners.map(|(n, count)| format!(r#"["c{n:04}", "{count}"]"#)));
        assert!(fixture.call("XPENDING s g").ends_with(&format!(", [{}]]", owners.join(", "))));
        let listed = fixture.call("XINFO CONSUMERS s g");
        assert_eq!(listed.matches("\"name\"").count(), n_owned.len());
        for (number, count) in n_owned.iter().enumerate() {
            assert!(listed.contains(&format!(r#""c{number:04}", "pending", {count},"#)));
        }
    }
}

#[test]
fn a_long_delivery_has_one_owner_whether_or_not_its_entries_were_pending() {
    let mut fixture = with_consumers(&[300, 300]);
    let owners = |fixture: &mut Fixture| fixture.call_cold("XPENDING s g");
    assert!(owners(&mut fixture).contains(r#"[["c0000", "300"], ["c0001", "300"]]"#));
    fixture.call_cold("XREADGROUP GROUP g c0000 COUNT 299 STREAMS s 0");
    let expected = r#"[["0-599", "c0000", 0, 2], ["0-600", "c0000", 0, 1]]"#;
    assert_eq!(fixture.call_cold("XPENDING s g 0-599 + 5"), expected);
    assert_eq!(fixture.call_cold("XACK s g 0-1 0-500"), "2");
    assert_eq!(fixture.call_cold("XGROUP SETID s g 0"), "OK");
    fixture.call_cold("XREADGROUP GROUP g new COUNT 500 STREAMS s >");
    assert!(owners(&mut fixture).contains(r#"[["c0000", "100"], ["new", "500"]]"#));
}
