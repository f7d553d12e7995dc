//! A request for each limit in the manual, and the data that it needs.
//!
//! `{S}` stands for the hash tag of the stored data, and `{D}` for that of a destination.

use testkit::{Client, until};

const KIB: usize = 1 << 10;
/// The limit on a value, in the routers and in the shards.
pub(super) const MAX_VALUE_BYTES: usize = 100 * KIB;

/// The manual's pages whose tables of limits are covered.
const PAGES: [&str; 5] = [
    include_str!("../../../../docs/develop/compatibility.md"),
    include_str!("../../../../docs/develop/transactions.md"),
    include_str!("../../../../docs/develop/json.md"),
    include_str!("../../../../docs/develop/functions.md"),
    include_str!("../../../../docs/develop/pubsub.md"),
];

/// The rows of those tables that need no request of their own.
const OTHER_ROWS: [&str; 8] = [
    // These concern subscribers, and refuse nothing that uses a key.
    "Subscriptions of one client",
    "Unread messages",
    "Replay after",
    // These take seconds to reach, and end like "Length of a channel" and "Source of one library".
    "Matching a channel",
    "CPU time to compile",
    "All libraries together",
    // This takes hundreds of megabytes, and ends like "Data written by a script".
    "Writes of a command",
    // It has a test of its own.
    "Time spent",
];

/// A request that exceeds a limit.
pub(super) struct Limit {
    /// The start of its row in the manual, if it has one.
    pub(super) name: &'static str,
    /// One command, or several that end with the refused one.
    pub(super) commands: Vec<String>,
    /// A part of the error. Other limits may come first in some cells.
    pub(super) reason: &'static str,
    /// The key that the client deletes next.
    pub(super) source: &'static str,
    /// Whether it is within the limits if all its keys are on one shard.
    pub(super) fits_one_shard: bool,
    /// In how many cells it is tried. A request that takes long gets only the first few.
    pub(super) n_cells: usize,
}

impl Limit {
    pub(super) fn new(name: &'static str, reason: &'static str, command: impl AsRef<str>) -> Self {
        let commands = command.as_ref().split('\n').map(str::to_owned).collect();
        Self {
            name,
            commands,
            reason,
            source: "{S}kept",
            fits_one_shard: false,
            n_cells: usize::MAX,
        }
    }

    pub(super) fn of(self, source: &'static str) -> Self {
        Self { source, ..self }
    }

    pub(super) fn in_cells(self, n_cells: usize) -> Self {
        Self { n_cells, ..self }
    }

    fn across_shards(self) -> Self {
        Self { fits_one_shard: true, ..self }
    }
}

fn text(n_bytes: usize) -> String {
    "x".repeat(n_bytes)
}

/// Joins the results of `word` for the numbers below `count`.
fn words(count: usize, word: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(word)).join(" ")
}

/// The commands that store what the [`general`] requests use.
pub(super) fn general_data() -> Vec<String> {
    let push = |key| format!("RPUSH {{S}}{key} {}", text(96 * KIB));
    let others = vec![
        format!("SET {{S}}long {}", text(MAX_VALUE_BYTES - 1)),
        format!("SADD {{S}}set {}", text(2 * KIB)),
        format!("SET {{S}}{} 1", text(2 * KIB)),
    ];
    [vec![push("list"); 86], vec![push("short"); 12], others].concat()
}

/// The same for [`transactions`] and [`documents`].
pub(super) fn other_data() -> Vec<String> {
    let mut commands =
        Vec::from_iter((0..3).map(|n| format!("SET {{S}}long{n} {}", text(96 * KIB))));
    commands.extend([
        format!("JSON.SET {{S}}text $ [\"{}\"]", text(96 * KIB)),
        format!("JSON.SET {{S}}wide $ [{}0]", "0,".repeat(33_000)),
        format!("JSON.SET {{S}}deep $ {}0{}", "[".repeat(30), "]".repeat(30)),
    ]);
    commands
}

/// Turns on the JSON commands.
pub(super) fn enable_documents(client: &mut Client) {
    assert_eq!(client.call("CONFIG SET json-documents yes"), "OK");
    until("the JSON commands exist", || client.call("JSON.GET none") == "nil");
}

pub(super) fn general() -> Vec<Limit> {
    let new = |name, reason, command: &str| Limit::new(name, reason, command);
    let (value, key) = (text(MAX_VALUE_BYTES + 1), text(64 * KIB));
    let group = format!("XGROUP CREATE {{D}}stream {} 0 MKSTREAM", text(2 * KIB));
    let copies = String::from_iter((0..60).map(|n| format!("COPY {{S}}long {{D}}{n}\n")));
    let sets = format!("SET {{D}}copy {}\n", text(96 * KIB)).repeat(17);
    let watched = words(4_097, |n| format!("{{D}}{n}"));
    let pattern = format!("*[y]{}", text(60 * KIB));
    let load = format!("MULTI\nSCRIPT LOAD --{}\nEXEC", text(65 * KIB));
    vec![
        new("a value", "value of", &format!("SET {{D}}copy {value}")),
        new("a growing value", "maximum allowed size", "APPEND {S}long xx"),
        new("a key", "key of", &format!("SET {{D}}{key} 1")),
        new("a key among others", "key of", &format!("MGET {{S}}kept {{D}}{key}")),
        new("a group's name", "consumer group", &group),
        new("DUMP", "DUMP is limited", "DUMP {S}short").of("{S}short").in_cells(2),
        new("LCS", "strings are too long", "LCS {S}long {S}long").of("{S}long"),
        new("Data written by", "may write at most", &format!("MULTI\n{copies}EXEC")),
        new("Size of a queued", "bytes of memory", &format!("MULTI\n{sets}EXEC")),
        new("watched keys", "are watched", &format!("WATCH {watched}")).in_cells(1),
        new("Size of a reply", "reply is over", "LRANGE {S}short 0 -1").of("{S}short"),
        new("a pop's reply", "reply is over", "LPOP {S}short 99").of("{S}short"),
        new("Work of one", "memory is over", "SORT {S}list ALPHA STORE {D}copy")
            .of("{S}list")
            .in_cells(2),
        new("Size of a collection", "cannot be copied", "COPY {S}list {D}copy").of("{S}list"),
        new("A collection that is copied", "cannot be", "MULTI\nRENAME {S}list {E}moved\nEXEC")
            .of("{S}list"),
        new("Pattern matching", "too long to match", &format!("SSCAN {{S}}set 0 MATCH {pattern}"))
            .of("{S}set"),
        new("a pattern for keys", "too long to match", &format!("KEYS {pattern}")).in_cells(5),
        new("Length of a channel", "channel", &format!("PUBLISH {} x", text(5 * KIB))),
        new("Size of a message", "value of", &format!("PUBLISH x {value}")).in_cells(2),
        new("commands without keys", "over 64 KiB", &load),
    ]
}

pub(super) fn transactions() -> Vec<Limit> {
    let reads = String::from_iter((0..3).map(|n| format!("GETRANGE {{S}}long{n} 0 0\n")));
    let read = format!("MULTI\n{reads}MSETNX {{S}}kept 1 {{D}}kept 1\nEXEC");
    let pairs = words(3, |n| format!("{{D}}{n} {}", text(90 * KIB)));
    let keys = words(513, |n| format!("{{D}}none{n}"));
    vec![
        Limit::new("Data read or listed", "may read at most", read).across_shards(),
        Limit::new("Data written, in", "may write at most", format!("MSETEX 4 {{S}}0 1 {pairs}"))
            .across_shards()
            .in_cells(2),
        Limit::new("Declared keys", "keys; split it", format!("SUNIONSTORE {{S}}union {keys}"))
            .across_shards()
            .in_cells(2),
    ]
}

pub(super) fn scripts() -> Vec<Limit> {
    let sources = [
        ("Memory", "memory", "return(#('x'):rep(2^26))".to_owned()),
        ("Source code", "loadstring", "loadstring(('-'):rep(2^17))".to_owned()),
        ("Reply", "levels", format!("return{}{}", "{".repeat(30), "}".repeat(30))),
        ("Arguments and results", "values", "cmsgpack.unpack(('\\1'):rep(5000))".to_owned()),
        ("Nesting", "nested", "string.find(('a'):rep(300),('a?'):rep(300))".to_owned()),
        ("an unsupported feature", "not supported", "string.dump(pcall)".to_owned()),
    ];
    let both = |(name, reason, source): (_, _, String)| {
        let call = |command| format!("{command} {source} 2 {{S}}kept {{D}}kept");
        ["EVAL", "EVAL_RO"].map(|command| Limit::new(name, reason, call(command)).in_cells(2))
    };
    sources.into_iter().flat_map(both).collect()
}

/// Requests that need a cluster whose values can be as large as by default.
pub(super) fn large() -> Vec<Limit> {
    let source = format!("--{}", text(2_049 * KIB));
    let limits = [
        ("BITOP", "BITOP input", "BITOP OR {D}copy {S}bits {S}none".to_owned()),
        ("Source code", "a script is limited", format!("EVAL {source} 2 {{S}}kept {{D}}kept")),
        ("Source of one library", "a library is limited", format!("FUNCTION LOAD {source}")),
    ];
    limits.map(|(name, reason, command)| Limit::new(name, reason, command).in_cells(2)).into()
}

pub(super) fn documents() -> Vec<Limit> {
    let new = |name, reason, command: &str| Limit::new(name, reason, command).in_cells(3);
    let filter = |name, filter: &str| {
        new(name, "regular expressions", &format!("JSON.SET {{S}}deep $[?@=~'{filter}'] 1"))
    };
    let append = format!("JSON.ARRAPPEND {{S}}text $ \"{}\"", text(5 * KIB));
    let documents = format!("JSON.MSET {{S}}one $ \"{0}\" {{D}}two $ \"{0}\"", text(51 * KIB));
    vec![
        new("Document", "max value size", &append),
        new("Path", "a path may have", &format!("JSON.SET {{S}}deep $.{} 1", text(65 * KIB))),
        new("Matches in each", "matches more than", "JSON.SET {S}wide $[*] 1").in_cells(2),
        filter("Regular expression", "(a{100}){100}"),
        filter("Classes in", &r"\\pL".repeat(65)),
        new("Reply of `JSON.RESP`", "levels", "JSON.RESP {S}deep").of("{S}deep"),
        new("Documents that one", "documents are over", &documents).across_shards().in_cells(2),
    ]
}

#[test]
fn every_limit_in_the_manual_has_a_request() {
    let limits = [general(), transactions(), scripts(), documents(), large()];
    let names = Vec::from_iter(limits.iter().flatten().map(|it| it.name).chain(OTHER_ROWS));
    for page in PAGES {
        let tables = Vec::from_iter(page.split("\n\n").filter(|it| it.starts_with("| Limit")));
        assert!(!tables.is_empty(), "{page:.40}");
        for row in tables.iter().flat_map(|table| table.lines().skip(2)) {
            assert!(names.iter().any(|name| row[2..].starts_with(name)), "{row}");
        }
    }
}
