//! Shell. Takes snapshots of the cluster through the routers' HTTP API, or restore points with the
//! [`archiver`], and checks them, while a second client writes numbered keys one after another.

mod archiver;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use axum::http::{Method, Response, StatusCode};
use bytes::Bytes;
use judge::serializable::Snapshot;
use net::http::HttpClient;
use rdb::{Entry, Item, Limits, Part, Reader};
use resp::Value;
use ring::Point;
use shard_api::{
    ClusterSnapshot, DEFAULT_PAUSE_MS, NEXT_HEADER, OFFSET_HEADER, PageQuery, SnapshotRequest,
};
use shell::simulation::next_u64;
use tokio::sync::watch;
use tokio::time::sleep;

use super::connection::Connection;
use super::transactions::logs;
use super::{HTTP_PORT, RESP_PORT, below};
use crate::coverage::Situation;
use crate::plan::Host;
use crate::shared::{Phase, Request, Shared};
use crate::snapshot::{self, step_key};
use crate::violation::{ClientFailure, Invariant, require};

/// The time between snapshots. A shard refuses to hold commands more often.
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(30);
/// Maximum time between taking a snapshot and reading it, in which ranges may move.
const MAX_READ_DELAY_MS: u64 = 300;
/// Maximum latency of a slow link. It lets several writes overtake a request of the barrier, and
/// makes some holds lapse.
const MAX_SLOW_LATENCY_MS: u64 = 400;

/// Runs the archiver, or takes snapshots until the final reads begin. Fails on a violation.
pub(crate) async fn run(shared: Rc<Shared>) -> turmoil::Result {
    let backup = Backup {
        shared,
        http: HttpClient::new(TIMEOUT),
        writer_router: watch::Sender::new(None),
        n_acknowledged: Cell::new(0),
        last_step: Cell::new(u64::MAX),
    };
    let checks = async {
        if backup.shared.plan.has_archiver {
            Box::pin(archiver::run(&backup)).await
        } else {
            backup.take_snapshots().await
        }
    };
    tokio::select! {
        never = backup.count_up() => match never {},
        result = checks => result.map_err(ClientFailure)?,
    }
    backup.shared.has_backup_ended.set(true);
    std::future::pending().await
}

struct Backup {
    shared: Rc<Shared>,
    http: HttpClient,
    /// The router that the writer uses. To keep runs short, it writes only around barriers.
    writer_router: watch::Sender<Option<usize>>,
    /// The steps up to this one are acknowledged. At most one more has been sent.
    n_acknowledged: Cell<u64>,
    /// The writer stops by itself after this step.
    last_step: Cell<u64>,
}

/// How far the run has come.
#[derive(Clone, Copy)]
struct Moment {
    /// The logical time of the history.
    time: u64,
    n_acknowledged: u64,
    is_healed: bool,
}

/// The time from the request for a barrier to its response.
#[derive(Clone, Copy)]
struct Window {
    start: Moment,
    end: Moment,
}

impl Backup {
    fn log(&self, text: &str) {
        self.shared.log(&format!("backup {text}"));
    }

    fn now(&self) -> Moment {
        Moment {
            time: self.shared.history.borrow_mut().tick(),
            n_acknowledged: self.n_acknowledged.get(),
            is_healed: self.shared.is_healed.get(),
        }
    }

    async fn count_up(&self) -> ! {
        let mut routers = self.writer_router.subscribe();
        loop {
            let router = routers.wait_for(Option::is_some).await.ok().and_then(|router| *router);
            if let Err(error) = self.write_steps(router.unwrap_or_default()).await {
                self.log(&format!("writer reconnects: {error:#}"));
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Writes each step after the previous one is acknowledged. Every step has its own key, so an
    /// attempt with an unknown outcome does no harm if it takes effect late.
    async fn write_steps(&self, router: usize) -> anyhow::Result<()> {
        let address = format!("{}:{RESP_PORT}", Host::Router(router).name());
        let mut connection = Connection::open(&self.shared, &address).await?;
        while *self.writer_router.borrow() == Some(router) {
            let step = self.n_acknowledged.get() + 1;
            let reply = connection.call(&["SET", &step_key(step), "x"]).await?;
            ensure!(matches!(reply, Value::Simple(_)), "{reply:?}");
            self.log(&format!("step {step} is acknowledged"));
            self.n_acknowledged.set(step);
            if step >= self.last_step.get() {
                self.writer_router.send_replace(None);
            }
        }
        Ok(())
    }

    async fn take_snapshots(&self) -> anyhow::Result<()> {
        while self.shared.phase.get() == Phase::Workload {
            sleep(INTERVAL).await;
            let router = below(self.shared.plan.routers);
            self.writer_router.send_replace(Some((router + 1) % self.shared.plan.routers));
            sleep(Duration::from_millis(next_u64() % (10 * self.shared.plan.latency_max_ms))).await;
            let start = self.now();
            let taken = self.run_barrier(router).await?;
            let window = Window { start, end: self.now() };
            self.writer_router.send_replace(None);
            let Some(taken) = taken else { continue };
            sleep(Duration::from_millis(next_u64() % MAX_READ_DELAY_MS)).await;
            if let Some(entries) = self.read(&taken).await? {
                self.check(&taken, &entries, window)?;
                self.log(&format!("checked a snapshot of {} keys", entries.len()));
                self.shared.n_snapshots.set(self.shared.n_snapshots.get() + 1);
            }
            self.send(Method::DELETE, router, &format!("/{}", taken.id), Bytes::new()).await?;
        }
        Ok(())
    }

    /// Checks the numbered keys of a snapshot or a point, and adds its logs to the history.
    fn check(
        &self,
        taken: &ClusterSnapshot,
        entries: &[Entry],
        window: Window,
    ) -> anyhow::Result<()> {
        let Window { start, end } = window;
        let mut history = self.shared.history.borrow_mut();
        let steps = start.n_acknowledged..=end.n_acknowledged + 1;
        snapshot::check(&taken.shards, entries, steps, |key| history.is_lost(key))
            .context(Invariant::OneInstant)?;
        let action = logs::in_snapshot(entries);
        if !action.is_empty() {
            if !self.shared.plan.has_archiver {
                self.shared.coverage.count(Situation::SnapshotAmongTransactions);
            } else if !end.is_healed {
                self.shared.coverage.count(Situation::PointAmongTransactions);
            }
        }
        history.snapshots.push(Snapshot { action, called: start.time, replied: end.time });
        Ok(())
    }

    /// Requests a snapshot, sometimes while the router's link to one shard is slow.
    async fn run_barrier(&self, router: usize) -> anyhow::Result<Option<ClusterSnapshot>> {
        let shard = Host::Shard(below(self.shared.desired.borrow().len()));
        let set_max_latency = |ms| {
            let request = Request::SetMaxLatency(Host::Router(router), shard, ms);
            self.shared.requests.borrow_mut().push(request);
        };
        if below(2) == 0 && !self.shared.plan.is_calm {
            set_max_latency(MAX_SLOW_LATENCY_MS);
        }
        let max_pause_ms = if below(4) == 0 { 1 + next_u64() % 50 } else { DEFAULT_PAUSE_MS };
        let body = serde_json::to_vec(&SnapshotRequest { max_pause_ms })?;
        let response = self.send(Method::POST, router, "", body.into()).await?;
        set_max_latency(self.shared.plan.latency_max_ms);
        Ok(response.map(|response| serde_json::from_slice(response.body())).transpose()?)
    }

    /// Reads all pages through random routers. Returns `None` if a fault prevents that.
    async fn read(&self, taken: &ClusterSnapshot) -> anyhow::Result<Option<Vec<Entry>>> {
        let mut entries = Vec::new();
        for shard in &taken.shards {
            let (mut from, mut offset) = (Some(Point::MIN), 0);
            while from.is_some() {
                let query = PageQuery { from, to: None, offset: Some(offset) };
                let path = format!("/{}/{}?{query}", taken.id, shard.name);
                let router = below(self.shared.plan.routers);
                let page = self.send(Method::GET, router, &path, Bytes::new()).await?;
                let Some(page) = page else { return Ok(None) };
                let next = page.headers().get(NEXT_HEADER);
                from = next.map(|next| anyhow::Ok(next.to_str()?.parse()?)).transpose()?;
                let skipped = page.headers().get(OFFSET_HEADER);
                offset = skipped.map_or(Ok(0), |it| anyhow::Ok(it.to_str()?.parse()?))?;
                add_page(&mut entries, page.into_body())?;
            }
        }
        Ok(Some(entries))
    }

    /// Sends a request to a path below `/snapshots`. Returns `None` for a failure that a fault or
    /// the migration to hash tags can explain, and an error for any other.
    async fn send(
        &self,
        method: Method,
        router: usize,
        path: &str,
        body: Bytes,
    ) -> anyhow::Result<Option<Response<Bytes>>> {
        let url = format!("http://{}:{HTTP_PORT}/snapshots{path}", Host::Router(router).name());
        let failure = match self.http.send(method.clone(), &url, body, TIMEOUT).await {
            Ok(response) if response.status().is_success() => return Ok(Some(response)),
            Ok(response) => {
                let (status, problem) = (response.status(), response.body());
                let is_expected =
                    matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::GONE);
                require!(is_expected, NoUnexplainedError, "{method} {url}: {status}: {problem:?}");
                String::from_utf8_lossy(problem).into_owned()
            }
            Err(error) => error.to_string(),
        };
        self.log(&format!("{method} {url}: {failure}"));
        Ok(None)
    }
}

fn add_page(entries: &mut Vec<Entry>, fragment: Bytes) -> anyhow::Result<()> {
    for item in Reader::from_fragment(fragment, Limits::default()) {
        match item? {
            Item::Entry(entry) => entries.push(entry),
            Item::Part(part) => add_part(entries, part),
            Item::Script(_) | Item::Library(_) => {}
            Item::Skipped(skipped) => bail!("a page cannot be read: {skipped}"),
        }
    }
    Ok(())
}

/// Joins the parts of a list. Of other collections, only the first part is checked.
fn add_part(entries: &mut Vec<Entry>, part: Part) {
    if part.offset == 0 {
        entries.push(part.entry);
    } else if let Some(Entry { value: rdb::Value::List(elements), .. }) = entries.last_mut()
        && let rdb::Value::List(more) = part.entry.value
    {
        elements.extend(more);
    }
}
