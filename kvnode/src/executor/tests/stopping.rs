//! Pure. Tests that long commands other than scripts can be stopped.

use router_protocol::workload::Cancellation;
use runner::Call;

use super::*;

/// It tests 10^10 pairs, and then matches every element.
const SLOW_PATH: &str = "$[?@!=$[*][*]]";

fn with_document() -> Fixture {
    let mut shard = Fixture::new();
    let (zeros, ones) = ("0,".repeat(100_000), "1,".repeat(100_000));
    assert_eq!(shard.call(&format!("JSON.SET d $ [{zeros}[{ones}1]]")), "OK");
    shard
}

#[test]
fn a_path_has_the_time_limit_and_the_penalty_of_a_script() {
    let mut shard = with_document();
    shard.limits().max_transaction_time = Duration::from_millis(300);
    let line = format!("JSON.MSET d $[0] 7 d {SLOW_PATH} 8");
    let reply = shard.call(&line);
    assert!(reply.contains("ran for too long (over 300 ms"), "{reply}");
    // The first retry of a client has the usual limit.
    shard.call(&line);
    let reply = shard.call(&line);
    assert!(reply.contains("this user's paths keep reaching the time limit"), "{reply}");
    let limited = shard.executor.state.metrics.supervisor.workload().limited;
    assert!(limited[0].request.starts_with("the JSON path "), "{limited:?}");
    assert_eq!(shard.call("JSON.GET d [0]"), "\"0\"");
}

#[test]
fn a_path_is_killed_like_a_script() {
    let mut shard = with_document();
    let supervisor = Arc::clone(&shard.executor.state.metrics.supervisor);
    let reply = std::thread::scope(|scope| {
        let write = scope.spawn(|| shard.call(&format!("JSON.SET d {SLOW_PATH} 8")));
        while supervisor.cancel(&Cancellation::Scripts { user: None }) == 0 && !write.is_finished()
        {
            std::thread::yield_now();
        }
        write.join().unwrap()
    });
    assert!(reply.starts_with("ERR the path was killed"), "{reply}");
    assert_eq!(shard.call("JSON.GET d [0]"), "\"0\"");
}

#[test]
fn a_command_that_has_started_ends_with_its_client_and_changes_nothing() {
    let mut shard = Fixture::new();
    assert_eq!(shard.call("RPUSH l 3 1 2"), "3");
    shard.executor.state.metrics.supervisor.cancel(&Cancellation::Clients(vec![5]));
    // Without time, a command reads the clock and looks for its client at every check.
    shard.limits().max_transaction_time = Duration::ZERO;
    let limits = shard.executor.state.limits.per_request();
    for line in ["SORT_RO l", "LREM l 0 1"] {
        let command = &command(line);
        let spec = resp::commands::lookup(command.name()).unwrap();
        let mut transaction = shard.executor.state.transaction(START_MS);
        transaction.context.client = 5;
        let _ = transaction.check_limits();
        let call = Call { command, spec, keys: &[RecordKey::new(b"l")] };
        let error = transaction.run(call, None, limits).unwrap_err().to_string();
        assert!(error.starts_with("ERR the client was killed"), "{line}: {error}");
    }
    *shard.limits() = LIMITS;
    assert_eq!(shard.call("LRANGE l 0 -1"), r#"["3", "1", "2"]"#);
}
