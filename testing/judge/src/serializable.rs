//! Pure. Checks that transactions on append-only keys are strictly serializable.
//!
//! Every append adds a unique token, and every read returns a key's whole list. The longest read
//! therefore gives the order of the appends, and shows which uncertain transactions have committed.
//! The history is valid if its dependencies, together with real time, have no cycle. This needs no
//! search, so it copes with deep pipelines and with many unknown outcomes.

use std::collections::{BTreeMap, BTreeSet};

use crate::operation::Operation;

/// The number of a key.
pub type Key = u64;
/// An appended value, which is unique in the history.
pub type Token = u64;

/// What a transaction has done to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Appended this token.
    Append(Token),
    /// Read these tokens.
    Read(Vec<Token>),
    /// Used it at this time, which must rise in the serial order.
    Time(u64),
}

/// Which transactions of a pipeline must keep their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// Those that conflict.
    PerKey,
    /// All.
    #[default]
    Strict,
}

/// What the client knows about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It took effect before its reply.
    Committed,
    /// It must have no effect, for a reason that Redis may have too.
    Refused,
    /// It must have no effect, because it got TRYAGAIN.
    Lost,
    /// It may take effect at any time after its call, or never.
    Unknown,
}

/// The content and outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Action {
    /// The accesses in order. Only a committed transaction has reads.
    pub accesses: Vec<(Key, Access)>,
    /// The outcome.
    pub outcome: Outcome,
}

/// A transaction or a single command. Neighbours in a history that have the same call time form a
/// pipeline.
pub type Transaction = Operation<Action>;
/// The keys that a backup has found.
pub type Snapshot = Operation<BTreeMap<Key, Vec<Token>>>;

impl Action {
    fn appends(&self) -> impl Iterator<Item = (Key, Token)> {
        self.accesses.iter().filter_map(|(key, access)| match access {
            Access::Append(token) => Some((*key, *token)),
            Access::Read(_) | Access::Time(_) => None,
        })
    }

    fn reads(&self) -> impl Iterator<Item = (Key, &[Token])> {
        self.accesses.iter().filter_map(|(key, access)| match access {
            Access::Append(_) | Access::Time(_) => None,
            Access::Read(tokens) => Some((*key, &tokens[..])),
        })
    }

    fn writes_a_key_of(&self, other: &Self) -> bool {
        self.appends().any(|(key, _)| other.accesses.iter().any(|(used, _)| *used == key))
    }

    /// Whether each read has the transaction's earlier appends, and none of its later ones.
    fn reads_own_writes(&self) -> bool {
        let accesses = || self.accesses.iter().enumerate();
        accesses().all(|(read_at, (key, read))| {
            accesses().all(|(written_at, (written, append))| match (read, append) {
                (Access::Read(tokens), Access::Append(token)) if key == written => {
                    tokens.contains(token) == (written_at < read_at)
                }
                _ => true,
            })
        })
    }
}

/// Checks a complete history, which should end with a read of every key.
///
/// # Errors
/// Describes the first violation.
pub fn check(history: &[Transaction], snapshots: &[Snapshot], order: Order) -> Result<(), String> {
    if let Some(wrong) = history.iter().find(|it| !it.action.reads_own_writes()) {
        return Err(format!("a transaction misreads its own writes: {wrong:?}"));
    }
    let writers = writers(history, &longest_reads(history, snapshots)?)?;
    let mut graph = Graph::default();
    graph.add_dependencies(history, &writers);
    graph.add_real_time(history);
    graph.add_reported_times(history);
    graph.add_pipelines(history, order);
    if let Some(cycle) = graph.cycle() {
        let lines = cycle.iter().filter_map(|node| match node {
            Node::Transaction(index) => Some(format!("\n  {:?}", history[*index])),
            Node::Time(_) => None,
        });
        return Err(format!("each must precede the next, in a cycle:{}", String::from_iter(lines)));
    }
    snapshots.iter().try_for_each(|snapshot| check_snapshot(history, snapshot))
}

/// Checks that no write has taken effect behind a lost one of its pipeline. The history must end
/// with a read of every key. `has_refusals` says that a write with an unknown outcome may have been
/// refused instead of lost, as by a full disk.
///
/// # Errors
/// Describes the first violation.
pub fn check_prefix(history: &[Transaction], has_refusals: bool) -> Result<(), String> {
    let reads = longest_reads(history, &[])?;
    let is_seen = |(key, token)| reads.get(&key).is_some_and(|tokens| tokens.contains(&token));
    let is_applied = |it: &Transaction| {
        it.action.outcome == Outcome::Committed || it.action.appends().any(is_seen)
    };
    let is_lost = |it: &Transaction| match it.action.outcome {
        Outcome::Lost => true,
        Outcome::Unknown => !has_refusals && !is_applied(it),
        Outcome::Committed | Outcome::Refused => false,
    };
    for pipeline in history.chunk_by(|one, next| one.called == next.called) {
        let mut writes = pipeline.iter().filter(|it| it.action.appends().next().is_some());
        if let Some(lost) = writes.find(|it| is_lost(it))
            && let Some(later) = writes.find(|it| is_applied(it))
        {
            return Err(format!("{later:?} has taken effect behind {lost:?}"));
        }
    }
    Ok(())
}

/// Checks that a snapshot has a prefix of each connection's writes, under the strict order. Beside
/// a write, it must have the earlier ones of its pipeline, and all that were acknowledged before it
/// was sent.
///
/// # Errors
/// Describes the first violation.
pub fn check_snapshot_prefix(history: &[Transaction], snapshot: &Snapshot) -> Result<(), String> {
    let has_token = |(key, token)| snapshot.action.get(&key).is_some_and(|it| it.contains(&token));
    let is_saved = |it: &&Transaction| it.action.appends().any(has_token);
    let is_missing = |it: &&Transaction| {
        it.action.outcome != Outcome::Refused && it.action.appends().any(|it| !has_token(it))
    };
    let in_pipeline =
        history.chunk_by(|one, next| one.called == next.called).find_map(|pipeline| {
            let mut rest = pipeline.iter();
            rest.find(is_missing).zip(rest.find(is_saved))
        });
    let in_real_time =
        history.iter().filter(is_saved).max_by_key(|it| it.called).and_then(|last| {
            let precedes = |it: &&Transaction| {
                it.action.outcome == Outcome::Committed && it.replied < last.called
            };
            history.iter().filter(precedes).find(is_missing).zip(Some(last))
        });
    match in_pipeline.or(in_real_time) {
        Some((missing, saved)) => {
            Err(format!("the snapshot at {} has {saved:?}, but not {missing:?}", snapshot.called))
        }
        None => Ok(()),
    }
}

/// Returns the longest read of each key. All others must be prefixes of it.
pub(crate) fn longest_reads<'a>(
    history: &'a [Transaction],
    snapshots: &'a [Snapshot],
) -> Result<BTreeMap<Key, &'a [Token]>, String> {
    let saved = snapshots.iter().flat_map(|it| &it.action).map(|(key, tokens)| (*key, &tokens[..]));
    let mut reads: BTreeMap<Key, &[Token]> = BTreeMap::new();
    for (key, tokens) in history.iter().flat_map(|it| it.action.reads()).chain(saved) {
        let longest = reads.entry(key).or_default();
        if tokens.starts_with(longest) {
            *longest = tokens;
        } else if !longest.starts_with(tokens) {
            return Err(format!("key {key} was read as {longest:?} and as {tokens:?}"));
        }
    }
    Ok(reads)
}

/// The indexes of the transactions that have appended to a key.
#[derive(Default)]
struct Writers {
    /// One for each token of the longest read.
    seen: Vec<usize>,
    /// Those that have committed, although no read has their token.
    unseen: Vec<usize>,
}

impl Writers {
    /// The transactions that may have been the next to append to a list of this length.
    fn after(&self, length: usize) -> &[usize] {
        self.seen.get(length..=length).unwrap_or(&self.unseen)
    }
}

fn writers(
    history: &[Transaction],
    reads: &BTreeMap<Key, &[Token]>,
) -> Result<BTreeMap<Key, Writers>, String> {
    let mut appends = BTreeMap::new();
    for (index, transaction) in history.iter().enumerate() {
        appends.extend(transaction.action.appends().map(|append| (append, index)));
    }
    let mut writers: BTreeMap<Key, Writers> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for (&key, &tokens) in reads {
        for &token in tokens {
            let Some(index) = appends.remove(&(key, token)) else {
                return Err(format!("key {key} has {token} more often than it was appended"));
            };
            if matches!(history[index].action.outcome, Outcome::Refused | Outcome::Lost) {
                return Err(format!("a refused transaction took effect: {:?}", history[index]));
            }
            writers.entry(key).or_default().seen.push(index);
            seen.insert(index);
        }
    }
    for ((key, _), index) in appends {
        if seen.contains(&index) || history[index].action.outcome == Outcome::Committed {
            writers.entry(key).or_default().unseen.push(index);
        }
    }
    Ok(writers)
}

/// A snapshot must be a state that a crash could have left: it has whole transactions, all that
/// they have read, and all that was acknowledged. Unlike a read, it may lack a transaction that is
/// already serialized but has yet to commit.
fn check_snapshot(history: &[Transaction], snapshot: &Snapshot) -> Result<(), String> {
    let saved = |key| snapshot.action.get(&key).map_or(&[][..], Vec::as_slice);
    let is_saved = |(key, token)| saved(key).contains(&token);
    for transaction @ Transaction { action, called, replied } in history {
        let is_acknowledged = action.outcome == Outcome::Committed && *replied < snapshot.called;
        if !is_acknowledged && !action.appends().any(is_saved) {
            continue;
        }
        let is_whole = action.appends().all(is_saved)
            && action.reads().all(|(key, tokens)| saved(key).starts_with(tokens));
        if !is_whole || *called > snapshot.replied {
            return Err(format!("the snapshot at {} contradicts {transaction:?}", snapshot.called));
        }
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Node {
    Time(u64),
    /// An index into the history.
    Transaction(usize),
}

/// The nodes that must precede each node.
#[derive(Default)]
struct Graph(BTreeMap<Node, Vec<Node>>);

impl Graph {
    fn order(&mut self, earlier: Node, later: Node) {
        if earlier != later {
            self.0.entry(later).or_default().push(earlier);
        }
    }

    fn add_dependencies(&mut self, history: &[Transaction], writers: &BTreeMap<Key, Writers>) {
        let mut order =
            |earlier, later| self.order(Node::Transaction(earlier), Node::Transaction(later));
        for writers in writers.values() {
            for (position, &writer) in writers.seen.iter().enumerate() {
                writers.after(position + 1).iter().for_each(|&next| order(writer, next));
            }
        }
        for (reader, transaction) in history.iter().enumerate() {
            for (key, tokens) in transaction.action.reads() {
                let Some(writers) = writers.get(&key) else { continue };
                if let Some(&writer) = writers.seen[..tokens.len()].last() {
                    order(writer, reader);
                }
                writers.after(tokens.len()).iter().for_each(|&next| order(reader, next));
            }
        }
    }

    fn add_real_time(&mut self, history: &[Transaction]) {
        let times: BTreeSet<u64> = history.iter().flat_map(|it| [it.called, it.replied]).collect();
        for (&earlier, &later) in times.iter().zip(times.iter().skip(1)) {
            self.order(Node::Time(earlier), Node::Time(later));
        }
        for (index, transaction) in history.iter().enumerate() {
            self.order(Node::Time(transaction.called), Node::Transaction(index));
            if transaction.action.outcome == Outcome::Committed {
                self.order(Node::Transaction(index), Node::Time(transaction.replied));
            }
        }
    }

    /// Orders conflicting transactions by their times. Equal times form a cycle.
    fn add_reported_times(&mut self, history: &[Transaction]) {
        let mut users: BTreeMap<Key, Vec<_>> = BTreeMap::new();
        for (index, Transaction { action, .. }) in history.iter().enumerate() {
            for (key, access) in &action.accesses {
                let Access::Time(time) = access else { continue };
                let writes = action.appends().any(|(written, _)| written == *key);
                users.entry(*key).or_default().push((Node::Transaction(index), *time, writes));
            }
        }
        for users in users.values() {
            for &(one, time, writes) in users {
                for &(other, other_time, other_writes) in users {
                    if time <= other_time && (writes || other_writes) {
                        self.order(one, other);
                    }
                }
            }
        }
    }

    fn add_pipelines(&mut self, history: &[Transaction], order: Order) {
        for (index, Transaction { action, called, .. }) in history.iter().enumerate() {
            let rest = history.iter().enumerate().skip(index + 1);
            for (later, next) in rest.take_while(|(_, next)| next.called == *called) {
                if action.outcome == Outcome::Committed
                    && next.action.outcome == Outcome::Committed
                    && (order == Order::Strict
                        || action.writes_a_key_of(&next.action)
                        || next.action.writes_a_key_of(action))
                {
                    self.order(Node::Transaction(index), Node::Transaction(later));
                }
            }
        }
    }

    /// Finds a cycle by depth-first search. It starts at the earliest time, so its paths are short.
    fn cycle(mut self) -> Option<Vec<Node>> {
        while let Some(start) = self.0.pop_first() {
            let mut path = vec![start];
            while let Some((_, predecessors)) = path.last_mut() {
                let Some(next) = predecessors.pop() else {
                    path.pop();
                    continue;
                };
                if let Some(first) = path.iter().position(|(node, _)| *node == next) {
                    return Some(path[first..].iter().rev().map(|(node, _)| *node).collect());
                }
                path.extend(self.0.remove_entry(&next));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests;
