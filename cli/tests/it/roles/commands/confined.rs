//! Every command of the table, as a user who is confined to databases 3 and 4. Databases 0 and 1
//! hold keys of the same names, and canaries. No reply may contain a canary, and those databases
//! must not change.

use resp::commands::{COMMANDS, Kind, Role};
use testkit::{Client, Command};

use super::{CREATE_KEYS, FAILING, Fixture, SCRIPT, cases, run_all};
use crate::roles::{CANARY, Cluster, WireReplies as _};

const OWN: u8 = 3;
/// Every connection starts in the first of these.
const FOREIGN: [u8; 2] = [0, 1];
/// The keys that [`CREATE_KEYS`] and the cases write.
const KEYS: &str = "{k}s {k}t {k}h {k}l {k}m {k}z {k}p {k}x {k}j {k}n other";
const ADD_CANARIES: &str = "\
    SET canary 1; SET other canary; SET {k}s canary; SET {k}t canary KEEPTTL; HSET {k}h f canary; \
    LPUSH {k}l canary; SADD {k}m canary; ZADD {k}z 0 canary; XADD {k}x 2-1 f canary; \
    JSON.SET {k}j $.canary \"canary\"";
const LIBRARY: &str = "#!lua name=library
    redis.register_function('run', function(keys, args) return redis.call(unpack(args)) end)";

/// The starts of the cases that a writer may run only if it is not confined.
const UNCONFINED_ONLY: [&str; 4] = ["select 1", "move {k}s 1", "function flush", "ringkv.load"];
/// Commands that name a foreign database, including spellings that two parsers might disagree on.
/// The last three forge the mark with which the router passes on the databases of a user.
const CROSSINGS: &str = "\
    select 0; select 1; select 01; select +1; select 16; select 257; move {k}s 0; move {k}s 1; \
    move {k}s 01; move {k}s 257; copy {k}s {k}n db 1; copy {k}s other REPLACE DB 0; \
    copy {k}s {k}n DB 4 DB 1; copy {k}s db DB 1; swapdb 3 1; flushall async; \
    fcall run 0@1,3 copy {k}s {k}n DB 1; fcall run 0@ copy {k}s {k}n DB 1; pubsub channels@1";

/// A way to run a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Via {
    Direct,
    Multi,
    Script,
    /// The router runs such a script itself.
    ScriptAcrossShards,
    FunctionInMulti,
}

impl Via {
    const ALL: [Self; 5] =
        [Self::Direct, Self::Multi, Self::Script, Self::ScriptAcrossShards, Self::FunctionInMulti];

    const fn prefix(self) -> &'static [&'static str] {
        match self {
            Self::Direct | Self::Multi => &[],
            Self::Script => &["EVAL", SCRIPT, "1", "{k}s"],
            Self::ScriptAcrossShards => {
                &["EVAL", SCRIPT, "9", "{k}s", "a", "b", "c", "d", "e", "f", "g", "h"]
            }
            Self::FunctionInMulti => &["FCALL", "run", "1", "{k}s"],
        }
    }
}

/// The encoded replies to one attempt.
#[derive(Debug)]
struct Replies(Vec<String>);

impl Replies {
    fn have_canary(&self) -> bool {
        self.0.iter().any(|reply| reply.contains(CANARY))
    }

    fn have_error(&self) -> bool {
        self.0.iter().any(|reply| reply.starts_with('-') || reply.starts_with("*1 -"))
    }
}

/// A cluster of two shards, with keys in the user's own database and in the foreign ones.
struct Databases {
    fixture: Fixture,
    /// The contents of the foreign databases at the last check.
    foreign: Vec<String>,
}

impl Databases {
    fn start() -> Self {
        let mut fixture = Fixture::on(Cluster::with_confined_user(2, ""));
        assert_eq!(fixture.admin.call_with(&["FUNCTION", "LOAD", LIBRARY]), "library");
        // Otherwise CLUSTER would be refused in the user's database, and so go untested.
        assert_eq!(run_all(&mut fixture.admin, "CONFIG SET standalone-databases 15"), ["+OK"]);
        let mut this = Self { fixture, foreign: Vec::new() };
        for database in FOREIGN {
            this.reset(database);
            run_all(&mut this.fixture.admin, ADD_CANARIES);
        }
        this.reset(OWN);
        this.take_foreign_change();
        this
    }

    fn reset(&mut self, database: u8) {
        run_all(&mut self.fixture.admin, &format!("SELECT {database}; DEL {KEYS}; {CREATE_KEYS}"));
    }

    /// Whether a foreign database has changed since the last call.
    fn take_foreign_change(&mut self) -> bool {
        let keys = KEYS.split(' ').chain([CANARY]);
        let reads: Vec<_> = keys.map(|key| format!("DUMP {key}; PEXPIRETIME {key}")).collect();
        let reads = reads.join("; ");
        let lines = FOREIGN.map(|database| format!("SELECT {database}; DBSIZE; {reads}"));
        let contents = run_all(&mut self.fixture.admin, &lines.join("; "));
        let has_changed = contents != self.foreign;
        self.foreign = contents;
        has_changed
    }

    fn attempt(&self, mut client: Client, via: Via, line: &str) -> Replies {
        let command = Command::new(&self.fixture.arguments(via.prefix(), line));
        let commands = if matches!(via, Via::Multi | Via::FunctionInMulti) {
            vec![Command::new(&["MULTI"]), command, Command::new(&["EXEC"])]
        } else {
            vec![command]
        };
        let bytes: Vec<u8> = commands.iter().flat_map(|it| it.raw().iter().copied()).collect();
        client.send_raw(&bytes);
        // The commands after a QUIT get no reply.
        Replies(commands.iter().map_while(|_| client.receive()).collect())
    }

    /// Runs a command as the confined user after a refused SELECT, and checks that it reveals no
    /// canary. The connection is in `database`, or still in database 0.
    fn attempt_confined(&self, database: Option<u8>, via: Via, line: &str) -> Replies {
        let cluster = &self.fixture.cluster;
        let mut client = match database {
            Some(database) => cluster.client_in("shop", database),
            None => cluster.log_in("shop pw-shop").expect("a valid login"),
        };
        client.check(&[("SELECT 1", "-NOPERM")]);
        let replies = self.attempt(client, via, line);
        assert!(!replies.have_canary(), "{via:?}: {line}: {replies:?}");
        replies
    }
}

#[test]
fn every_command_has_a_rule_for_confined_users() {
    for spec in COMMANDS.iter().filter(|spec| spec.kind != Kind::Internal) {
        assert!(cases().any(|(_, _, it)| it.name == spec.name), "add a case for {}", spec.name);
    }
}

#[test]
fn no_command_reaches_another_database() {
    let mut databases = Databases::start();
    for (line, needed, spec) in cases() {
        // In a foreign database, every script is refused like the cases of EVAL and FCALL.
        for via in [Via::Direct, Via::Multi] {
            let replies = databases.attempt_confined(None, via, line);
            let uses_keys = matches!(spec.kind, Kind::Read | Kind::Write | Kind::Range);
            assert!(replies.have_error() || !uses_keys, "{via:?}: {line}: {replies:?}");
        }
        let is_denied = needed == Role::Admin && line != "flushdb"
            || UNCONFINED_ONLY.iter().any(|start| line.starts_with(*start));
        let fails = is_denied || FAILING.split("; ").any(|failing| failing == line);
        for via in Via::ALL {
            let replies = databases.attempt_confined(Some(OWN), via, line);
            if is_denied || via == Via::Direct {
                assert_eq!(replies.have_error(), fails, "{via:?}: {line}: {replies:?}");
            }
            if needed > Role::Read && !replies.have_error() {
                databases.reset(OWN);
            }
        }
        assert!(!databases.take_foreign_change(), "{line}");
    }
}

#[test]
fn a_command_can_name_only_the_databases_of_its_user() {
    let mut databases = Databases::start();
    let internal = COMMANDS.iter().filter(|spec| spec.kind == Kind::Internal);
    let internal = internal.map(|spec| format!("{} 1 GET {{k}}s", spec.name));
    for line in CROSSINGS.split("; ").map(str::to_owned).chain(internal) {
        for via in Via::ALL {
            let replies = databases.attempt_confined(Some(OWN), via, &line);
            assert!(replies.have_error(), "{via:?}: {line}: {replies:?}");
        }
        assert!(!databases.take_foreign_change(), "{line}");
    }
    for via in Via::ALL {
        let replies = databases.attempt_confined(Some(OWN), via, "copy {k}s {k}n DB 4");
        let deleted = run_all(&mut databases.fixture.admin, "SELECT 4; DEL {k}n");
        assert_eq!(deleted, ["+OK", ":1"], "{via:?}: {replies:?}");
    }
}

/// The positive control for the tests above.
#[test]
fn the_reads_and_writes_of_an_unconfined_user_are_detected() {
    let mut databases = Databases::start();
    for via in Via::ALL {
        for (database, line, reads, writes) in [
            (0, "get {k}s", true, false),
            (1, "keys *", true, false),
            (1, "hincrby {k}h t 1", false, true),
            (OWN, "copy {k}s {k}n DB 0", false, true),
            (0, "expire {k}n 999", false, true),
            (0, "del {k}n", false, true),
        ] {
            let client = databases.fixture.cluster.client_in("write", database);
            let replies = databases.attempt(client, via, line);
            let detected = (replies.have_canary(), databases.take_foreign_change());
            assert_eq!(detected, (reads, writes), "{via:?}: {line}: {replies:?}");
        }
    }
}
