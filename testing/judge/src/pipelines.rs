//! Pure. Generates mixed pipelines for keys on all shards, and checks their history and the backups
//! that were taken meanwhile with [`serializable`].
//!
//! Every key is a list of tokens. Most are appended to. `MSET` cannot append, so it writes keys of
//! its own, each only once.

use std::collections::BTreeMap;

use crate::client_error::ErrorKind;
use crate::random::Random;
use crate::serializable::{
    self, Access, Action, Key, Order, Outcome, Snapshot, Token, Transaction,
};

/// The start of every key's name.
pub const KEY_PREFIX: &str = "log:";
const MAX_DEPTH: u32 = 16;
const MAX_STEPS: u32 = 4;
/// Most pipelines choose among many keys and seldom conflict. The others contend for a few.
const RECENT_KEYS: [u32; 4] = [12, 1_000, 1_000, 1_000];
/// After this many requests, a new key replaces the oldest one in use, so that lists stay short.
const REQUESTS_PER_KEY: u64 = 16;
const KEYS_PER_FINAL_READ: usize = 50;
/// The size of a token and its comma.
const TOKEN_BYTES: usize = 9;
const SCRIPT: &str = "return(redis.call(ARGV[1],KEYS[1],unpack(ARGV,2)))";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Plain,
    Script,
    Mget,
    Mset,
    Multi,
}

/// One atomic request.
#[derive(Clone, Debug)]
pub struct Request {
    form: Form,
    /// Each key with the token to write. Without one, the key is read.
    steps: Vec<(Key, Option<Token>)>,
}

/// A reply in the text form of the test clients, and the time of its arrival.
pub type Reply = (String, u64);

/// What all clients have sent and received.
#[derive(Debug, Default)]
pub struct Pipelines {
    clock: u64,
    n_requests: u64,
    n_tokens: u64,
    /// The number of keys that `MSET` has used. They are odd, and the others are even.
    n_set_keys: u64,
    transactions: Vec<Transaction>,
    /// The size of its key that each `APPEND` has returned.
    lengths: Vec<(Key, Token, usize)>,
    snapshots: Vec<Snapshot>,
}

impl Request {
    /// The commands, with spaces between their arguments. The last one's reply is the result.
    #[must_use]
    pub fn commands(&self) -> Vec<String> {
        let value =
            |token: &Option<Token>| token.map(|it| format!(" {it:08},")).unwrap_or_default();
        let name = |token: &Option<Token>| if token.is_some() { "APPEND" } else { "GET" };
        let steps = self.steps.iter();
        let arguments = steps.clone().map(|(key, it)| format!(" {KEY_PREFIX}{key}{}", value(it)));
        let plain =
            steps.clone().zip(arguments.clone()).map(|((_, it), rest)| name(it).to_owned() + &rest);
        let script = |(key, it): &(Key, _)| {
            format!("EVAL {SCRIPT} 1 {KEY_PREFIX}{key} {}{}", name(it), value(it))
        };
        match self.form {
            Form::Plain => plain.collect(),
            Form::Script => steps.map(script).collect(),
            Form::Mget => vec![format!("MGET{}", String::from_iter(arguments))],
            Form::Mset => vec![format!("MSET{}", String::from_iter(arguments))],
            Form::Multi => {
                ["MULTI".into()].into_iter().chain(plain).chain(["EXEC".into()]).collect()
            }
        }
    }

    /// The action of a request of which only the outcome is known.
    fn without_results(&self, outcome: Outcome) -> Action {
        let appends =
            self.steps.iter().filter_map(|(key, it)| Some((*key, Access::Append((*it)?))));
        Action { accesses: appends.collect(), outcome }
    }
}

impl Pipelines {
    /// Returns a time that is later than all earlier ones.
    pub const fn now(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Returns the requests of a new pipeline.
    pub fn generate(&mut self, random: &mut Random) -> Vec<Request> {
        let n_recent = *random.one_of(&RECENT_KEYS);
        let is_read_only = random.once_in(5);
        let depth = 1 + random.below(MAX_DEPTH);
        (0..depth).map(|_| self.request(random, n_recent, is_read_only)).collect()
    }

    fn request(&mut self, random: &mut Random, n_recent: u32, is_read_only: bool) -> Request {
        self.n_requests += 1;
        let form = match random.below(16) {
            0 if !is_read_only => Form::Mset,
            1 if !is_read_only => Form::Script,
            2 | 3 if !is_read_only => Form::Multi,
            4 | 5 => Form::Mget,
            _ => Form::Plain,
        };
        let is_single = matches!(form, Form::Plain | Form::Script);
        let n_steps = if is_single { 1 } else { 2 + random.below(MAX_STEPS - 1) };
        let step = |_| {
            let is_write =
                form == Form::Mset || (form != Form::Mget && !is_read_only && random.once_in(2));
            let key = if form == Form::Mset {
                self.n_set_keys += 1;
                2 * self.n_set_keys - 1
            } else if !is_write && random.once_in(8) {
                2 * self.n_set_keys.saturating_sub(random.below(2 * MAX_STEPS).into()) + 1
            } else {
                2 * (self.n_requests / REQUESTS_PER_KEY + u64::from(random.below(n_recent)))
            };
            self.n_tokens += 1;
            (key, is_write.then_some(self.n_tokens))
        };
        Request { form, steps: (0..n_steps).map(step).collect() }
    }

    /// Returns requests that read every key that a recorded request has used.
    #[must_use]
    pub fn final_reads(&self) -> Vec<Request> {
        let accesses = self.transactions.iter().flat_map(|it| &it.action.accesses);
        let keys = Vec::from_iter(BTreeMap::from_iter(accesses.map(|(key, _)| (*key, None))));
        let read = |steps: &[_]| Request { form: Form::Mget, steps: steps.to_vec() };
        keys.chunks(KEYS_PER_FINAL_READ).map(read).collect()
    }

    /// Records a pipeline with the results that have arrived, and returns whether all its requests
    /// have succeeded.
    ///
    /// # Errors
    /// Describes a reply that no fault explains.
    pub fn record(
        &mut self,
        requests: &[Request],
        called: u64,
        replies: &[Reply],
    ) -> Result<bool, String> {
        let mut has_succeeded = true;
        for (index, request) in requests.iter().enumerate() {
            let (action, replied) = match replies.get(index) {
                None => (request.without_results(Outcome::Unknown), u64::MAX),
                Some((text, replied)) => {
                    let unexpected = || format!("{:?} got {text}", request.commands());
                    (self.action(request, text).ok_or_else(unexpected)?, *replied)
                }
            };
            has_succeeded &= action.outcome == Outcome::Committed;
            self.transactions.push(Transaction { action, called, replied });
        }
        Ok(has_succeeded)
    }

    fn action(&mut self, request: &Request, reply: &str) -> Option<Action> {
        if let Some(error) = reply.strip_prefix('-') {
            return Some(request.without_results(match ErrorKind::from_reply(error) {
                ErrorKind::OutcomeUnknown => Outcome::Unknown,
                ErrorKind::TryAgain => Outcome::Lost,
                kind => kind.is_refusal().then_some(Outcome::Refused)?,
            }));
        }
        if request.form == Form::Mset {
            return (reply == "OK").then(|| request.without_results(Outcome::Committed));
        }
        let results = Vec::from_iter(reply.trim_matches(['[', ']']).split(' '));
        let access = |(&(key, token), result): (&(Key, Option<Token>), &&str)| {
            let Some(token) = token else { return Some((key, Access::Read(tokens_in(result)?))) };
            self.lengths.push((key, token, result.parse().ok()?));
            Some((key, Access::Append(token)))
        };
        let accesses = request.steps.iter().zip(&results).map(access).collect::<Option<_>>()?;
        (results.len() == request.steps.len())
            .then_some(Action { accesses, outcome: Outcome::Committed })
    }

    /// Records the keys and values of a backup that has begun and ended at these times.
    ///
    /// # Errors
    /// Describes an entry that no request can have written.
    pub fn record_backup(
        &mut self,
        entries: &[(String, String)],
        called: u64,
        replied: u64,
    ) -> Result<(), String> {
        let parse = |(key, value): &(String, String)| {
            let number = key.strip_prefix(KEY_PREFIX).and_then(|number| number.parse().ok());
            number.zip(tokens_in(value)).ok_or_else(|| format!("a backup has {key} = {value}"))
        };
        let action = entries.iter().map(parse).collect::<Result<_, _>>()?;
        self.snapshots.push(Snapshot { action, called, replied });
        Ok(())
    }

    /// The number of requests that have succeeded.
    #[must_use]
    pub fn n_committed(&self) -> usize {
        self.transactions.iter().filter(|it| it.action.outcome == Outcome::Committed).count()
    }

    /// Checks a history that ends with the [final reads](Self::final_reads).
    ///
    /// # Errors
    /// Describes the first violation.
    pub fn check(&self) -> Result<(), String> {
        serializable::check(&self.transactions, &self.snapshots, Order::Strict)?;
        serializable::check_prefix(&self.transactions, false)?;
        for snapshot in &self.snapshots {
            serializable::check_snapshot_prefix(&self.transactions, snapshot)?;
        }
        let lists = serializable::longest_reads(&self.transactions, &[])?;
        for &(key, token, length) in &self.lengths {
            let position = lists.get(&key).and_then(|list| list.iter().position(|it| *it == token));
            if position.map(|position| (position + 1) * TOKEN_BYTES) != Some(length) {
                return Err(format!("appending {token} to key {key} has returned {length}"));
            }
        }
        Ok(())
    }
}

fn tokens_in(value: &str) -> Option<Vec<Token>> {
    if value == "(nil)" {
        return Some(Vec::new());
    }
    value.split_terminator(',').map(|token| token.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends to two keys in one pipeline, and then reads both.
    fn check(results: [&str; 2], last_read: &str) -> Result<(), String> {
        let append = |key, token| Request { form: Form::Plain, steps: vec![(key, Some(token))] };
        let mut history = Pipelines::default();
        history.record(&[append(0, 1), append(2, 2)], 1, &results.map(|it| (it.into(), 2)))?;
        history.record(&history.final_reads(), 3, &[(last_read.into(), 4)])?;
        history.check()
    }

    #[test]
    fn wrong_results_lost_writes_and_gaps_are_found() {
        let (both, second) = ("[00000001, 00000002,]", "[(nil) 00000002,]");
        assert_eq!(check(["9", "9"], both), Ok(()));
        assert_eq!(check(["-ERR outcome unknown", "9"], both), Ok(()));
        assert!(check(["9", "18"], both).is_err());
        assert!(check(["9", "9"], second).is_err());
        assert!(check(["-TRYAGAIN", "9"], second).is_err());
        assert!(check(["-ERR syntax error", "9"], second).is_err());
    }
}
