use resp::commands::lookup;
use ring::{DatabaseSet, HashTags};

use super::*;
use crate::data::client::Action;
use crate::routing::table::Owner;

const DEFAULT: Planner = Planner {
    hash: KeyHash { hash_tags: HashTags::On, colocated: DatabaseSet::EMPTY, database: 0 },
    split_multi_key: false,
    is_restoring: false,
};
const RESERVED_DATABASE: Planner =
    Planner { hash: KeyHash { database: DATABASES, ..DEFAULT.hash }, ..DEFAULT };

fn colocated() -> Planner {
    let hash = KeyHash { colocated: [2].into_iter().collect(), database: 2, ..DEFAULT.hash };
    Planner { hash, ..DEFAULT }
}

fn command(line: &str) -> Command {
    Command::new(&Vec::from_iter(line.split(' ')))
}

/// The kind of the work, or the code of the error.
fn describe(plan: &Result<Work, String>) -> &str {
    match plan {
        Ok(Work::One { scope: Scope::Slot, writes: true, .. }) => "write in slot",
        Ok(Work::One { scope: Scope::Slot, writes: false, .. }) => "read in slot",
        Ok(Work::One { scope: Scope::Script(_), .. }) => "pipelined script",
        Ok(Work::Gather(gather)) if gather.is_atomic() => "one shard",
        Ok(Work::Gather(_)) => "split",
        Ok(Work::Spanning(spanning)) if spanning.script.is_some() => "spanning script",
        Ok(Work::Spanning(_)) => "spanning",
        Ok(work) if matches!(work.pending_action(), Some(Action::Rename(_))) => "rename",
        Ok(_) => "other",
        Err(error) => error.split(' ').next().unwrap(),
    }
}

/// Plans a script, after one with the text `escapes` has escaped.
fn plan_script(planner: Planner, text: &str) -> Result<Work, String> {
    let eval = |text| Command::new(&["EVAL", text, "1", "a"]);
    let mut history = ScriptHistory::default();
    history.record_escape(Fingerprint::of(&[eval("escapes")], false).unwrap());
    let request = ClientRequest::Command(eval(text));
    Ok(planner.in_slot(request, planner.hash.point(b"a"), true, &history))
}

#[test]
fn a_multi_key_command_is_atomic_unless_it_must_be_split() {
    let owners = [(b"a", 0), (b"b", 0), (b"c", 1)]
        .map(|(key, shard)| (DEFAULT.hash.point(key).slot(), Owner::Expected(shard)));
    let table = Table { owners: owners.into_iter().collect(), ..Table::default() };
    let cases = [
        (DEFAULT, "MGET a {a}1", "one shard"),
        (DEFAULT, "MSET a c b c", "one shard"),
        (DEFAULT, "MGET a b c", "spanning"),
        (DEFAULT, "WATCH a c", "split"),
        (colocated(), "DEL a c", "one shard"),
        (RESERVED_DATABASE, "MGET a c", "split"),
        (Planner { split_multi_key: true, ..DEFAULT }, "MGET a c", "split"),
        (Planner { is_restoring: true, ..DEFAULT }, "MSET a 1 c 2", "split"),
    ];
    for (row, (planner, line, expected)) in cases.into_iter().enumerate() {
        let command = command(line);
        let work = planner.gather(lookup(command.name()).unwrap(), command, &table);
        assert_eq!(describe(&Ok(work)), expected, "row {row}: {line}");
    }
}

#[test]
fn of_the_commands_that_span_slots_only_rename_works_without_transactions() {
    for (line, with, without) in [
        ("RENAME a b", "spanning", "rename"),
        ("MSETNX a 1 b 2", "spanning", "CROSSSLOT"),
        ("EVAL script 2 a b", "spanning script", "CROSSSLOT"),
    ] {
        let plans = [DEFAULT, RESERVED_DATABASE]
            .map(|planner| planner.spanning(ClientRequest::Command(command(line))));
        assert_eq!(plans.each_ref().map(describe), [with, without], "{line}");
    }
}

#[test]
fn an_exec_is_planned_by_the_slots_of_its_keys() {
    let cases = [
        (DEFAULT, "GET a; GET {a}1", "read in slot"),
        (DEFAULT, "GET a; INCR {a}1", "write in slot"),
        (DEFAULT, "GET a; EVAL script 1 a", "pipelined script"),
        (DEFAULT, "INCR a; INCR b", "spanning"),
        (colocated(), "INCR a; INCR b; DBSIZE", "write in slot"),
        (RESERVED_DATABASE, "SET a 1; SET b 1", "split"),
        (RESERVED_DATABASE, "INCR a; INCR b", "CROSSSLOT"),
    ];
    for (row, (planner, lines, expected)) in cases.into_iter().enumerate() {
        let transaction = Transaction::new(Vec::new(), lines.split("; ").map(command).collect());
        let plan = planner.exec(transaction, &ScriptHistory::default());
        assert_eq!(describe(&plan), expected, "row {row}: {lines}");
    }
}

#[test]
fn a_script_is_planned_by_its_history_if_it_can_leave_its_slot() {
    for (text, expected) in [("new", "pipelined script"), ("escapes", "spanning script")] {
        let plan = |planner| plan_script(planner, text);
        assert_eq!(describe(&plan(DEFAULT)), expected, "{text}");
        let confined = [colocated(), RESERVED_DATABASE].map(plan);
        assert_eq!(confined.each_ref().map(describe), ["pipelined script"; 2], "{text}");
    }
}
