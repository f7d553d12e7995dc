//! Shell. A simulated client of the transaction and pipeline workloads. On separate connections, it
//! appends to logs, uses the key groups, and rescues or watches keys that are about to expire.

mod expiry;
pub(super) mod logs;
mod outage;
mod recovery;
mod session;

use std::time::Duration;

use judge::key_group::Call;
use judge::random::Random;
use resp::Value;
use shell::simulation::next_u64;
use tokio::time::sleep;

use super::below;
use super::client::text_of;
use crate::collection::words;
use crate::coverage::Situation;
use crate::plan::Workload;
use crate::shared::Shared;
use crate::violation::require;
use session::{PipelinedClient, RETRY_INTERVAL, eval};

/// Maximum TTL of the keys that a client rescues.
const MAX_TTL_MS: usize = 200;
/// Creates a string and a list with pages, both with a TTL.
const CREATE: &str = "redis.call('SET', KEYS[1], 'x', 'PX', ARGV[1]) \
    for i = 1, 4 do redis.call('RPUSH', KEYS[2], i .. string.rep('_', 400)) end \
    return redis.call('PEXPIRE', KEYS[2], ARGV[1])";
/// Removes both TTLs unless one has passed, and leaves a large receipt. That makes the receipt's
/// shard the home, so the expiring keys get intents.
const RESCUE: &str = "if redis.call('EXISTS', KEYS[1], KEYS[2]) < 2 then return 0 end \
    redis.call('PERSIST', KEYS[1]) redis.call('PERSIST', KEYS[2]) \
    return redis.call('SETNX', KEYS[3], string.rep('_', 400))";
const INSPECT: &str = "local ttls = {redis.call('PTTL', KEYS[1]), redis.call('PTTL', KEYS[2])} \
    if redis.call('EXISTS', KEYS[3]) == 0 and ttls[1] ~= -1 and ttls[2] ~= -1 then return 0 end \
    return {ttls, redis.call('LRANGE', KEYS[2], 0, -1), redis.call('EXISTS', KEYS[3])}";

/// Runs the workload, the check of recovery and the final reads. Fails if it finds a violation.
pub(super) async fn run(shared: &Shared, number: usize) -> anyhow::Result<()> {
    let checks = async {
        match (number, shared.workload) {
            (0, Workload::Transactions) => recovery::run(shared, number).await,
            (0, _) => outage::run(shared, number).await,
            _ => Ok(()),
        }
    };
    tokio::try_join!(run_workload(shared, number), checks)?;
    while shared.n_idle.get() < shared.plan.clients {
        sleep(RETRY_INTERVAL).await;
    }
    // These are plain commands, so they also show that no key has remained locked.
    match number {
        0 => {
            logs::read_all(PipelinedClient::new(shared, number)).await?;
            recovery::count_situations(shared).await
        }
        1 => read_groups(PipelinedClient::new(shared, number)).await,
        _ => Ok(()),
    }
}

async fn run_workload(shared: &Shared, number: usize) -> anyhow::Result<()> {
    let session = || PipelinedClient::new(shared, number);
    session().wait_for_cluster().await;
    tokio::try_join!(logs::run(session()), logs::run(session()), use_groups(session()), async {
        match number {
            0 if shared.plan.loss.is_none() => rescue_keys(session()).await,
            1 => expiry::run(session()).await,
            _ => Ok(()),
        }
    })?;
    shared.n_idle.set(shared.n_idle.get() + 1);
    Ok(())
}

async fn use_groups(mut session: PipelinedClient<'_>) -> anyhow::Result<()> {
    let mut random = Random::new(next_u64());
    while session.think().await {
        let call = session.shared.history.borrow_mut().groups.call(&mut random);
        if call_groups(&mut session, std::slice::from_ref(&call)).await? {
            match call.requests.last().map(|words| words[0].as_str()) {
                Some("FLUSHDB") => session.shared.coverage.count(Situation::FlushAmongTransactions),
                Some("BLPOP") => session.shared.coverage.count(Situation::BlockingPopAcrossSlots),
                _ => {}
            }
        }
    }
    Ok(())
}

async fn read_groups(mut session: PipelinedClient<'_>) -> anyhow::Result<()> {
    let history = &session.shared.history;
    let n_keys = history.borrow().groups.n_keys();
    loop {
        let calls =
            Vec::from_iter((0..n_keys).map(|it| history.borrow_mut().groups.final_read(it)));
        if call_groups(&mut session, &calls).await? {
            return Ok(());
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Returns whether all calls are known to have run.
async fn call_groups(session: &mut PipelinedClient<'_>, calls: &[Call]) -> anyhow::Result<bool> {
    session.send(calls.iter().flat_map(|call| &call.requests)).await;
    let mut have_run = true;
    for call in calls {
        let reply = session.receive(&call.requests).await?.as_ref().map(text_of);
        have_run &= session.shared.history.borrow_mut().groups.record_reply(call, reply.as_deref());
    }
    Ok(have_run)
}

/// Races transactions against expiry. Either both keys of a pair stay for good, or neither does.
async fn rescue_keys(mut session: PipelinedClient<'_>) -> anyhow::Result<()> {
    let mut attempts = Vec::new();
    while session.think().await {
        let keys = format!("3 lease-{0} holders-{0} receipt-{0}", attempts.len());
        let ttl_ms = 1 + below(MAX_TTL_MS);
        session.call(&[eval(CREATE, words(&format!("{keys} {ttl_ms}")))]).await?;
        sleep(Duration::from_millis(below(ttl_ms) as u64)).await;
        let reply = session.call(&[eval(RESCUE, words(&keys))]).await?;
        attempts.push(([eval(INSPECT, words(&keys))], reply.as_ref().and_then(Value::as_integer)));
    }
    while !attempts.is_empty() {
        session.send(attempts.iter().flat_map(|(request, _)| request)).await;
        for (request, reply) in std::mem::take(&mut attempts) {
            let found = session.receive(&request).await?;
            let Some(found) = found.filter(|it| !matches!(it, Value::Error(_))) else {
                attempts.push((request, reply));
                continue;
            };
            let found = text_of(&found);
            let is_rescued = reply.map_or(found != "0", |reply| reply == 1);
            let expected = if is_rescued { "[[-1 -1] [1 2 3 4] 1]" } else { "0" };
            require!(found == expected, Exclusion, "{:?} are {found}", &request[0][3..]);
            let situation =
                if is_rescued { Situation::KeysRescued } else { Situation::KeysExpired };
            session.shared.coverage.count(situation);
        }
        sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}
