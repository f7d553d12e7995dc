//! Pure. Generates one client's requests, and records and verifies the replies.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use resp::encode;
use shell::rng::SplitMix64;

use crate::distribution::Sampler;
use crate::keys::{KeyShare, key};
use crate::mix::{Kind, Mix};
use crate::plan::Plan;
use crate::random::generator;
use crate::tally::{OTHER_ERRORS, Tally, Violation, error_kind};
use crate::values::{Stamp, ValuePool};
use crate::verifier::{Change, Verifier};

/// The error kind for requests that were in flight when their connection was lost.
const CONNECTION_ERROR: &str = "connection";

/// The request generator and in-flight queue of one client.
#[derive(Debug)]
pub(crate) struct Workload {
    random: SplitMix64,
    sampler: Sampler,
    mix: Mix,
    /// The keys that this client writes during preload.
    preload_share: KeyShare,
    /// The keys that this client accesses after preload.
    share: KeyShare,
    pool: Arc<ValuePool>,
    value_bytes: usize,
    /// A reusable buffer for building verifiable values.
    value: Vec<u8>,
    verifier: Option<Verifier>,
    in_flight: VecDeque<Pending>,
}

/// A request that is waiting for its reply.
#[derive(Clone, Copy, Debug)]
struct Pending {
    kind: Kind,
    index: usize,
    /// The sequence number of a write under `--verify`, otherwise 0.
    counter: u64,
    /// When the request was sent or, in an open loop, scheduled.
    start: Duration,
}

impl Workload {
    /// Creates the workload for the client with index `client`. `run` uniquely identifies the run.
    pub(crate) fn new(plan: &Plan, client: u32, pool: Arc<ValuePool>, run: u64) -> Self {
        let preload_share = KeyShare::of_client(plan.keys, client, plan.clients);
        let share = if plan.verify { preload_share } else { KeyShare::whole(plan.keys) };
        Self {
            random: generator(plan.seed, u64::from(client)),
            sampler: Sampler::new(plan.distribution, share.keys),
            mix: plan.mix.clone(),
            preload_share,
            share,
            pool,
            value_bytes: plan.value_size as usize,
            value: Vec::new(),
            verifier: plan.verify.then(|| Verifier::new(run, preload_share.keys as usize)),
            in_flight: VecDeque::with_capacity(plan.pipeline as usize),
        }
    }

    /// The number of keys that this client writes during preload.
    pub(crate) const fn n_preload_keys(&self) -> u64 {
        self.preload_share.keys
    }

    pub(crate) fn in_flight(&self) -> u64 {
        self.in_flight.len() as u64
    }

    /// Appends a `SET` for the key at the given index in this client's own share.
    pub(crate) fn push_preload(&mut self, out: &mut BytesMut, index: u64) {
        self.push_request(out, Kind::Set, self.preload_share, index, Duration::ZERO);
    }

    /// Appends the next request.
    #[inline]
    pub(crate) fn push(&mut self, out: &mut BytesMut, start: Duration) {
        let kind = self.mix.draw(&mut self.random);
        let index = self.sampler.draw(&mut self.random);
        self.push_request(out, kind, self.share, index, start);
    }

    #[inline]
    fn push_request(
        &mut self,
        out: &mut BytesMut,
        kind: Kind,
        share: KeyShare,
        index: u64,
        start: Duration,
    ) {
        let key = key(kind, share.key_number(index));
        // Only the verifier uses this index, and with a verifier it always fits in a `usize`.
        let index = usize::try_from(index).unwrap_or(usize::MAX);
        let is_change = matches!(kind, Kind::Set | Kind::Del);
        let stamp = self
            .verifier
            .as_mut()
            .filter(|_| is_change)
            .map(|verifier| verifier.stamp_write(index));
        match kind {
            Kind::Set => {
                let value = match stamp {
                    Some(stamp) => {
                        stamp.write(&mut self.value, &key, &self.pool, self.value_bytes);
                        &self.value[..]
                    }
                    None => self.pool.slice(self.random.next_u64(), self.value_bytes),
                };
                encode::command(out, &[b"SET", &key[..], value]);
            }
            Kind::Get => encode::command(out, &[b"GET", &key[..]]),
            Kind::Incr => encode::command(out, &[b"INCR", &key[..]]),
            Kind::Del => encode::command(out, &[b"DEL", &key[..]]),
            Kind::Exists => encode::command(out, &[b"EXISTS", &key[..]]),
        }
        let counter = stamp.map_or(0, |stamp| stamp.counter);
        self.in_flight.push_back(Pending { kind, index, counter, start });
    }

    /// Sets the start time of all in-flight requests to `now`.
    pub(crate) fn mark_sent(&mut self, now: Duration) {
        for pending in &mut self.in_flight {
            pending.start = now;
        }
    }

    /// Processes the reply to the oldest request. `now` is measured from the start of the phase.
    ///
    /// # Errors
    /// Fails if no request is in flight.
    #[inline]
    pub(crate) fn on_reply(
        &mut self,
        reply: &[u8],
        now: Duration,
        tally: &mut Tally,
    ) -> Result<(), &'static str> {
        let pending = self.in_flight.pop_front().ok_or("a reply without a request")?;
        tally.bytes_received += reply.len() as u64;
        match reply {
            [b'-', text @ ..] => self.fail(pending, &error_kind(text), now, tally),
            [b'!', ..] => self.fail(pending, OTHER_ERRORS, now, tally),
            _ => {
                tally.record(pending.kind, now.saturating_sub(pending.start), now);
                if let Some(verifier) = &mut self.verifier
                    && let Err(violation) = check(verifier, pending, self.share, reply)
                {
                    self.record_violation(violation, pending, reply, tally);
                }
            }
        }
        Ok(())
    }

    /// Counts all in-flight requests as failed, after a lost connection or at the end of a phase.
    pub(crate) fn fail_in_flight(&mut self, now: Duration, tally: &mut Tally) {
        while let Some(pending) = self.in_flight.pop_front() {
            self.fail(pending, CONNECTION_ERROR, now, tally);
        }
    }

    fn fail(&mut self, pending: Pending, kind: &str, now: Duration, tally: &mut Tally) {
        tally.record_error(kind, 1, now);
        let Some(verifier) = &mut self.verifier else { return };
        match pending.kind {
            Kind::Set => verifier.mark_unknown(pending.index, pending.counter, Change::Set),
            Kind::Del => verifier.mark_unknown(pending.index, pending.counter, Change::Delete),
            Kind::Incr => verifier.mark_increment_unknown(pending.index),
            Kind::Get | Kind::Exists => {}
        }
    }

    #[cold]
    fn record_violation(
        &self,
        violation: Violation,
        pending: Pending,
        reply: &[u8],
        tally: &mut Tally,
    ) {
        const SHOWN: usize = 100;
        tally.violations.add(violation, || {
            let key = key(pending.kind, self.share.key_number(pending.index as u64));
            let shown = reply.get(..SHOWN).unwrap_or(reply).escape_ascii();
            format!("{} {}: {shown}", pending.kind.name(), String::from_utf8_lossy(&key))
        });
    }
}

/// Checks a reply against the verifier. A reply of the wrong type counts as damaged.
fn check(
    verifier: &mut Verifier,
    pending: Pending,
    share: KeyShare,
    reply: &[u8],
) -> Result<(), Violation> {
    let Pending { kind, index, counter, .. } = pending;
    let number = || integer(reply).ok_or(Violation::Damaged);
    match kind {
        Kind::Get => match bulk(reply) {
            Some(Some(value)) => {
                let key = key(kind, share.key_number(index as u64));
                verifier.check_value(index, Stamp::read(&key, value))
            }
            Some(None) => verifier.check_presence(index, false),
            None => Err(Violation::Damaged),
        },
        Kind::Set => {
            verifier.acknowledge(index, counter, Change::Set);
            if reply == b"+OK\r\n" { Ok(()) } else { Err(Violation::Damaged) }
        }
        Kind::Del => {
            let checked = verifier.check_presence(index, number()? == 1);
            verifier.acknowledge(index, counter, Change::Delete);
            checked
        }
        Kind::Exists => verifier.check_presence(index, number()? == 1),
        Kind::Incr => verifier.check_increment(index, number()?),
    }
}

/// Parses a bulk string. Returns `Some(None)` for a null reply and `None` for any other type.
fn bulk(reply: &[u8]) -> Option<Option<&[u8]>> {
    if matches!(reply, b"$-1\r\n" | b"_\r\n") {
        return Some(None);
    }
    let rest = reply.strip_prefix(b"$")?;
    let header = rest.iter().position(|byte| *byte == b'\n')?;
    Some(Some(rest.get(header + 1..)?.strip_suffix(b"\r\n")?))
}

fn integer(reply: &[u8]) -> Option<i64> {
    let digits = reply.strip_prefix(b":")?.strip_suffix(b"\r\n")?;
    str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests;
