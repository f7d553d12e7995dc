//! Shell. Differential test: sends the same random commands to ringkv and Redis and compares
//! replies.

mod additions;
mod arguments;
mod collections;
mod compare;
mod difference;
mod family;
mod field_ttls;
mod generate;
mod geo;
mod hashes;
mod hyperloglogs;
mod lists;
mod sets;
mod sort;
mod sorted_sets;
mod step;
mod streams;

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::resp::{Client, REPLY_TIMEOUT, Reply};
use compare::{Verdict, compare_raw, compare_replies};
use difference::{Difference, same_groups};
use step::{Request, Step, shrink};

/// Maximum number of replays when shrinking a failing stream.
const MAX_SHRINK_TRIES: usize = 1_500;
/// Replies are truncated to this length when printed.
const REPLY_BYTES_SHOWN: usize = 300;

/// The parameters of a differential run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Address of ringkv.
    pub ours: String,
    /// Address of a router of that cluster, through which it is flushed.
    pub router: String,
    /// Address of Redis.
    pub theirs: String,
    /// Minimum number of commands to compare.
    pub commands: usize,
    /// Random seed.
    pub seed: u64,
    /// Which commands to compare.
    pub workload: Workload,
}

/// The commands of a differential run.
#[derive(Clone, Debug)]
pub enum Workload {
    /// Strings, small hashes, expiry, connections and malformed frames.
    General,
    /// The same, without the commands across slots or all keys, which only a router accepts.
    WithinSlots,
    /// Collections of all types, or only those of the named type, such as `list`.
    Collections(Option<String>),
    /// Hashes whose fields have TTLs. This needs Redis 8.
    FieldTtls,
    /// The conditional writes, the deletions from streams and the consumer lag of Redis 8.
    RedisAdditions,
    /// The commands and options of Valkey 9.
    ValkeyAdditions,
}

/// Statistics of a differential run.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Commands that both servers replied to.
    commands: usize,
    /// Commands to which Redis replied with an error.
    errors: usize,
    /// Occurrences of each known difference.
    known: BTreeMap<Difference, usize>,
    took: Duration,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { commands, errors, took, .. } = self;
        write!(
            f,
            "{commands} commands, {errors} of them errors, in {took:.1?}; known differences:"
        )?;
        let mut known = self.known.iter();
        known.try_for_each(|(known, count)| write!(f, "\n{count:>8}  {}", known.reason()))
    }
}

/// A command whose replies differ.
#[derive(Clone, Debug)]
struct Mismatch {
    command: String,
    ours: Vec<u8>,
    theirs: Vec<u8>,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |bytes: &[u8]| match bytes.get(..REPLY_BYTES_SHOWN) {
            Some(start) => format!("{}...({} bytes)", start.escape_ascii(), bytes.len()),
            None => bytes.escape_ascii().to_string(),
        };
        writeln!(f, "  {}", self.command)?;
        writeln!(f, "    ringkv: {}", shown(&self.ours))?;
        write!(f, "    redis:  {}", shown(&self.theirs))
    }
}

/// Runs a random command stream on both servers and compares the replies.
///
/// # Errors
/// Fails if a server is unreachable or a reply differs. In the latter case, the error includes the
/// shortest reproducing stream that was found.
pub async fn run(plan: &Plan) -> anyhow::Result<Summary> {
    let started = Instant::now();
    let mut pair = Pair::connect(plan).await?;
    let mut next_step: Box<dyn FnMut() -> Step> = match &plan.workload {
        Workload::General | Workload::WithinSlots => {
            let spans_slots = matches!(plan.workload, Workload::General);
            let mut steps = generate::Steps::new(plan.seed, spans_slots);
            Box::new(move || steps.step())
        }
        Workload::Collections(only) => {
            let steps = collections::Steps::new(plan.seed, only.as_deref());
            let mut steps = steps.with_context(|| format!("there is no type {only:?}"))?;
            Box::new(move || steps.step())
        }
        Workload::FieldTtls => {
            let mut steps = collections::Steps::of(plan.seed, vec![("h", field_ttls::FAMILY)]);
            let mut random = arguments::ArgGenerator::new(plan.seed);
            Box::new(move || field_ttls::expiring(&mut random).unwrap_or_else(|| steps.step()))
        }
        Workload::RedisAdditions => {
            let mut steps = collections::Steps::of(plan.seed, additions::REDIS.to_vec());
            Box::new(move || steps.step())
        }
        Workload::ValkeyAdditions => {
            let mut steps = collections::Steps::of(plan.seed, additions::VALKEY.to_vec());
            Box::new(move || steps.step())
        }
    };
    let mut sent = Vec::new();
    while pair.summary.commands < plan.commands {
        let step = next_step();
        sent.push(step.clone());
        if let Some(mismatch) = pair.compare(&step).await? {
            println!("    shrinking the commands that led to:\n{mismatch}");
            let replay = async |steps: &[Step]| replay(plan, steps).await;
            let (shrunk, mismatch) = shrink(sent, mismatch, MAX_SHRINK_TRIES, replay).await;
            let stream: String = shrunk.iter().map(ToString::to_string).collect();
            anyhow::bail!(
                "ringkv and Redis differ after {} commands of seed {}:\n{mismatch}\nthe shortest \
                 reproducing stream found, starting from empty servers:\n{stream}",
                pair.summary.commands,
                plan.seed
            );
        }
    }
    Ok(Summary { took: started.elapsed(), ..pair.summary })
}

/// Replays `steps` on empty servers and returns the first mismatch. A connection error is a
/// different failure, and yields `None`.
async fn replay(plan: &Plan, steps: &[Step]) -> Option<Mismatch> {
    let mut pair = Pair::connect(plan).await.ok()?;
    for step in steps {
        let mismatch = pair.compare(step).await.ok()?;
        if mismatch.is_some() {
            return mismatch;
        }
    }
    None
}

/// Connections to both servers, which hold the same data.
struct Pair<'a> {
    plan: &'a Plan,
    ours: Client,
    theirs: Client,
    summary: Summary,
}

impl<'a> Pair<'a> {
    /// Connects to both servers and flushes them.
    async fn connect(plan: &'a Plan) -> anyhow::Result<Self> {
        let ours = Client::connect(&plan.ours).await.context("ringkv")?;
        let theirs = Client::connect(&plan.theirs).await.context("redis-server")?;
        for address in [&plan.router, &plan.theirs] {
            Client::connect(address).await?.require("FLUSHALL", "OK").await?;
        }
        Ok(Self { plan, ours, theirs, summary: Summary::default() })
    }

    async fn compare(&mut self, step: &Step) -> anyhow::Result<Option<Mismatch>> {
        match step {
            Step::Pipeline(requests) => {
                self.pipeline(requests).await.with_context(|| step.to_string())
            }
            Step::Expiring { before, wait, after } => {
                let mismatch = self.pipeline(before).await?;
                if mismatch.is_some() {
                    return Ok(mismatch);
                }
                // Real time has to pass for the keys to expire.
                tokio::time::sleep(*wait).await;
                self.pipeline(after).await
            }
            Step::Scan(args) => {
                let ours = self.ours.scan(args);
                let (ours, theirs) = both(ours, self.theirs.scan(args)).await?;
                let verdict = if ours == theirs { Verdict::Equal } else { Verdict::Different };
                let [ours, theirs] =
                    [ours, theirs].map(|keys| keys.into_iter().flatten().collect());
                Ok(self.count(verdict, step.to_string(), ours, theirs))
            }
            Step::Raw(bytes) => {
                let ours = raw(&self.plan.ours, bytes);
                let (ours, theirs) = both(ours, raw(&self.plan.theirs, bytes)).await?;
                let verdict = compare_raw(bytes, &ours, &theirs);
                Ok(self.count(verdict, step.to_string(), ours, theirs))
            }
        }
    }

    async fn pipeline(&mut self, requests: &[Request]) -> anyhow::Result<Option<Mismatch>> {
        let frames: Vec<Vec<u8>> = requests.iter().flat_map(Request::frames).collect();
        let ours = self.ours.exchange(&frames);
        let (ours, theirs) = both(ours, self.theirs.exchange(&frames)).await?;
        let mut our_replies = ours.into_iter().map(|(_, bytes)| bytes);
        let mut their_replies = theirs.into_iter().map(|(_, bytes)| bytes);
        for request in requests {
            let ours = request.take_reply(&mut our_replies).context("too few replies")?;
            let theirs = request.take_reply(&mut their_replies).context("too few replies")?;
            let reply = Reply::parse(&theirs)?;
            self.summary.errors += usize::from(matches!(reply, Reply::Error(_)));
            let verdict = compare_replies(request, &ours, &theirs);
            if verdict == Verdict::Known(Difference::LongDouble) {
                self.resync_value(request, &reply).await?;
            } else if verdict == Verdict::Known(Difference::Random) && request.name() == b"SPOP" {
                self.resync_set(request, &Reply::parse(&ours)?, &reply).await?;
            }
            let mismatch = self.count(verdict, request.to_string(), ours, theirs);
            if mismatch.is_some() {
                return Ok(mismatch);
            }
        }
        Ok(None)
    }

    fn count(
        &mut self,
        verdict: Verdict,
        command: String,
        ours: Vec<u8>,
        theirs: Vec<u8>,
    ) -> Option<Mismatch> {
        self.summary.commands += 1;
        if let Verdict::Known(difference) = verdict {
            *self.summary.known.entry(difference).or_default() += 1;
        }
        (verdict == Verdict::Different).then_some(Mismatch { command, ours, theirs })
    }

    /// Overwrites ringkv's value with that of Redis, so that rounding differences do not persist.
    async fn resync_value(&mut self, request: &Request, theirs: &Reply) -> anyhow::Result<()> {
        let (Some(key), Some(value)) = (request.args.get(1), theirs.bytes()) else {
            return Ok(());
        };
        let reply = self.ours.call(&[b"SET", key, value, b"KEEPTTL"]).await?.text();
        ensure!(reply == "OK", "SET with KEEPTTL: {reply}");
        Ok(())
    }

    /// Puts back the members that ringkv has popped, and removes those that Redis has.
    async fn resync_set(
        &mut self,
        request: &Request,
        ours: &Reply,
        theirs: &Reply,
    ) -> anyhow::Result<()> {
        let key = request.args.get(1).context("SPOP without a key")?;
        if self.theirs.call(&[b"EXISTS", key]).await? == Reply::Integer(0) {
            ensure!(same_groups(ours, theirs, 1), "{request} popped other members");
            return Ok(());
        }
        for (name, popped) in [(b"SADD", ours), (b"SREM", theirs)] {
            let members = popped.bytes().into_iter();
            let members = members.chain(popped.items().iter().filter_map(Reply::bytes));
            let args: Vec<&[u8]> = [&name[..], key].into_iter().chain(members).collect();
            let n_changed = self.ours.call(&args).await?;
            let expected = Reply::Integer(i64::try_from(args.len() - 2)?);
            ensure!(n_changed == expected, "{request} did not remove exactly what it returned");
        }
        Ok(())
    }
}

/// Runs an operation on ringkv and on Redis concurrently.
async fn both<T>(
    ours: impl Future<Output = anyhow::Result<T>>,
    theirs: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(T, T)> {
    let (ours, theirs) = tokio::join!(ours, theirs);
    Ok((ours.context("ringkv")?, theirs.context("redis-server")?))
}

/// Sends bytes on a new connection, half-closes it, and reads until EOF.
async fn raw(address: &str, bytes: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut reply = Vec::new();
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        // The server may close the connection before everything is sent.
        if stream.write_all(bytes).await.is_ok() {
            let _ = stream.shutdown().await;
        }
        stream.read_to_end(&mut reply).await
    };
    timeout(REPLY_TIMEOUT, exchange).await.context("the server did not close the connection")??;
    Ok(reply)
}
