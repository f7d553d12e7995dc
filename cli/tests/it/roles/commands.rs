//! Every command of the table, as each role. The expected roles are stated here a second time, so
//! that a new command fails the test until someone has decided who may run it.

use std::collections::BTreeSet;

use resp::commands::{COMMANDS, CommandSpec, Kind, Role, lookup};
use resp::redis::may_be_queued;

use super::{Client, Cluster, WireReplies as _};

mod confined;
mod dry_run;

/// In these commands, `{k}s` is a string, `{k}t` a string with a TTL, `{k}h` a hash whose field
/// `t` has a TTL, and `{k}n` is absent. Each key command of [`WRITE`] changes one of them.
const READ: &str = "\
    acl cat; acl genpass; xgroup help; \
    acl whoami; acl help; auth read pw-read; bitcount {k}s; bitfield_ro {k}s GET u8 0; \
    bitpos {k}s 1; client getname; client getredir; client help; client id; client info; \
    client list; client no-evict on; client no-touch on; client reply on; \
    client setinfo lib-name x; client SETNAME x; command; command count; command docs get; \
    config get maxmemory; dbsize; discard; dump {k}s; echo x; eval return(1) 0; \
    eval_ro return(1) 0; evalsha 0 0; evalsha_ro 0 0; exec; exists {k}s {k}n; expiretime {k}t; \
    get {k}s; getbit {k}s 0; getrange {k}s 0 1; hello 3; hexists {k}h f; hget {k}h f; \
    hgetall {k}h; hkeys {k}h; hlen {k}h; hmget {k}h f; hscan {k}h 0; hstrlen {k}h f; hvals {k}h; \
    info; keys *; lcs {k}s {k}t; memory usage {k}s; mget {k}s other; module list; module help; \
    multi; object encoding {k}s; pexpiretime {k}t; ping; pttl {k}t; quit; randomkey; readonly; \
    readwrite; reset; ringkv.get {k}s; role; scan 0; script exists 0; script help; \
    script show 0; \
    script load return(1); select 1; slowlog help; strlen {k}s; substr {k}s 0 1; time; \
    touch {k}s; ttl {k}t; type {k}s; unwatch; wait 0 0; watch {k}s; config help; asking; \
    client caching yes; client tracking off; client trackinginfo; cluster help; fcall f 0; \
    fcall_ro f 0; function dump; function help; function list; function stats; \
    hexpiretime {k}h FIELDS 1 t; hpexpiretime {k}h FIELDS 1 t; hpttl {k}h FIELDS 1 t; \
    client capa redirect; \
    httl {k}h FIELDS 1 t; latency help; sentinel help; waitaof 0 0 0";
const WRITE: &str = "\
    append {k}s x; bitfield {k}s SET u8 0 0; bitop NOT {k}n {k}s; copy {k}s {k}n; decr {k}s; \
    decrby {k}s 2; del {k}s other; expire {k}s 999; expireat {k}s 1; getdel {k}s; \
    getex {k}t PERSIST; getset {k}s x; hdel {k}h f; hincrby {k}h f 1; hincrbyfloat {k}h f 1; \
    hmset {k}h f x; hset {k}h f x; hsetnx {k}h g x; incr {k}s; incrby {k}s 2; \
    incrbyfloat {k}s 2; move {k}s 1; mset {k}s x other x; msetnx {k}n x; persist {k}t; \
    pexpire {k}s 999000; pexpireat {k}s 1; psetex {k}s 999000 x; rename {k}s {k}n; \
    renamenx {k}s {k}n; restore {k}n 0 PAYLOAD; ringkv.insert {k}n x 0; ringkv.put {k}s x; \
    ringkv.remove {k}s; set {k}s x; setbit {k}s 0 1; setex {k}s 999 x; setnx {k}n x; \
    setrange {k}s 0 x; unlink {k}s; hexpire {k}h 999 FIELDS 1 f; hexpireat {k}h 1 FIELDS 1 f; \
    hgetdel {k}h FIELDS 1 f; hgetex {k}h PERSIST FIELDS 1 t; hpersist {k}h FIELDS 1 t; \
    hpexpire {k}h 999000 FIELDS 1 f; hpexpireat {k}h 1 FIELDS 1 f; hsetex {k}h FIELDS 1 f x; \
    delex {k}s IFEQ 1; delifeq {k}s 1; msetex 1 {k}s x; function flush";
/// Here, `{k}l` is a list, `{k}m` a set, `{k}z` a sorted set, `{k}p` a HyperLogLog, and `{k}x` a
/// stream whose group `g` has one pending and one undelivered entry.
const READ_COLLECTIONS: &str = "\
    hrandfield {k}h; lindex {k}l 0; llen {k}l; lpos {k}l 1; lrange {k}l 0 1; pfcount {k}p; \
    scard {k}m; sdiff {k}m; sinter {k}m; sintercard 1 {k}m; sismember {k}m 1; smembers {k}m; \
    smismember {k}m 1; sort_ro {k}l; srandmember {k}m; sscan {k}m 0; sunion {k}m; \
    xinfo stream {k}x; xlen {k}x; xpending {k}x g; xrange {k}x - +; xread STREAMS {k}x 0; \
    xrevrange {k}x + -; zcard {k}z; zcount {k}z 0 1; zdiff 1 {k}z; zinter 1 {k}z; \
    zintercard 1 {k}z; zlexcount {k}z - +; zmscore {k}z a; zrandmember {k}z; zrange {k}z 0 1; \
    zrangebylex {k}z - +; zrangebyscore {k}z 0 1; zrank {k}z a; zrevrange {k}z 0 1; \
    zrevrangebylex {k}z + -; zrevrangebyscore {k}z 1 0; zrevrank {k}z a; zscan {k}z 0; \
    zscore {k}z a; zunion 1 {k}z; psubscribe x; pubsub numpat; punsubscribe; ssubscribe x; \
    subscribe x; sunsubscribe; unsubscribe; geodist {k}z a a; geohash {k}z a; geopos {k}z a; \
    georadius_ro {k}z 0 0 1 m; georadiusbymember_ro {k}z a 1 m; \
    geosearch {k}z FROMMEMBER a BYRADIUS 1 m";
const WRITE_COLLECTIONS: &str = "\
    blmove {k}l {k}n LEFT LEFT 0; blmpop 0 1 {k}l LEFT; blpop {k}l 0; brpop {k}l 0; \
    brpoplpush {k}l {k}n 0; bzmpop 0 1 {k}z MIN; bzpopmax {k}z 0; bzpopmin {k}z 0; \
    linsert {k}l AFTER 1 2; lmove {k}l {k}n LEFT LEFT; lmpop 1 {k}l LEFT; lpop {k}l; lpush {k}l 2; \
    lpushx {k}l 2; lrem {k}l 0 1; lset {k}l 0 2; ltrim {k}l 1 0; pfadd {k}n a; pfmerge {k}n {k}p; \
    rpop {k}l; rpoplpush {k}l {k}n; rpush {k}l 2; rpushx {k}l 2; sadd {k}m 2; \
    sdiffstore {k}n {k}m; sinterstore {k}n {k}m; smove {k}m {k}n 1; sort {k}l STORE {k}n; \
    spop {k}m; srem {k}m 1; sunionstore {k}n {k}m; xack {k}x g 1; xadd {k}x 3 f v; \
    xautoclaim {k}x g d 0 0; xclaim {k}x g d 0 1; xdel {k}x 1; xgroup DESTROY {k}x g; \
    xreadgroup GROUP g c STREAMS {k}x >; xsetid {k}x 9; xtrim {k}x MAXLEN 0; zadd {k}z 2 b; \
    zdiffstore {k}n 1 {k}z; zincrby {k}z 1 a; zinterstore {k}n 1 {k}z; zmpop 1 {k}z MIN; \
    zpopmax {k}z; zpopmin {k}z; zrangestore {k}n {k}z 0 1; zrem {k}z a; zremrangebylex {k}z - +; \
    zremrangebyrank {k}z 0 1; zremrangebyscore {k}z 0 1; zunionstore {k}n 1 {k}z; \
    ringkv.load {k}n 1 0 LAST 0 DATA \x01\x01\x01a; publish x y; spublish x y; \
    xackdel {k}x g IDS 1 1; xdelex {k}x IDS 1 1; \
    geoadd {k}z 1 1 b; georadius {k}z 0 0 20000 km STORE {k}n; \
    georadiusbymember {k}z a 1 m STORE {k}n; geosearchstore {k}n {k}z FROMMEMBER a BYRADIUS 1 m";
/// Here, `{k}j` is a JSON document.
const READ_DOCUMENTS: &str = "\
    json.arrindex {k}j $.a 1; json.arrlen {k}j $.a; json.debug MEMORY {k}j; json.get {k}j; \
    json.mget {k}j other $; json.objkeys {k}j; json.objlen {k}j; json.resp {k}j; \
    json.strlen {k}j $.s; json.type {k}j";
const WRITE_DOCUMENTS: &str = "\
    json.arrappend {k}j $.a 2; json.arrinsert {k}j $.a 0 2; json.arrpop {k}j $.a; \
    json.arrtrim {k}j $.a 0 0; json.clear {k}j $.a; json.del {k}j $.a; json.forget {k}j $.a; \
    json.merge {k}j $.n 3; json.mset {k}j $.n 3 {k}n $ 1; json.numincrby {k}j $.n 1; \
    json.nummultby {k}j $.n 2; json.numpowby {k}j $.n 2; json.set {k}j $.n 3; \
    json.strappend {k}j $.s \"x\"; json.toggle {k}j $.b";
const ADMIN: &str = "\
    client unblock 99999; config resetstat; config set save x; flushall; flushdb; \
    script flush; script kill; slowlog get; slowlog len; slowlog reset; client kill id 99999; \
    config set json-documents yes; latency latest; monitor";
/// The commands above that fail for other reasons than the role.
const FAILING: &str = "\
    discard; exec; evalsha 0 0; evalsha_ro 0 0; config set save x; script kill; fcall f 0; \
    fcall_ro f 0; client caching yes; script show 0";

/// Creates the keys that the commands above expect.
const CREATE_KEYS: &str = "\
    SET {k}s 1; SET {k}t 1 EXAT 9999999999; HSET {k}h f 1 t 1; \
    HEXPIREAT {k}h 9999999999 FIELDS 1 t; RPUSH {k}l 1; SADD {k}m 1; ZADD {k}z 1 a; PFADD {k}p a; \
    XADD {k}x 1 f v; XADD {k}x 2 f v; XGROUP CREATE {k}x g 0; \
    JSON.SET {k}j $ {\"a\":[1,2],\"b\":true,\"n\":2,\"s\":\"a\"}; \
    XREADGROUP GROUP g c COUNT 1 STREAMS {k}x >";

/// Calls the command in its arguments. The key confines it to the hash tag of the others.
const SCRIPT: &str = "return redis.call(unpack(ARGV))";

/// Each command line, with the role that it needs and its row in the table.
fn cases() -> impl Iterator<Item = (&'static str, Role, &'static CommandSpec)> {
    let lines = [READ, WRITE, ADMIN].into_iter().zip(Role::WITH_KEYS);
    let lines = lines.chain([READ_COLLECTIONS, WRITE_COLLECTIONS].into_iter().zip(Role::WITH_KEYS));
    let lines = lines.chain([READ_DOCUMENTS, WRITE_DOCUMENTS].into_iter().zip(Role::WITH_KEYS));
    let lines = lines.flat_map(|(lines, role)| lines.split("; ").map(move |line| (line, role)));
    lines.map(|(line, role)| {
        let name = line.split(' ').next().expect("a name");
        (line, role, lookup(name.as_bytes()).expect(line))
    })
}

/// Sends commands that are separated by `; ` as a pipeline, and returns the replies. None may fail.
fn run_all(client: &mut Client, lines: &str) -> Vec<String> {
    client.send_all(lines.split("; "));
    let replies = lines.split("; ").map(|line| {
        let reply = client.receive().expect("a reply");
        assert!(!reply.starts_with('-'), "{line}: {reply}");
        reply
    });
    replies.collect()
}

/// A cluster with known keys.
struct Fixture {
    cluster: Cluster,
    admin: Client,
    /// The DUMP of a string, which replaces the word PAYLOAD.
    payload: Vec<u8>,
    initial: Vec<String>,
}

impl Fixture {
    fn start() -> Self {
        Self::on(Cluster::start(""))
    }

    fn on(cluster: Cluster) -> Self {
        let admin = cluster.client(Role::Admin);
        let mut this = Self { cluster, admin, payload: Vec::new(), initial: Default::default() };
        this.reset();
        this.initial = this.keys();
        let payload = this.admin.try_request(&["DUMP", "{k}s"]).expect("a reply");
        this.payload = payload.as_bytes().expect("a payload").to_vec();
        this
    }

    fn reset(&mut self) {
        self.admin.check(&[("FLUSHALL", "+OK")]);
        run_all(&mut self.admin, CREATE_KEYS);
    }

    fn keys(&mut self) -> Vec<String> {
        let reads = "\
            MGET {k}s {k}t; TYPE {k}n; HGETALL {k}h; EXPIRETIME {k}s; EXPIRETIME {k}t; \
            LRANGE {k}l 0 -1; SMEMBERS {k}m; ZRANGE {k}z 0 -1 WITHSCORES; XINFO STREAM {k}x; \
            XPENDING {k}x g; JSON.GET {k}j; HEXPIRETIME {k}h FIELDS 2 f t";
        reads.split("; ").map(|line| self.admin.call(line)).collect()
    }

    /// Whether the keys have changed. If so, restores them.
    fn take_change(&mut self) -> bool {
        let has_changed = self.keys() != self.initial;
        if has_changed {
            self.reset();
        }
        has_changed
    }

    fn arguments(&self, prefix: &[&str], line: &str) -> Vec<Vec<u8>> {
        let words = prefix.iter().copied().chain(line.split(' '));
        words
            .map(|word| if word == "PAYLOAD" { self.payload.clone() } else { word.into() })
            .collect()
    }
}

fn is_refused(reply: &str, needed: Role) -> bool {
    reply.starts_with("-NOPERM this user has no permissions to run the '")
        && reply.ends_with(&format!("' command; it needs the role {needed}"))
}

#[test]
fn every_command_and_open_subcommand_has_an_expected_role() {
    let public = COMMANDS.iter().filter(|spec| spec.kind != Kind::Internal);
    let decided: BTreeSet<&str> = cases().map(|(_, _, spec)| spec.name).collect();
    assert_eq!(decided, public.map(|spec| spec.name).collect());
    // Where the subcommands differ, each one that a reader may run must have been considered.
    let mixed = COMMANDS.iter().filter(|spec| !Role::Read.rules().allows_every_form(spec.id));
    for operation in mixed.flat_map(CommandSpec::subcommands) {
        let start = operation.to_string().replace('|', " ");
        let is_listed = READ.split("; ").any(|line| line.to_lowercase().starts_with(&start));
        assert_eq!(is_listed, Role::Read.rules().allows(operation), "{start}");
    }
}

#[test]
fn each_role_runs_exactly_its_commands() {
    let mut fixture = Fixture::start();
    for role in Role::WITH_KEYS {
        for (line, needed, spec) in cases() {
            let reply = fixture.cluster.client(role).send(&fixture.arguments(&[], line));
            let (is_allowed, context) = (role >= needed, format!("{role}: {line}: {reply}"));
            assert_eq!(is_refused(&reply, needed), !is_allowed, "{context}");
            let fails = FAILING.split("; ").any(|failing| failing == line);
            assert_eq!(reply.starts_with('-'), fails || !is_allowed, "{context}");
            let writes =
                needed == Role::Write && spec.kind == Kind::Write || line.starts_with("flush");
            assert_eq!(fixture.take_change(), is_allowed && writes, "{context}");
        }
        let mut client = fixture.cluster.client(role);
        for spec in COMMANDS.iter().filter(|spec| spec.kind == Kind::Internal) {
            client.check(&[(&format!("{} 16 GET k", spec.name), "-ERR unknown command")]);
        }
    }
}

#[test]
fn a_forbidden_command_aborts_its_transaction() {
    let mut fixture = Fixture::start();
    for role in [Role::Read, Role::Write] {
        let mut client = fixture.cluster.client(role);
        let is_relevant =
            |(_, needed, spec): &(_, Role, &CommandSpec)| role < *needed || may_be_queued(spec);
        for (line, needed, spec) in cases().filter(is_relevant) {
            client.check(&[("SELECT 0", "+OK"), ("MULTI", "+OK")]);
            let queued = client.send(&fixture.arguments(&[], line));
            let executed = client.call("EXEC");
            let context = format!("{role}: {line}: {queued}, {executed}");
            assert_eq!(is_refused(&queued, needed), role < needed, "{context}");
            assert_eq!(executed.starts_with("-EXECABORT"), role < needed, "{context}");
            let writes = role == Role::Write && needed == Role::Write && !spec.publishes();
            assert_eq!(fixture.take_change(), writes, "{context}");
        }
    }
}

#[test]
fn a_script_cannot_call_what_its_caller_may_not() {
    let mut fixture = Fixture::start();
    for role in [Role::Read, Role::Write] {
        let mut client = fixture.cluster.client(role);
        // The script would be aborted for a key outside its hash tag, whatever the role.
        let cases =
            cases().map(|(line, needed, spec)| (line.replace("other", "{k}o"), needed, spec));
        for (line, needed, spec) in cases {
            let reply = client.send(&fixture.arguments(&["EVAL", SCRIPT, "1", "{k}s"], &line));
            let context = format!("{role}: {line}: {reply}");
            assert!(role >= needed || reply.starts_with("-ERR "), "{context}");
            let has_changed = fixture.take_change();
            let writes = role == Role::Write && needed == Role::Write && !reply.starts_with('-');
            assert_eq!(has_changed, writes && !spec.publishes(), "{context}");
            assert!(line != "set {k}s x" || has_changed == (role == Role::Write), "{context}");
        }
    }
}

#[test]
fn an_unknown_subcommand_refers_every_role_to_help_that_exists() {
    let cluster = Cluster::start("");
    for role in [Role::Write, Role::Admin] {
        let mut client = cluster.client(role);
        let names =
            "ACL CLIENT COMMAND CONFIG MEMORY MODULE OBJECT PUBSUB SCRIPT SLOWLOG XGROUP XINFO";
        for name in names.split(' ') {
            let error = format!("-ERR unknown subcommand 'X'. Try {name} HELP.");
            client.check(&[(&format!("{name} X key"), &error)]);
            client.check(&[(&format!("{name} HELP"), "*")]);
        }
    }
}
