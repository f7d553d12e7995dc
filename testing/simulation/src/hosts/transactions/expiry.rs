//! Shell. Watches keys and fields on several shards expire at one instant. In the serial order,
//! that is a single write: a request sees all of them or none, in agreement with its TIME, and none
//! comes back.

use resp::Value;
use shell::clock::{Clock as _, SystemClock};

use super::session::{PipelinedClient, eval, micros_of};
use crate::collection::words;
use crate::coverage::Situation;
use crate::hosts::below;
use crate::violation::require;

const MAX_TTL_MS: usize = 400;
/// Creates a string, a hash that ends with its only field, and a hash that outlasts its field.
const CREATE: &str = "redis.call('SET', KEYS[1], 1, 'PXAT', ARGV[1]) \
    for i = 2, 3 do redis.call('HSETEX', KEYS[i], 'PXAT', ARGV[1], 'FIELDS', 1, 'f', 1) end \
    return redis.call('HSET', KEYS[3], 'g', 1)";
/// Counts which of them are live. A fourth argument asks for the time.
const OBSERVE: &str = "return {redis.call('EXISTS', ARGV[1], ARGV[2]) \
    + redis.call('HEXISTS', ARGV[3], 'f'), ARGV[4] and redis.call('TIME')}";

/// Runs until the final reads begin.
pub(super) async fn run(mut session: PipelinedClient<'_>) -> anyhow::Result<()> {
    while session.think().await && session.shared.has_close_clocks() {
        let id = session.shared.history.borrow_mut().new_value();
        let keys = ["token", "members", "leases"].map(|name| format!("{name}-{id}"));
        let expiry_ms = SystemClock::new().unix_ms() + below(MAX_TTL_MS) as u64;
        let create = eval(CREATE, words(&format!("3 {} {expiry_ms}", keys.join(" "))));
        if session.call(&[create]).await? == Some(Value::Integer(1)) {
            observe(&mut session, &keys, expiry_ms).await?;
        }
    }
    Ok(())
}

async fn observe(
    session: &mut PipelinedClient<'_>,
    keys: &[String; 3],
    expiry_ms: u64,
) -> anyhow::Result<()> {
    loop {
        let declared = &keys[..below(keys.len() + 1)];
        let mut arguments = [&[declared.len().to_string()], declared, keys].concat();
        arguments.extend((below(2) == 0).then(|| "time".to_owned()));
        let reply = if below(2) == 0 {
            session.call(&[eval(OBSERVE, arguments)]).await?
        } else {
            observe_in_unit(session, keys).await?
        };
        let reply = reply.filter(|_| session.shared.has_close_clocks());
        let Some(Value::Array(Some(reply))) = reply else { return Ok(()) };
        let n_live = reply.first().and_then(Value::as_integer);
        let time = reply.get(1).and_then(micros_of);
        let has_expired = time.map_or(n_live == Some(0), |micros| micros / 1_000 >= expiry_ms);
        require!(
            n_live == Some(if has_expired { 0 } else { 3 }),
            StrictlySerializable,
            "{keys:?} expire at {expiry_ms} ms, but {n_live:?} are live at {time:?} µs"
        );
        if has_expired {
            break;
        }
    }
    let reply = session.call(&[words(&format!("HEXISTS {} f", keys[2]))]).await?;
    require!(reply != Some(Value::Integer(1)), StrictlySerializable, "{} has revived", keys[2]);
    session.shared.coverage.count(Situation::SimultaneousExpiry);
    Ok(())
}

/// Like [`OBSERVE`] without the time, as a transaction that writes, so that it suits a unit.
async fn observe_in_unit(
    session: &mut PipelinedClient<'_>,
    [token, members, leases]: &[String; 3],
) -> anyhow::Result<Option<Value>> {
    let (exists, has_field) = (format!("EXISTS {token} {members}"), format!("HEXISTS {leases} f"));
    let requests = ["MULTI", &exists, &has_field, "INCR observations", "EXEC"].map(words);
    let Some(Value::Array(Some(replies))) = session.call(&requests).await? else { return Ok(None) };
    let n_live = replies.iter().take(2).filter_map(Value::as_integer).sum();
    Ok(Some(Value::Array(Some(vec![Value::Integer(n_live)]))))
}
