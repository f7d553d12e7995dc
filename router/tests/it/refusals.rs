//! No deletion runs behind a request that is refused because of a limit that Redis does not have.

mod limits;

use std::time::Duration;

use kvnode::MemoryOptions;
use resp::Command;
use resp::commands::{Kind, lookup};
use resp::redis::{is_refusal, script_sha};
use router::{Config, PipelineOrder};
use testkit::until;

use crate::world::{World, keys_in, part, per_key};
use limits::{Limit, MAX_VALUE_BYTES};

const STOPPED: &str = "-TRYAGAIN an earlier command of the pipeline has failed";
const CALL: &str = "return(redis.call(unpack(ARGV)))";

/// Where the destination of a request is, compared with its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Placement {
    SameTag,
    SameShard,
    OtherShard,
}

/// How a command is sent.
#[derive(Clone, Copy, Debug)]
enum Form {
    Plain,
    Transaction,
    Script,
}

/// All combinations. The first ones differ the most.
const CELLS: [(Placement, Form); 9] = [
    (Placement::SameTag, Form::Plain),
    (Placement::OtherShard, Form::Plain),
    (Placement::SameShard, Form::Transaction),
    (Placement::SameTag, Form::Script),
    (Placement::OtherShard, Form::Transaction),
    (Placement::OtherShard, Form::Script),
    (Placement::SameShard, Form::Plain),
    (Placement::SameTag, Form::Transaction),
    (Placement::SameShard, Form::Script),
];

/// Two shards and a router with little memory, so that small requests reach their limits.
fn start(
    configure_shard: impl Fn(&mut kvnode::Config),
    configure: impl FnOnce(&mut Config),
) -> World {
    let memory = MemoryOptions {
        host_bytes: Some(0),
        cache_bytes: Some(32 << 20),
        max_clients_bytes: 1 << 30,
    };
    let configure_shard = |config: &mut kvnode::Config| {
        *config = config.clone().with_memory(memory).with_value_limit(Some(MAX_VALUE_BYTES));
        config.reply_bytes_max = 512 << 10;
        configure_shard(config);
    };
    let world = World::start_configured(2, &configure_shard, |config| {
        config.clients_bytes_max = 4 << 20;
        config.value_bytes_max = MAX_VALUE_BYTES;
        configure(config);
    });
    world.bypass_proxies();
    world
}

/// Fills in the hash tags of the source, of the destination, and of a key elsewhere.
fn place(command: &str, placement: Placement) -> String {
    let tag = |shard, n| format!("{{{}}}", keys_in(part(shard, 2)).nth(n).expect("a key"));
    let (destination, elsewhere) = match placement {
        Placement::SameTag => (tag(0, 0), tag(0, 1)),
        Placement::SameShard => (tag(0, 1), tag(0, 1)),
        Placement::OtherShard => (tag(1, 0), tag(1, 0)),
    };
    command.replace("{S}", &tag(0, 0)).replace("{D}", &destination).replace("{E}", &elsewhere)
}

/// The request in this form, if it can have it, and whether it only reads the keys that it names.
fn request(limit: &Limit, form: Form) -> Option<(Vec<String>, bool)> {
    let [line] = &limit.commands[..] else {
        return matches!(form, Form::Plain).then(|| (limit.commands.clone(), false));
    };
    let words = Vec::from_iter(line.split(' '));
    let spec = lookup(words[0].as_bytes()).expect("a command");
    let keys = Vec::from_iter(spec.key_positions(&Command::new(&words)).map(|at| words[at]));
    let is_read = spec.kind == Kind::Read;
    Some(match form {
        Form::Plain => (vec![line.clone()], is_read && spec.name != "watch"),
        _ if matches!(spec.name, "watch" | "function") => return None,
        // A transaction is refused as soon as it has an invalid key, whatever else it would do.
        Form::Transaction => {
            (["MULTI", line, "EXEC"].map(str::to_owned).into(), is_read && limit.reason != "key of")
        }
        Form::Script if spec.is_script() => return None,
        Form::Script => {
            let name = if is_read { "EVAL_RO" } else { "EVAL" };
            let declared = [keys, vec!["{S}kept", "{D}kept"]].concat();
            let (count, declared) = (declared.len(), declared.join(" "));
            (vec![format!("{name} {CALL} {count} {declared} {line}")], is_read)
        }
    })
}

/// Pipelines a deletion behind the request. Returns its error, unless it has run.
fn check_cell(world: &World, limit: &Limit, placement: Placement, form: Form) -> Option<String> {
    let (request, is_read) = request(limit, form)?;
    let order = world.config.options.pipeline_order;
    let cell = format!("{} ({placement:?}, {form:?}, {order:?})", limit.name);
    let placed = |command: &str| place(command, placement);
    let [mut client, mut observer] = [(); 2].map(|()| world.client());
    let mut later = vec![format!("DEL {}", limit.source)];
    // Under the per-key order, a deletion does not wait for a pop elsewhere, which copies nothing.
    let is_pop = limit.commands[0].starts_with("LPOP");
    let other = if is_pop && order == PipelineOrder::PerKey { "{S}kept" } else { "{D}kept" };
    later.push(if is_read { "INCR {D}visits".to_owned() } else { format!("UNLINK {other}") });
    let exists = placed(&format!("EXISTS {} {{D}}kept", limit.source));
    observer.call(&placed("MSET {S}kept 1 {D}kept 1"));
    let n_keys = observer.call(&exists);

    // All commands arrive before the first reply, or else the last are a reaction to it.
    client.send_all(request.iter().chain(&later).map(|command| placed(command)));
    let replies = Vec::from_iter(request.iter().map(|_| client.reply()));
    let Some(refusal) = replies.iter().find(|it| it.strip_prefix('-').is_some_and(is_refusal))
    else {
        let last = &replies[replies.len() - 1];
        let may_run = limit.fits_one_shard && placement != Placement::OtherShard;
        assert!(may_run && !last.starts_with('-'), "{cell}: {last:.200}");
        later.iter().for_each(|_| drop(client.reply()));
        return None;
    };
    let deletion = client.reply();
    assert!(deletion.starts_with(STOPPED), "{cell}: {deletion} after {refusal}");
    let other = client.reply();
    if is_read {
        assert!(!other.starts_with('-'), "{cell}: {other} after {refusal}");
        assert_eq!(client.call("PING"), "PONG", "{cell}");
    } else {
        assert!(other.starts_with(STOPPED), "{cell}: {other} after {refusal}");
    }
    assert_eq!(observer.call(&exists), n_keys, "{cell}");
    Some(refusal.clone())
}

fn check(world: &World, limit: &Limit) {
    let cells = CELLS.into_iter().take(limit.n_cells);
    let refusals =
        Vec::from_iter(cells.filter_map(|(at, form)| check_cell(world, limit, at, form)));
    assert!(refusals.iter().any(|it| it.contains(limit.reason)), "{}: {refusals:#?}", limit.name);
}

fn store(world: &World, commands: &[String]) {
    let mut client = world.client();
    for command in commands {
        let reply = client.call(&place(command, Placement::SameTag));
        assert!(!reply.starts_with('-'), "{command:.40}: {reply}");
    }
}

fn check_all_sizes(order: PipelineOrder) {
    let world = start(|_| {}, |config| config.options.pipeline_order = order);
    store(&world, &limits::general_data());
    limits::general().iter().chain(&limits::scripts()).for_each(|limit| check(&world, limit));

    // This router has too little memory for scripts, and even lower limits on transactions.
    let world = start(
        |_| {},
        |config| {
            (config.clients_bytes_max, config.options.pipeline_order) = (1 << 20, order);
        },
    );
    limits::enable_documents(&mut world.client());
    store(&world, &limits::other_data());
    limits::transactions().iter().chain(&limits::documents()).for_each(|it| check(&world, it));
}

#[test]
fn no_limit_lets_a_deletion_through_in_the_strict_order() {
    check_all_sizes(PipelineOrder::Strict);
}

#[test]
fn no_limit_lets_a_deletion_through_in_the_per_key_order() {
    check_all_sizes(PipelineOrder::PerKey);
}

#[test]
fn the_time_limit_lets_no_deletion_through() {
    let limit = Duration::from_millis(20);
    for order in [PipelineOrder::Strict, PipelineOrder::PerKey] {
        let world = start(
            |config| config.script_time_max = limit,
            |config| (config.script_time_max, config.options.pipeline_order) = (limit, order),
        );
        for name in ["EVAL", "EVAL_RO"] {
            let command = format!("{name} repeat\tuntil(false) 2 {{S}}kept {{D}}kept");
            check(&world, &Limit::new("time", "too long", command));
        }
    }
}

#[test]
fn the_time_for_fetching_keys_lets_no_deletion_through() {
    let world = World::start_with(2, |config| config.script_time_max = Duration::ZERO);
    let mut client = world.client();
    let [list, copy] = ["{S}list", "{D}copy"].map(|key| place(key, Placement::OtherShard));
    assert_eq!(client.call(&format!("RPUSH {list} 1")), "1");
    client.send_all([format!("SORT {list} BY weight* STORE {copy}"), format!("DEL {list}")]);
    let [refusal, deletion] = [(); 2].map(|()| client.reply());
    assert!(refusal.contains("may fetch keys for at most"), "{refusal}");
    assert!(deletion.starts_with(STOPPED), "{deletion}");
    assert_eq!(world.client().call(&format!("LLEN {list}")), "1");
}

#[test]
fn no_limit_on_large_values_lets_a_deletion_through() {
    const MAX_BYTES: usize = 33 << 20;
    for order in [PipelineOrder::Strict, PipelineOrder::PerKey] {
        let world = World::start_configured(2, &|it| it.value_bytes_max = MAX_BYTES, |config| {
            (config.value_bytes_max, config.options.pipeline_order) = (MAX_BYTES, order);
        });
        world.bypass_proxies();
        let store = place(&format!("SETRANGE {{S}}bits {} x", MAX_BYTES - 1), Placement::SameTag);
        assert_eq!(world.client().call(&store), MAX_BYTES.to_string());
        limits::large().iter().for_each(|limit| check(&world, limit));
    }
}

#[test]
fn a_full_disk_stops_the_deletions_behind_a_write() {
    for order in [PipelineOrder::Strict, PipelineOrder::PerKey] {
        // No disk has room to flush such a memtable, so these shards are full from the start.
        let fill = |config: &mut kvnode::Config| config.store.memtable_bytes = 1 << 50;
        let world = start(fill, |config| config.options.pipeline_order = order);
        let mut client = world.client();
        for key in ["{S}kept", "{D}kept"].map(|key| place(key, Placement::OtherShard)) {
            let write = format!("SET {key} 1");
            until("the disk is full", || client.call(&write).starts_with("-ERR disk full"));
        }
        for command in ["SET {D}copy 1", "MSET {S}copy 1 {D}copy 1"] {
            check(&world, &Limit::new("a full disk", "disk full", command));
        }
    }
}

#[test]
fn a_full_database_lets_no_deletion_through() {
    for order in [PipelineOrder::Strict, PipelineOrder::PerKey] {
        let world = start(
            |_| {},
            |config| {
                config.options.pipeline_order = order;
                config.options.max_database_bytes = "0=100KiB".parse().expect("limits");
            },
        );
        let mut client = world.client();
        let keys = ["{S}kept", "{E}kept"].map(|key| place(key, Placement::SameShard));
        let far = place("{D}kept", Placement::OtherShard);
        assert_eq!(client.call(&format!("MSET {} 1 {} 1 {far} 1", keys[0], keys[1])), "OK");
        let mut fillers =
            keys_in(part(0, 2)).map(|key| format!("SET {key} {}", "v".repeat(50_000)));
        let is_full = |reply: String| reply.starts_with("-ERR database full");
        until("the database is full", || is_full(client.call(&fillers.next().expect("a key"))));
        for write in [format!("SET {far} 1"), format!("MSETEX 2 {} 1 {far} 1", keys[0])] {
            until("the others know that", || is_full(client.call(&write)));
        }
        for command in ["SET {D}copy 1", "COPY {S}kept {D}copy"] {
            check(&world, &Limit::new("a full database", "database full", command));
        }
    }
}

#[test]
fn a_refused_write_closes_only_a_connection_that_pipelines() {
    let world = start(|_| {}, |_| {});
    let mut client = world.client();
    let refused = format!("SET copy {}", "x".repeat(MAX_VALUE_BYTES + 1));
    assert!(client.call(&refused).starts_with("-ERR value of"));
    assert_eq!(client.call("MULTI"), "OK");
    assert!(client.call(&refused).starts_with("-ERR value of"));
    assert!(client.call("EXEC").starts_with("-EXECABORT"));
    // The earlier commands still run, although the router has not started them yet.
    client.send_all(["SET a 1", "INCR b", &refused, "DEL a", "BLPOP c 0"]);
    client.expect(["OK", "1"]);
    for start in ["-ERR value of", STOPPED, STOPPED] {
        assert!(client.reply().starts_with(start), "{start}");
    }
    client.expect_closed();
    assert_eq!(world.client().call("GET a"), "1");

    let body = format!("SETRANGE b {MAX_VALUE_BYTES} x\r\nDEL a\r\n");
    let replies = world.http("POST", "/pipeline", &[], body.as_bytes()).body;
    assert!(replies.contains(STOPPED), "{replies}");
}

#[test]
fn a_refusal_in_a_transaction_stops_the_commands_behind_its_exec() {
    let world = start(|_| {}, |_| {});
    let mut client = world.client();
    assert_eq!(client.call("SET a 1"), "OK");
    client.send_all(["MULTI".to_owned(), format!("SET b {}", "x".repeat(MAX_VALUE_BYTES + 1))]);
    client.expect(["OK"]);
    assert!(client.reply().starts_with("-ERR value of"));
    client.send_all(["EXEC", "DEL a"]);
    assert!(client.reply().starts_with("-EXECABORT"));
    assert!(client.reply().starts_with(STOPPED));
}

#[test]
fn a_refused_read_stops_only_the_writes_to_its_keys_until_its_client_knows() {
    let configurations: [fn(&mut Config); 2] = [|_| {}, per_key];
    for configure in configurations {
        let world = start(|_| {}, configure);
        let mut client = world.client();
        assert_eq!(client.call(&format!("SET long {}", "x".repeat(5_000))), "OK");
        let read = "return(redis.call('LCS',KEYS[1],KEYS[1]))";
        assert_eq!(client.call(&format!("SCRIPT LOAD {read}")), script_sha(read.as_bytes()));
        let cached = format!("EVALSHA_RO {} 1 long", script_sha(read.as_bytes()));
        for read in ["LCS long long", &cached] {
            client.send_all([read, "SET a 1", "STRLEN long", "DEL long", "GETDEL a"]);
            assert!(client.reply().contains("too long"));
            client.expect(["OK", "5000"]);
            assert!(client.reply().starts_with(STOPPED));
            client.expect(["1"]);
            assert_eq!(client.call("APPEND long "), "5000");
        }
    }
}

#[test]
fn a_refused_script_protects_the_keys_that_it_has_not_declared() {
    let world = start(|_| {}, |_| {});
    let mut client = world.client();
    let long = place("{S}long", Placement::SameTag);
    assert_eq!(client.call(&format!("SET {long} {}", "x".repeat(5_000))), "OK");
    let read = format!("return(redis.call('LCS','{long}','{long}'))");
    for declared in ["{S}other", "{D}other"].map(|key| place(key, Placement::OtherShard)) {
        client.send_all([format!("EVAL_RO {read} 1 {declared}"), format!("DEL {long}")]);
        let [refusal, deletion] = [(); 2].map(|()| client.reply());
        assert!(deletion.starts_with(STOPPED), "{deletion} after {refusal}");
    }
    assert_eq!(client.call(&format!("STRLEN {long}")), "5000");
}
