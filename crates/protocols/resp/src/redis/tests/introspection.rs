#![expect(clippy::indexing_slicing, reason = "a short reply fails the test either way")]

use crate::Protocol;
use crate::commands::{COMMANDS, Kind};
use crate::redis::introspection::{MAX_QUERY_BYTES, execute};
use crate::redis::{CommandResult, Reply};

use super::{command, encoded};

fn send(line: &str) -> CommandResult {
    execute(&command(line), true)
}

fn elements(line: &str) -> Vec<Reply> {
    match send(line) {
        Ok(Reply::Array(elements)) => elements,
        other => panic!("{line}: {other:?}"),
    }
}

/// The strings and integers in these replies, separated by spaces.
fn text(replies: &[Reply]) -> String {
    let encoded = encoded(&Reply::Array(replies.to_vec()), Protocol::Resp2);
    let words = encoded.split(' ').filter(|word| !word.starts_with(['$', '*']));
    words.map(|word| word.trim_start_matches([':', '+'])).collect::<Vec<_>>().join(" ")
}

/// The ten elements that describe a command.
fn info(name: &str) -> Vec<Reply> {
    match elements(&format!("COMMAND INFO {name}")).pop() {
        Some(Reply::Array(fields)) if fields.len() == 10 => fields,
        other => panic!("{name}: {other:?}"),
    }
}

#[test]
fn internal_commands_are_hidden() {
    let n_public = COMMANDS.iter().filter(|spec| spec.kind != Kind::Internal).count();
    assert!(n_public < COMMANDS.len());
    assert_eq!(send("COMMAND COUNT"), Ok(Reply::count(n_public)));
    for line in ["COMMAND", "COMMAND INFO"] {
        assert_eq!(elements(line).len(), n_public, "{line}");
    }
    let named = elements("COMMAND INFO get nothing RINGKV.WATCH get|key");
    assert!(matches!(named[0], Reply::Array(_)));
    assert_eq!(named[1..], [Reply::NullArray, Reply::NullArray, Reply::NullArray]);
    assert!(!elements("COMMAND LIST").contains(&Reply::text("ringkv.watch")));
    assert!(matches!(send("COMMAND DOCS get nothing"), Ok(Reply::Map(docs)) if docs.len() == 1));
}

#[test]
fn the_json_commands_are_hidden_while_they_are_off() {
    let hidden = |line: &str| execute(&command(line), false);
    for line in ["COMMAND", "COMMAND DOCS", "COMMAND LIST", "COMMAND INFO json.set"] {
        assert!(text(&[send(line).unwrap()]).contains("json.set"), "{line}");
        assert!(!text(&[hidden(line).unwrap()]).contains("json"), "{line}");
    }
    let line = "COMMAND LIST FILTERBY MODULE ReJSON";
    assert_eq!(hidden(line), Ok(Reply::Array(Vec::new())));
    let n_hidden =
        elements(line).iter().filter(|name| !text(&[(*name).clone()]).contains('|')).count();
    assert_eq!(hidden("COMMAND COUNT"), Ok(Reply::count(elements("COMMAND").len() - n_hidden)));
    assert_eq!(text(&elements("COMMAND GETKEYS JSON.MGET a b $")), "a b");
    assert_eq!(hidden("COMMAND GETKEYS JSON.GET a"), Err("ERR Invalid command specified".into()));
}

#[test]
fn only_keys_at_fixed_positions_are_in_the_range() {
    for (name, range, is_movable) in [
        ("get", "1 1 1", false),
        ("mset", "1 -1 2", false),
        ("blpop", "1 -2 1", false),
        ("lmove", "1 2 1", false),
        ("eval", "0 0 0", true),
        ("xread", "0 0 0", true),
        ("zunionstore", "1 1 1", true),
        ("georadius", "1 1 1", true),
        ("xinfo", "0 0 0", false),
        ("xinfo|help", "0 0 0", false),
        ("XINFO|STREAM", "2 2 1", false),
    ] {
        let info = info(name);
        assert_eq!(text(&info[3..6]), range, "{name}");
        assert_eq!(text(&info[2..3]).contains("movablekeys"), is_movable, "{name}");
    }
}

#[test]
fn key_specifications_have_the_format_of_redis() {
    let key_specs = |name| text(&info(name)[8..9]);
    assert_eq!(
        key_specs("zunionstore"),
        "flags RW update begin_search type index spec index 1 \
         find_keys type range spec lastkey 0 keystep 1 limit 0 \
         flags RO access begin_search type index spec index 2 \
         find_keys type keynum spec keynumidx 0 firstkey 1 keystep 1"
    );
    assert!(key_specs("msetex").ends_with("keynumidx 0 firstkey 1 keystep 2"));
    assert_eq!(
        key_specs("xread"),
        "flags RO access begin_search type keyword spec keyword STREAMS startfrom 1 \
         find_keys type range spec lastkey -1 keystep 1 limit 2"
    );
}

#[test]
fn flags_and_tips_keep_clients_from_caching_what_they_must_not() {
    assert_eq!(text(&info("flushall")[2..3]), "write");
    assert_eq!(text(&info("watch")[2..3]), "fast");
    assert_eq!(text(&info("xread")[2..3]), "readonly fast blocking movablekeys");
    assert_eq!(text(&info("ttl")[7..8]), "nondeterministic_output");
    assert_eq!(text(&info("get")[7..8]), "");
}

#[test]
fn the_list_has_subcommands_and_can_be_filtered() {
    let list = |filter| text(&elements(&format!("COMMAND LIST FILTERBY {filter}")));
    assert_eq!(list("PATTERN MODULE*"), "module|list module|help module");
    assert_eq!(list("MODULE json"), "");
    assert_eq!(list("ACLCAT nothing"), "");
    assert!(list("ACLCAT scripting").starts_with("eval eval_ro evalsha "));
    let admin = list("ACLCAT admin");
    assert!(admin.contains(" config|set ") && !admin.contains("config|help"), "{admin}");
    for line in ["COMMAND LIST a", "COMMAND LIST FILTERBY a b", "COMMAND LIST FILTERBY PATTERN"] {
        assert_eq!(send(line), Err("ERR syntax error".into()), "{line}");
    }
}

#[test]
fn the_size_of_a_query_is_limited() {
    let line = format!("COMMAND INFO{}", " client".repeat(MAX_QUERY_BYTES / 6));
    assert!(send(&line).is_err_and(|text| text.contains("at most 16384 bytes")));
}

#[test]
fn getkeys_returns_the_keys() {
    for (line, keys) in [
        ("COMMAND GETKEYS MSET a 1 b 2", "a b"),
        ("COMMAND GETKEYS MSET a 1 b", "a b"),
        ("COMMAND GETKEYS EVAL script 0", ""),
        ("COMMAND GETKEYSANDFLAGS MGET a b", "a RO access b RO access"),
    ] {
        assert_eq!(text(&elements(line)), keys, "{line}");
    }
    for (line, error) in [
        ("COMMAND GETKEYS PING", "no key arguments"),
        ("COMMAND GETKEYS GET a b", "Invalid number of arguments"),
        ("COMMAND GETKEYS WHAT a", "Invalid command"),
        ("COMMAND GETKEYS", "'command|getkeys'"),
    ] {
        assert!(send(line).is_err_and(|text| text.contains(error)), "{line}");
    }
}
