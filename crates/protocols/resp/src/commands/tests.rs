use std::collections::BTreeSet;

use crate::Command;

use super::missing::MISSING;
use super::{
    COMMANDS, Change, Extent, Growth, Id, Kind, Role, Spread, lookup, missing_feature,
    unknown_command_error,
};

#[test]
fn the_table_is_sorted_and_lookup_ignores_case() {
    assert!(COMMANDS.is_sorted_by(|a, b| a.name < b.name));
    for spec in COMMANDS {
        assert_eq!(lookup(spec.name.to_ascii_uppercase().as_bytes()), Some(spec));
        assert_eq!(lookup(spec.name.as_bytes()), Some(spec));
    }
    assert_eq!(lookup(b"gEt").map(|spec| spec.id), Some(Id::Get));
    assert_eq!(lookup(b""), None);
    assert_eq!(lookup(b"a name that is longer than any command"), None);
}

#[test]
fn arity_is_exact_or_a_minimum() {
    let takes = |name: &[u8], words| lookup(name).is_some_and(|spec| spec.accepts_arg_count(words));
    assert!(!takes(b"get", 1) && takes(b"get", 2) && !takes(b"get", 3));
    assert!(!takes(b"set", 2) && takes(b"set", 3) && takes(b"set", 9));
    assert!(takes(b"mset", 3) && !takes(b"mset", 4) && takes(b"msetnx", 5));
    assert!(!takes(b"msetex", 3) && takes(b"msetex", 4) && takes(b"msetex", 5));
}

#[test]
fn key_positions_lists_the_keys_of_a_command() {
    let check = |line: &str, expected: &[usize]| {
        let command = Command::new(&line.split(' ').collect::<Vec<_>>());
        let spec = lookup(command.name());
        let positions: Vec<_> = spec.into_iter().flat_map(|s| s.key_positions(&command)).collect();
        assert_eq!(positions, expected, "{line}");
    };
    check("get a", &[1]);
    check("set a b ex 1", &[1]);
    check("mget a b c", &[1, 2, 3]);
    check("mset a 1 b 2", &[1, 3]);
    check("msetex 2 a 1 b 2 ex 9", &[2, 4]);
    check("msetex 9223372036854775807 a 1", &[2]);
    check("msetex x a 1", &[2]);
    check("rename a b", &[1, 2]);
    check("eval x 2 a b c", &[3, 4]);
    check("evalsha_ro x 9 a", &[3]);
    check("eval x -1 a", &[]);
    check("eval x y a", &[]);
    check("blpop a b 0", &[1, 2]);
    check("blmpop 0 2 a b left", &[3, 4]);
    check("zunionstore d 2 a b weights 1 2", &[1, 3, 4]);
    check("zunion 0 a", &[2]);
    check("sort a by store limit 0 1", &[1]);
    check("sort a store b alpha", &[1, 3]);
    check("georadius a 1 2 3 m count 1 storedist b", &[1, 9]);
    check("georadiusbymember a store 3 m asc", &[1]);
    check("xread count 1 streams a b 0 0", &[4, 5]);
    check("xreadgroup group streams streams streams a >", &[5]);
    check("ping a", &[]);
    check("dbsize", &[]);
    check("get", &[]);
}

#[test]
fn only_read_and_write_commands_have_keys() {
    for spec in COMMANDS {
        let keyed = matches!(spec.kind, Kind::Read | Kind::Write);
        assert_eq!(keyed, spec.keys.first > 0, "{}", spec.name);
        let many = keyed && i32::try_from(spec.keys.first) != Ok(spec.keys.last);
        assert_eq!(many, keyed && spec.spread != Spread::One, "{}", spec.name);
    }
}

#[test]
fn only_scripts_are_open_to_readers_although_they_may_write() {
    for spec in COMMANDS.iter().filter(|spec| Role::Read.rules().allows_every_form(spec.id)) {
        assert!(spec.kind != Kind::Internal, "{}", spec.name);
        assert!(!spec.has_effects() || spec.is_script(), "{}", spec.name);
    }
}

#[test]
fn shards_need_no_roles_because_scripts_call_only_key_commands() {
    for spec in COMMANDS.iter().filter(|spec| matches!(spec.kind, Kind::Read | Kind::Write)) {
        let allowed = if spec.kind == Kind::Read { Role::Read } else { Role::Write };
        assert!(allowed.rules().allows_every_form(spec.id), "a script could call {}", spec.name);
        assert!(!spec.key_permissions.is_empty(), "{}", spec.name);
    }
}

#[test]
fn the_unknown_command_error_matches_redis() {
    let error = unknown_command_error(b"f\to\0o", [b"bar".as_slice(), b"b\r\nz", b"x\0y"]);
    assert_eq!(error, "ERR unknown command 'f\to', with args beginning with: 'bar' 'b  z' 'x' ");
    let long = unknown_command_error(&[b'x'; 300], [[b'y'; 300].as_slice(), b"z"]);
    let (name, arg) = ("x".repeat(128), "y".repeat(128));
    assert_eq!(long, format!("ERR unknown command '{name}', with args beginning with: '{arg}' "));
}

#[test]
fn an_unsupported_command_names_the_missing_feature() {
    for (name, feature) in [
        ("SWAPDB", "swapping databases"),
        ("bgSave", "RDB and AOF files; use `ringkv backup`"),
        (
            "JSON.GET",
            "JSON while json-documents is off; run CONFIG SET json-documents yes on a router",
        ),
        ("ft._list", "search, which is out of scope"),
        ("BF.ADD", "Bloom filters and other sketches, which are out of scope"),
        ("VADD", "vector sets, which are out of scope"),
    ] {
        let error = unknown_command_error(name.as_bytes(), [b"k".as_slice()]);
        assert!(error.ends_with(&format!(": 'k' (ringkv does not support {feature})")), "{error}");
    }
    for name in ["get", "", "swap", "bgsave lastsave", "json", "json.x", ".get", "ringkv.nothing"] {
        assert_eq!(missing_feature(name.as_bytes()), None, "{name}");
    }
}

#[test]
fn every_command_of_redis_is_either_present_or_missing() {
    /// The 250 commands of Redis 7.4, SENTINEL, and those of later versions and of Valkey.
    const REDIS_COMMANDS: usize = 259;
    let present = COMMANDS.iter().map(|spec| spec.name).filter(|name| !name.contains('.'));
    let missing = MISSING.iter().flat_map(|(_, commands)| commands.split(' '));
    let all: Vec<&str> = present.chain(missing).collect();
    assert_eq!(all.len(), REDIS_COMMANDS);
    assert_eq!(BTreeSet::from_iter(all).len(), REDIS_COMMANDS, "a command is listed twice");
}

#[test]
fn options_refine_the_properties_of_a_row() {
    let parse = |line: &str| {
        let command = Command::new(&line.split(' ').collect::<Vec<_>>());
        (lookup(command.name()).expect(line), command)
    };
    for (line, extents, is_short, is_independent) in [
        ("set get nx", [Extent::Nothing; 2], true, true),
        ("set k v keepttl", [Extent::Header; 2], true, true),
        ("set k v nx", [Extent::Header; 2], true, false),
        ("set k v nx get", [Extent::Whole; 2], false, false),
        ("set k v ifeq w keepttl", [Extent::Whole; 2], true, false),
        ("set k v ifne w", [Extent::Whole; 2], true, false),
        ("rename a b", [Extent::Whole, Extent::Header], true, false),
        ("bitop not a b", [Extent::Header, Extent::Whole], true, false),
        ("mget a b", [Extent::Whole; 2], false, true),
        ("sinter a b", [Extent::Whole; 2], false, false),
        ("json.arrlen k $..*", [Extent::Whole; 2], false, true),
    ] {
        let (spec, command) = parse(line);
        assert_eq!([0, 1].map(|index| spec.extent(&command, index)), extents, "{line}");
        assert_eq!(spec.has_short_reply(&command), is_short, "{line}");
        assert_eq!(spec.is_independent(&command), is_independent, "{line}");
    }
    for (line, growth, change) in [
        ("xgroup create k g $", Growth::Incidental, Change::Groups),
        ("xgroup create k g $ mkstream", Growth::Incidental, Change::Content),
        ("xgroup destroy k g", Growth::None, Change::Groups),
        ("xack k g 1", Growth::None, Change::Deliveries),
    ] {
        let (spec, command) = parse(line);
        assert_eq!((spec.growth(&command), spec.change(&command)), (growth, change), "{line}");
    }
}
