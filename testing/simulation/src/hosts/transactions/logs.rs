//! Shell. Reads and appends to logs in every way that a client can, and records the history for
//! [`judge::serializable`]. A log is a string or a list. All clients contend for a few at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use judge::client_error::ErrorKind;
use judge::serializable::{Access, Action, Key, Outcome, Token, Transaction};
use resp::Value;
use ring::{HashTags, KeyHash, Point, Ring};
use tokio::time::sleep;

use super::session::{PipelinedClient, RETRY_INTERVAL, eval, micros_of};
use crate::collection::{Words, words};
use crate::coverage::Situation;
use crate::hosts::below;
use crate::hosts::client::text_of;
use crate::plan::Workload;
use crate::shared::Shared;
use crate::violation::Invariant;

/// After this many transactions, a new log replaces the oldest one in use.
const TRANSACTIONS_PER_LOG: usize = 25;
const HOT_LOG: Key = 0;
/// Transactions use this log throughout a run, but seldom append to it. Routers learn to lock it as
/// shared, so that an append needs an upgrade.
const READ_MOSTLY_LOG: Key = 3;
const USES_PER_APPEND: usize = 10;
const MAX_STEPS: usize = 4;
const MAX_PIPELINE_DEPTH: usize = 24;
/// A list gets pages after a few elements of this size.
const ELEMENT_BYTES: usize = 150;
/// Runs each argument as a command.
const SCRIPT: &str = "local replies = {} for i, line in ipairs(ARGV) do local words = {} \
    for word in line:gmatch('%S+') do words[#words + 1] = word end \
    replies[i] = redis.call(unpack(words)) end return replies";

/// Appends the token to a log, or reads the log if there is no token.
#[derive(Clone, Copy)]
struct Step {
    key: Key,
    token: Option<Token>,
}

/// How the steps of a transaction are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Plain,
    Mget,
    Multi,
    Script { n_declared: usize },
}

struct Request {
    form: Form,
    steps: Vec<Step>,
    /// Whether TIME follows the steps.
    is_timed: bool,
}

/// Two consecutive logs share a slot.
fn name(key: Key) -> String {
    format!("log-{{{}}}-{key}", key / 2)
}

pub(super) fn point_of(name: &str) -> Point {
    KeyHash { hash_tags: HashTags::On, ..KeyHash::default() }.point(name.as_bytes())
}

const fn is_list(key: Key) -> bool {
    key % 3 == 2
}

fn tokens_in(text: &str) -> Vec<Token> {
    text.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok()).collect()
}

/// Extracts the logs from the entries of a snapshot.
pub(crate) fn in_snapshot(entries: &[rdb::Entry]) -> BTreeMap<Key, Vec<Token>> {
    let numbers = |bytes: &[u8]| tokens_in(&String::from_utf8_lossy(bytes));
    let logs = entries.iter().filter(|entry| entry.key.starts_with(b"log-"));
    logs.filter_map(|entry| {
        let tokens = match &entry.value {
            rdb::Value::String(text) => numbers(text),
            rdb::Value::List(elements) => numbers(&elements.concat()),
            _ => return None,
        };
        Some((numbers(&entry.key).pop()?, tokens))
    })
    .collect()
}

/// The number of logs that may have been used so far.
fn n_logs(shared: &Shared) -> usize {
    shared.history.borrow().transactions.len() / TRANSACTIONS_PER_LOG + n_active(shared)
}

fn n_active(shared: &Shared) -> usize {
    3 + shared.plan.shared_keys as usize / 4
}

/// The strings from `first` on that have different slots.
fn strings_from(first: usize) -> impl Iterator<Item = Key> {
    (first as Key..).step_by(2).filter(|key| !is_list(*key))
}

/// Strings that the clients use at present, or will use next.
pub(super) fn busy_keys(shared: &Shared) -> Vec<Key> {
    strings_from(n_logs(shared) - n_active(shared))
        .take(2)
        .chain([HOT_LOG, READ_MOSTLY_LOG])
        .collect()
}

/// Strings that no client has used yet, on several shards if the ring allows that.
pub(super) fn unused_keys(shared: &Shared) -> anyhow::Result<Vec<Key>> {
    const N_CANDIDATES: usize = 100;
    let ring = Ring::from_document(shared.document.borrow().1.as_ref().context("no ring")?)?;
    let owner = |key: Key| ring.owner_index(point_of(&name(key)));
    let mut candidates = strings_from(n_logs(shared)).take(N_CANDIDATES);
    let mut keys = Vec::from_iter(candidates.by_ref().take(MAX_STEPS - 1));
    keys.extend(candidates.find(|key| owner(*key) != owner(keys[0])));
    Ok(keys)
}

/// Whether only plain commands write for now. Otherwise an exclusive lock nearly always revokes a
/// soft one before a plain write can.
fn is_lull(shared: &Shared) -> bool {
    !shared.plan.is_calm && n_logs(shared) % 32 >= 22
}

impl Step {
    fn random(shared: &Shared, is_append: bool) -> Self {
        // A client can starve only on a key that stays hot.
        let is_hot = shared.plan.has_hot_log && below(3) == 0;
        let recent = n_logs(shared) - 1 - below(n_active(shared));
        Self::new(shared, if is_hot { HOT_LOG } else { recent as Key }, is_append)
    }

    fn new(shared: &Shared, key: Key, is_append: bool) -> Self {
        Self { key, token: is_append.then(|| shared.history.borrow_mut().new_value()) }
    }

    fn line(&self) -> String {
        let name = name(self.key);
        match (self.token, is_list(self.key)) {
            (Some(token), true) => format!("RPUSH {name} {token:_<ELEMENT_BYTES$}"),
            (Some(token), false) => format!("APPEND {name} {token},"),
            (None, true) => format!("LRANGE {name} 0 -1"),
            (None, false) => format!("GET {name}"),
        }
    }
}

impl Request {
    fn random(shared: &Shared) -> Self {
        let n_steps = 1 + below(MAX_STEPS);
        let form = match below(if is_lull(shared) { 6 } else { 10 }) {
            0..=3 => Form::Plain,
            4..=5 => Form::Mget,
            6..=7 => Form::Multi,
            _ => Form::Script { n_declared: below(n_steps + 1) },
        };
        let step = || Step::random(shared, form != Form::Mget && below(5) < 3);
        let steps =
            std::iter::repeat_with(step).filter(|it| form != Form::Mget || !is_list(it.key));
        let mut steps = Vec::from_iter(steps.take(if form == Form::Plain { 1 } else { n_steps }));
        if form != Form::Plain && below(2) == 0 {
            let is_append = form != Form::Mget && below(USES_PER_APPEND) == 0;
            steps.insert(below(n_steps + 1), Step::new(shared, READ_MOSTLY_LOG, is_append));
        }
        let is_timed = matches!(form, Form::Multi | Form::Script { .. }) && below(3) == 0;
        Self { form, steps, is_timed }
    }

    /// A request that suits a unit, or a run of reads unless it `may_write`.
    fn divisible(shared: &Shared, may_write: bool) -> Self {
        let (form, n_steps) = match below(if may_write { 10 } else { 6 }) {
            0..=4 => (Form::Plain, 1),
            5 => (Form::Mget, 2 + below(MAX_STEPS)),
            6..=8 => (Form::Multi, 1 + below(MAX_STEPS)),
            _ => (Form::Script { n_declared: 1 }, 1),
        };
        let step = || Step::random(shared, may_write && form != Form::Mget && below(5) < 3);
        let steps =
            std::iter::repeat_with(step).filter(|it| form != Form::Mget || !is_list(it.key));
        Self { form, steps: steps.take(n_steps).collect(), is_timed: false }
    }

    fn read(key: Key) -> Self {
        Self { form: Form::Plain, steps: vec![Step { key, token: None }], is_timed: false }
    }

    /// Appends to all of these strings, or reads them all.
    fn for_all(shared: &Shared, keys: &[Key], is_append: bool) -> Self {
        let steps = keys.iter().map(|key| Step::new(shared, *key, is_append)).collect();
        Self { form: Form::Multi, steps, is_timed: false }
    }

    fn commands(&self) -> Vec<Words> {
        let names = self.steps.iter().map(|step| name(step.key));
        let lines = self.steps.iter().map(Step::line).chain(self.is_timed.then(|| "TIME".into()));
        let commands = lines.clone().map(|line| words(&line));
        match self.form {
            Form::Plain => commands.collect(),
            Form::Mget => vec![words("MGET").into_iter().chain(names).collect()],
            Form::Multi => [vec![words("MULTI")], commands.collect(), vec![words("EXEC")]].concat(),
            Form::Script { n_declared } => {
                let keys = [n_declared.to_string()].into_iter().chain(names.take(n_declared));
                // A router remembers which scripts leave their slot, so some must be new to it.
                let variant = if n_declared == self.steps.len() { 0 } else { self.steps[0].key };
                let script = format!("{SCRIPT} -- {variant}");
                vec![eval(&script, keys.chain(lines).collect())]
            }
        }
    }

    /// Interprets the last reply. Fails on an error that no fault explains.
    fn action(&self, reply: Option<Value>, shared: &Shared) -> anyhow::Result<Action> {
        let failed = |outcome| {
            let appends =
                self.steps.iter().filter_map(|it| Some((it.key, Access::Append(it.token?))));
            Ok(Action { accesses: appends.collect(), outcome })
        };
        let mut replies = match reply {
            None => return failed(Outcome::Unknown),
            Some(Value::Array(None)) => return failed(Outcome::Refused),
            Some(Value::Error(error)) => {
                return match ErrorKind::from_reply(&String::from_utf8_lossy(&error)) {
                    ErrorKind::OutcomeUnknown => failed(Outcome::Unknown),
                    ErrorKind::TryAgain => failed(Outcome::Lost),
                    kind if kind.is_refusal() => failed(Outcome::Refused),
                    _ => bail!("{error:?}"),
                };
            }
            Some(Value::Array(Some(replies))) if self.form != Form::Plain => replies,
            Some(reply) => vec![reply],
        };
        let has_error = replies.iter().any(|it| matches!(it, Value::Error(_)));
        let time = replies.pop_if(|_| self.is_timed).filter(|_| shared.has_close_clocks());
        let time = time.as_ref().and_then(micros_of);
        let time = time.inspect(|_| shared.coverage.count(Situation::TimedTransaction));
        let times = self.steps.iter().filter_map(|step| Some((step.key, Access::Time(time?))));
        ensure!(!has_error && replies.len() == self.steps.len(), "{replies:?}");
        let accesses = self.steps.iter().zip(&replies).map(|(step, reply)| {
            let read = || Access::Read(tokens_in(&text_of(reply)));
            (step.key, step.token.map_or_else(read, Access::Append))
        });
        Ok(Action { accesses: accesses.chain(times).collect(), outcome: Outcome::Committed })
    }
}

/// Runs transactions until the final reads begin.
pub(super) async fn run(mut session: PipelinedClient<'_>) -> anyhow::Result<()> {
    let shared = session.shared;
    while session.think().await {
        if shared.workload == Workload::Pipelines && below(20) > 0 {
            let may_write = below(3) > 0;
            let max_depth = if below(10) == 0 { MAX_PIPELINE_DEPTH } else { MAX_STEPS };
            let requests = (0..=below(max_depth)).map(|_| Request::divisible(shared, may_write));
            record(shared, pipeline(&mut session, &Vec::from_iter(requests)).await?);
            continue;
        }
        if below(4) == 0 && !is_lull(shared) {
            check_and_append(&mut session).await?;
            continue;
        }
        let depth = if below(10) == 0 { 1 + below(MAX_PIPELINE_DEPTH) } else { 1 };
        let requests = Vec::from_iter((0..depth).map(|_| Request::random(shared)));
        let transactions = pipeline(&mut session, &requests).await?;
        if record(shared, transactions) && depth > MAX_PIPELINE_DEPTH / 2 {
            shared.coverage.count(Situation::DeepPipeline);
        }
    }
    Ok(())
}

pub(super) async fn read_all(mut session: PipelinedClient<'_>) -> anyhow::Result<()> {
    let requests = Vec::from_iter((0..n_logs(session.shared) as Key).map(Request::read));
    while !record(session.shared, pipeline(&mut session, &requests).await?) {
        sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

/// Reads strings in one transaction, which an MGET might not need. Returns true on success.
pub(super) async fn read_together(
    session: &mut PipelinedClient<'_>,
    keys: &[Key],
) -> anyhow::Result<bool> {
    let request = Request::for_all(session.shared, keys, false);
    Ok(record(session.shared, pipeline(session, &[request]).await?))
}

/// Sends a pipeline of `depth` transactions, each of which appends to all of these strings.
pub(super) async fn append_together(
    session: &mut PipelinedClient<'_>,
    keys: &[Key],
    depth: usize,
) -> anyhow::Result<()> {
    let requests = Vec::from_iter((0..depth).map(|_| Request::for_all(session.shared, keys, true)));
    record(session.shared, pipeline(session, &requests).await?);
    Ok(())
}

/// Watches and reads two logs, and then appends to any log. If EXEC succeeds, the reads count as
/// part of its transaction, so write skew shows as a cycle.
async fn check_and_append(session: &mut PipelinedClient<'_>) -> anyhow::Result<()> {
    let shared = session.shared;
    let keys = [(); 2].map(|()| Step::random(shared, false).key);
    let watch = words(&format!("WATCH {}", keys.map(name).join(" ")));
    if let Some(Value::Simple(_)) = session.call(&[watch]).await? {
        let reads = pipeline(session, &keys.map(Request::read)).await?;
        if record(shared, reads.clone()) {
            let request = Request {
                form: Form::Multi,
                steps: vec![Step::random(shared, true)],
                is_timed: false,
            };
            let mut exec = pipeline(session, &[request]).await?;
            let Action { accesses, outcome } = &mut exec[0].action;
            if *outcome == Outcome::Committed {
                accesses.splice(..0, reads.into_iter().flat_map(|it| it.action.accesses));
                shared.coverage.count(Situation::WatchHeld);
            }
            record(shared, exec);
            return Ok(());
        }
    }
    session.call(&[words("UNWATCH")]).await.map(drop)
}

async fn pipeline(
    session: &mut PipelinedClient<'_>,
    requests: &[Request],
) -> anyhow::Result<Vec<Transaction>> {
    let shared = session.shared;
    let commands = Vec::from_iter(requests.iter().map(Request::commands));
    let called = shared.history.borrow_mut().tick();
    let is_split = shared.workload == Workload::Pipelines && below(4) == 0;
    let (first, rest) =
        commands.split_at(if is_split { 1 + below(commands.len()) } else { commands.len() });
    session.send(first.iter().flatten()).await;
    if !rest.is_empty() {
        // The rest arrives while a run is in flight.
        sleep(Duration::from_millis(below(shared.plan.latency_max_ms as usize) as u64)).await;
        session.send_more(rest.iter().flatten()).await;
    }
    let mut transactions = Vec::new();
    for (request, commands) in requests.iter().zip(&commands) {
        let reply = session.receive(commands).await?;
        if reply == Some(Value::Array(None)) {
            shared.coverage.count(Situation::WatchBroken);
        }
        let action =
            request.action(reply, shared).with_context(|| format!("the reply to {commands:?}"));
        let action = action.context(Invariant::NoUnexplainedError)?;
        if request.form == (Form::Script { n_declared: 0 }) && action.outcome == Outcome::Committed
        {
            shared.coverage.count(Situation::UndeclaredKeys);
        }
        transactions.push(Transaction {
            action,
            called,
            replied: shared.history.borrow_mut().tick(),
        });
    }
    Ok(transactions)
}

/// Adds transactions to the history. Returns whether all of them have committed.
fn record(shared: &Shared, transactions: Vec<Transaction>) -> bool {
    let have_committed = transactions.iter().all(|it| it.action.outcome == Outcome::Committed);
    shared.history.borrow_mut().transactions.extend(transactions);
    have_committed
}
