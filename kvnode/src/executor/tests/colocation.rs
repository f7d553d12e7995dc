use ring::{DatabaseSet, colocated_slot};
use shard_api::{TagRequest, TagStep};

use super::*;
use crate::executor::handlers::range::MAX_CHUNK_RECORDS;

fn set(databases: &[u8]) -> DatabaseSet {
    databases.iter().copied().collect()
}

fn colocating() -> RangeTable {
    RangeTable { colocated: set(&[2]), ..serving() }
}

/// A shard on which database 2 is colocated and selected.
fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.publish(&colocating());
    fixture.call("SELECT 2");
    fixture
}

impl Fixture {
    /// Probes the whole ring. Returns the occupied databases and the number of steps.
    pub(super) fn probe(&mut self, databases: &[u8]) -> (DatabaseSet, usize) {
        let (mut occupied, mut n_steps, mut next) = (set(&[]), 0, Some(Point::MIN));
        while let Some(from) = next {
            let step = TagStep::Probe { databases: set(databases), from };
            let request = TagRequest { ring_epoch: 0, step };
            let done = self.control(|done| ControlRequest::MigrateTags { request, done });
            let (response, _) = done.unwrap();
            (occupied, n_steps, next) = (occupied | response.occupied, n_steps + 1, response.next);
        }
        (occupied, n_steps)
    }
}

#[test]
fn commands_and_scripts_combine_any_keys() {
    let mut fixture = fixture();
    let script = "EVAL return(redis.call('incr','a')+redis.call('incr','{x}b')) 0";
    assert_eq!(fixture.call("MSETNX a 1 {x}b 2"), "1");
    assert_eq!(fixture.call(script), "5");
    assert_eq!(fixture.call("COPY a c DB 2"), "1");
    fixture.call("SELECT 1");
    for line in ["MSETNX a 1 {x}b 2", script] {
        let refused = fixture.call(line);
        assert!(refused.contains("hash tag"), "{refused}");
    }
}

#[test]
fn a_script_without_keys_is_redirected_to_the_owner_of_the_slot() {
    let (mut fixture, mut range_table) = (fixture(), colocating());
    range_table.ranges.remove(&colocated_slot(2).slot().into());
    fixture.publish(&range_table);
    let refused = fixture.call_as_router("RINGKV.IN 2 EVAL return(redis.pcall('incr','a')) 0");
    assert!(refused.contains(&format!("MOVED {}", colocated_slot(2))), "{refused}");
}

#[test]
fn a_script_lists_the_keys_that_it_has_left() {
    let mut fixture = fixture();
    let list = format!("RPUSH list {}", vec!["element"; 1_000].join(" "));
    for line in ["MSET kept 1 deleted 1", &list, "SELECT 1", "SET other 1", "SELECT 2"] {
        fixture.call(line);
    }
    let script = "EVAL redis.call('del','deleted')redis.call('set','kin',1)\
                  local\tk=redis.call('keys','k*')table.sort(k)return{k,redis.call('dbsize'),\
                  redis.call('scan',0,'type','list')} 0";
    assert_eq!(fixture.call(script), r#"[["kept", "kin"], 3, ["0", ["list"]]]"#);
    for (deleted, found) in [("'kept','kin'", r#""list""#), ("'list'", "(nil)")] {
        let script = format!("EVAL redis.call('del',{deleted})return(redis.call('randomkey')) 0");
        assert_eq!(fixture.call(&script), found);
    }
}

#[test]
fn only_the_matching_keys_limit_a_listing() {
    let mut fixture = fixture();
    fixture.call("EVAL for\ti=0,200\tdo\tredis.call('set',('0'):rep(1+i*50),1)end 0");
    fixture.sync();
    fixture.executor.state.limits.max_working_bytes = 2 << 20;
    let listed = fixture.call("EVAL return{redis.call('dbsize'),redis.call('keys','?')} 0");
    assert_eq!(listed, r#"[201, ["0"]]"#);
    let refused = fixture.call("EVAL redis.call('del',0)return(redis.pcall('keys','*')) 0");
    assert!(refused.contains("use SCAN"), "{refused}");
    assert_eq!(fixture.call("EXISTS 0"), "1");
}

#[test]
fn a_pattern_has_one_budget_for_a_whole_listing() {
    let mut fixture = fixture();
    // Each chunk of keys takes about half of the budget.
    let keys = format!("EVAL return(redis.call('keys',ARGV[1])) 0 *[x]{}", "y".repeat(4_000));
    let mut list_after_adding = |numbers: std::ops::Range<usize>| {
        for key in numbers {
            fixture.call(&format!("SET {key:04} x"));
            fixture.sync();
        }
        fixture.call(&keys)
    };
    let answered = list_after_adding(0..MAX_CHUNK_RECORDS);
    assert!(!answered.contains("ERR"), "{answered}");
    let refused = list_after_adding(MAX_CHUNK_RECORDS..3 * MAX_CHUNK_RECORDS);
    assert!(refused.contains("takes too long to match"), "{refused}");
}

#[test]
fn a_transaction_counts_its_own_writes() {
    let commands = [&["SET", "a", "1"][..], &["DBSIZE"], &["DEL", "a"], &["KEYS", "*"]];
    let transaction = resp::redis::Transaction::new(Vec::new(), commands.map(Command::new).into());
    let Fixture { executor, client, .. } = &mut fixture();
    let outcome =
        executor.execute(client, &exec(&transaction), Prefetch::NotStarted, ServerInfo::default);
    let CommandOutcome::Reply(Reply::Array(replies), _) = outcome else { panic!("{outcome:?}") };
    assert_eq!(replies, [Reply::Ok, Reply::Integer(1), Reply::Integer(1), Reply::Array(vec![])]);
}

#[test]
fn a_scan_in_a_script_returns_each_key_once() {
    let mut fixture = fixture();
    fixture.call(&format!("MSET{}", (0..2_000).map(|n| format!(" k{n} 1")).collect::<String>()));
    let script = "local cursor, n = '0', 0 repeat local page = redis.call('scan', cursor) \
                  cursor, n = page[1], n + #page[2] until cursor == '0' return n";
    assert_eq!(fixture.call(&format!("EVAL {} 0", script.replace(' ', "\t"))), "2000");
}

#[test]
fn a_listing_aborts_its_script_unless_the_whole_database_is_here() {
    let (mut fixture, mut range_table) = (fixture(), colocating());
    fixture.call("SELECT 1");
    let refused = fixture.call("EVAL redis.call('set','a',1)redis.pcall('keys','*') 1 a");
    assert!(refused.starts_with("CROSSSLOT KEYS, SCAN"), "{refused}");
    assert_eq!(fixture.call("EXISTS a"), "0");
    range_table.ranges.remove(&colocated_slot(2).slot().into());
    fixture.publish(&range_table);
    let refused = fixture.call_as_router("RINGKV.IN 2 EVAL return(redis.pcall('dbsize')) 0");
    assert!(refused.contains("MOVED"), "{refused}");
}

#[test]
fn sort_reads_other_keys_only_in_a_colocated_database() {
    let mut fixture = fixture();
    for command in ["RPUSH ids 1 2 3", "MSET w1 30 w2 10", "HSET user1 name a", "SET user2 b"] {
        fixture.call(command);
    }
    let sort = "SORT ids BY w* GET # GET user*->name";
    assert_eq!(fixture.call(sort), r#"["3", (nil), "2", (nil), "1", "a"]"#);
    assert_eq!(fixture.call("SORT ids DESC LIMIT 0 2 GET user* STORE out"), "2");
    assert_eq!(fixture.call("LRANGE out 0 -1"), r#"["", "b"]"#);
    fixture.call("HSET user1 lasting 1");
    fixture.call("HPEXPIRE user1 10 FIELDS 1 name");
    fixture.time.advance(10);
    assert_eq!(fixture.call(sort), r#"["3", (nil), "2", (nil), "1", (nil)]"#);
    fixture.call("SELECT 1");
    assert!(fixture.call(sort).starts_with("CROSSSLOT the BY and GET patterns"));
    assert_eq!(fixture.call("SORT ids BY nosort GET #"), "[]");
}

#[test]
fn keys_do_not_move_into_or_out_of_a_colocated_database() {
    let mut fixture = fixture();
    for (database, other) in [(2, 1), (1, 2)] {
        fixture.call(&format!("SELECT {database}"));
        fixture.call(&format!("SET k{database} v"));
        for line in ["MOVE k{} []", "COPY k{} k{} DB []"] {
            let line = line.replace("{}", &database.to_string()).replace("[]", &other.to_string());
            let refused = fixture.call(&line);
            assert!(refused.contains("CROSSSLOT a colocated database"), "{line}: {refused}");
        }
        assert_eq!(fixture.call("EXISTS k1 k2"), "1");
    }
}

#[test]
fn a_closed_database_accepts_no_key_and_does_not_affect_others() {
    for line in ["RINGKV.IN 3 SET a 1", "RINGKV.IN 3 GET a", "MOVE a 3", "COPY a a DB 3"] {
        let mut fixture = Fixture::new();
        fixture.publish(&RangeTable { closed: set(&[3]), ..serving() });
        fixture.call("SET a 1");
        let refused = fixture.call_as_router(line);
        assert!(refused.contains("FROZEN"), "{line}: {refused}");
        assert_eq!(fixture.call_as_router("INCR a"), "2");
    }
}

#[test]
fn a_probe_finds_the_live_keys_of_the_given_databases_in_bounded_steps() {
    let mut fixture = fixture();
    for line in ["SET a 1", "SELECT 3", "SET a 1 PX 5", "SELECT 4", "SET a 1", "SELECT 0"] {
        fixture.call(line);
    }
    for number in 0..crate::executor::handlers::range::MAX_CHUNK_RECORDS {
        fixture.call(&format!("SET {number} 1"));
    }
    assert_eq!(fixture.probe(&[1, 2, 3]), (set(&[2, 3]), 2));
    fixture.time.advance(10);
    assert_eq!(fixture.probe(&[1, 2, 3]).0, set(&[2]));
}

#[test]
fn renames_across_shards_never_outlast_a_change_of_placement() {
    let open = |database: u8| {
        let (source, target) = (b"a".to_vec(), b"b".to_vec());
        let rename = renaming::Rename { id: 1, database, source, target };
        let command = renaming::Request { rename, step: renaming::Step::Open }.command();
        let number = database.to_string();
        let wrapper = [&b"RINGKV.IN"[..], number.as_bytes()];
        Command::new(&Vec::from_iter(wrapper.into_iter().chain(command.args())))
    };
    let mut fixture = fixture();
    fixture.call_command(&open(2));
    fixture.call_command(&open(3));
    assert_eq!(fixture.probe(&[2, 3]).0, set(&[3]));
}

#[test]
fn a_message_from_a_request_without_keys_does_not_overtake_a_refused_request() {
    let mut fixture = fixture();
    let slot = colocated_slot(2).slot();
    fixture.router.block(slot);
    let publish = "RINGKV.IN 2 RINGKV.EXEC 0 3 PUBLISH channel message";
    assert_eq!(fixture.call_as_router(publish), format!("FROZEN {}", range_text(slot)));
    fixture.router.resume(slot);
    assert_eq!(fixture.call_as_router(publish), "[0]");
}
