//! Generated rules give the same decisions as in Redis, for every command that both have, and
//! the commands then do as ACL DRYRUN has said.

use std::collections::BTreeSet;

use e2e::redis_server::{Flavor, PASSWORD, RedisServer};
use resp::commands::{COMMANDS, Category, CommandSpec, Id, Operation, Role, lookup};
use shell::rng::SplitMix64;

use super::{Client, Fixture, SCRIPT, cases};

const N_USERS: usize = 60;
/// This many of them also run the commands.
const N_ACTIVE_USERS: usize = 12;
const PATTERNS: &str =
    "{k}s {k}n {k}[hlmz] {k}[^n] {k}? {k}* *k* *[a-r] oth* other \\{k}x news n?w* *";
/// The forms in which an option changes what a command needs, and those with several channels.
const VARIANTS: &str = "\
    set {k}s x GET; set {k}s get; bitfield {k}s GET u8 0; bitfield {k}s GET u8 0 INCRBY u8 0 1; \
    sort {k}l STORE {k}n; sort {k}l BY w* GET o*; georadius {k}z 0 0 1 m STORE {k}n; \
    georadiusbymember {k}z a 1 m STOREDIST {k}n; eval x 2 {k}s other; eval_ro x 1 {k}s; \
    evalsha x 1 {k}s; fcall f 1 {k}s; fcall_ro f 1 {k}s; pfmerge {k}n {k}s other; select 2; \
    xread STREAMS {k}x other 0 0; subscribe news other; ssubscribe news; psubscribe n?w*; \
    psubscribe news*; publish news other; spublish other news; unsubscribe other";

fn operations() -> Vec<Operation> {
    let specs = BTreeSet::from_iter(cases().map(|(.., spec)| spec.name));
    let public = COMMANDS.iter().filter(|spec| specs.contains(spec.name));
    public.flat_map(CommandSpec::operations).collect()
}

/// Rules with up to two selectors, and a further one that lets scripts run.
fn generate(random: &mut SplitMix64, operations: &[Operation]) -> String {
    let root = generate_selector(random, operations);
    let selectors = 0..random.next_u64() % 3;
    let selectors = selectors.map(|_| format!(" ({})", generate_selector(random, operations)));
    format!("{root}{} (+eval)", String::from_iter(selectors))
}

fn generate_selector(random: &mut SplitMix64, operations: &[Operation]) -> String {
    let mut below = |limit: usize| random.next_u64() as usize % limit;
    let patterns = Vec::from_iter(PATTERNS.split(' '));
    let mut rules = vec![["+@all", "-@all"][below(2)].to_owned()];
    for _ in 0..below(12) {
        let operation = operations[below(operations.len())];
        let sign = ["+", "-"][below(2)];
        rules.push(match below(8) {
            0..4 => format!("{sign}{}", Category::ALL[below(Category::ALL.len() - 1)].as_str()),
            4 => format!("{sign}{}", operation.command),
            5 => "+select|1".to_owned(),
            _ => format!("{sign}{operation}"),
        });
    }
    // Only the last pattern may be `*`, because Redis refuses another one after it.
    for prefixes in [&["~", "%R~", "%W~", "%RW~"][..], &["&"]] {
        for n_left in (0..below(5)).rev() {
            let pattern = patterns[below(patterns.len() - usize::from(n_left > 0))];
            rules.push(format!("{}{pattern}", prefixes[below(prefixes.len())]));
        }
    }
    rules.join(" ")
}

/// Whether each line is allowed, or `None` if the server does not have it.
fn decide(client: &mut Client, rules: &str, lines: &[String]) -> Vec<Option<bool>> {
    assert_eq!(client.call(&format!("ACL SETUSER u reset on >pw-u {rules}")), "OK", "{rules}");
    let mut decisions = Vec::new();
    for batch in lines.chunks(100) {
        client.send_all(batch.iter().map(|line| format!("ACL DRYRUN u {line}")));
        let replies = batch.iter().map(|_| client.reply());
        decisions.extend(replies.map(|it| (!it.starts_with('-')).then(|| it == "OK")));
    }
    decisions
}

/// Runs the lines, and returns whether the rules have let each of them pass.
fn run(client: &mut Client, lines: &[String]) -> Vec<bool> {
    let denials = ["NOPERM", "ACL failure in script", "insufficient ACL permissions"];
    let mut outcomes = Vec::new();
    for batch in lines.chunks(100) {
        for line in batch {
            let script = line.strip_prefix("in script: ");
            let prefix = if script.is_some() { &["EVAL", SCRIPT, "0"][..] } else { &[] };
            let words = prefix.iter().copied().chain(script.unwrap_or(line).split(' '));
            client.send_raw(resp::Command::new(&Vec::from_iter(words)).raw());
        }
        let replies = batch.iter().map(|_| client.reply());
        outcomes.extend(replies.map(|reply| !denials.iter().any(|it| reply.contains(it))));
    }
    outcomes
}

/// Checks that the forbidden lines are refused and change nothing, and that the others pass, also
/// in scripts. Allowed commands that block or have no keys would disturb the test.
fn check_outcomes(fixture: &mut Fixture, redis_port: u16, decided: &[(&str, bool)], rules: &str) {
    let (mut forbidden, mut allowed) = (Vec::new(), Vec::new());
    for &(line, is_allowed) in decided {
        let spec = lookup(line.split(' ').next().expect(line).as_bytes()).expect(line);
        let is_plain = (spec.keys.first > 0 || spec.publishes())
            && !spec.categories.contains(Category::Blocking);
        let lines = if is_allowed { &mut allowed } else { &mut forbidden };
        lines.extend((is_plain || !is_allowed).then(|| line.to_owned()));
        if is_plain && !spec.is_script() && spec.id != Id::Watch {
            lines.push(format!("in script: {line}"));
        }
    }
    let mut ringkv = fixture.cluster.log_in("u pw-u").expect("a login");
    for (line, passes) in forbidden.iter().zip(run(&mut ringkv, &forbidden)) {
        assert!(!passes, "{rules}: {line}");
    }
    assert!(!fixture.take_change(), "{rules}");

    let mut redis = Client::connect(redis_port);
    assert_eq!(redis.call("AUTH u pw-u"), "OK");
    let [expected, actual] = [&mut redis, &mut ringkv].map(|it| run(it, &allowed));
    for (line, (expected, actual)) in allowed.iter().zip(expected.into_iter().zip(actual)) {
        assert_eq!(actual, expected, "{rules}: {line}");
        // The patterns of SORT are checked only when it runs.
        assert!(actual || line.contains("BY w*"), "{rules}: {line}");
    }
    fixture.reset();
}

#[test]
fn every_decision_equals_that_of_redis() -> anyhow::Result<()> {
    e2e::scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis8, &[]).await? else { return Ok(()) };
        let (mut redis, mut fixture) = (Client::connect(server.port()), Fixture::start());
        assert_eq!(redis.call(&format!("AUTH {PASSWORD}")), "OK");
        let mut operations = operations();
        let mut lines = Vec::from_iter(cases().map(|(line, ..)| line.to_owned()));
        lines.extend(VARIANTS.split("; ").map(str::to_owned));
        for subcommand in operations.iter().filter(|it| it.subcommand.is_some()) {
            let name = subcommand.to_string().replace('|', " ");
            lines.extend((0..4).map(|n_args| format!("{name}{}", " {k}x".repeat(n_args))));
        }
        let is_valid = decide(&mut redis, "", &lines);
        let valid = lines.into_iter().zip(is_valid).filter_map(|(line, it)| it.map(|_| line));
        let lines = Vec::from_iter(valid);
        let unknown = operations.extract_if(.., |operation| {
            let name = operation.to_string().replace('|', " ") + " ";
            !lines.iter().any(|line| (line.to_lowercase() + " ").starts_with(&name))
        });
        let mut unknown = Vec::from_iter(unknown.map(|operation| operation.to_string()));
        unknown
            .retain(|it| !["json.", "ringkv.", "sentinel"].iter().any(|own| it.starts_with(own)));
        assert_eq!(unknown, ["client|capa", "delifeq", "script|show"], "only Valkey has these");

        let (mut ringkv, mut random) = (fixture.cluster.client(Role::Admin), SplitMix64::new(112));
        let mut n_allowed = 0;
        for number in 0..N_USERS {
            let rules = generate(&mut random, &operations);
            let [expected, actual] = [&mut redis, &mut ringkv].map(|it| decide(it, &rules, &lines));
            for (line, (expected, actual)) in lines.iter().zip(expected.iter().zip(actual)) {
                assert_eq!(actual, *expected, "{rules}: {line}");
                n_allowed += usize::from(actual == Some(true));
            }
            if number < N_ACTIVE_USERS {
                let decided =
                    lines.iter().zip(expected).map(|(line, it)| (&**line, it == Some(true)));
                check_outcomes(&mut fixture, server.port(), &Vec::from_iter(decided), &rules);
            }
        }
        let n_decisions = N_USERS * lines.len();
        assert!((n_decisions / 5..n_decisions * 4 / 5).contains(&n_allowed), "{n_allowed}");
        Ok(())
    })
}
