//! Shell. Polls the routers for their problems, so that the operator knows what clients experience.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use axum::http::Method;
use bytes::Bytes;
use net::http::{HttpClient, url_of};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{Health, Kind, Problem};

/// The timeout of a poll. It exceeds the time for which a router waits for the shards.
const POLL_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_PAUSE: Duration = Duration::from_secs(5);
/// The pause during an outage, whose end should show promptly.
const OUTAGE_POLL_PAUSE: Duration = Duration::from_secs(1);
/// A shorter outage, such as an election, is not reported.
const MIN_OUTAGE: Duration = Duration::from_secs(10);
/// The warnings that the operator does not derive for itself, the most urgent first.
const WARNINGS: [Kind; 6] = [
    Kind::DiskAlmostFull,
    Kind::MemoryAlmostFull,
    Kind::DataIncomplete,
    Kind::SlowDisk,
    Kind::LeaderMoved,
    Kind::LimitIgnored,
];

/// What the routers report. One that does not respond, or is of an older release, adds nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Why a router has been refusing clients for ten seconds or more.
    pub outage: Option<Outage>,
    /// A message about something that needs attention, but does not make commands fail.
    pub warning: Option<String>,
}

/// A problem that makes commands fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The kind of problem.
    pub kind: Kind,
    /// The router, the problem and the remedy.
    pub message: String,
}

/// Polls a set of routers in a background task, which stops when this value is dropped.
#[derive(Debug)]
pub struct HealthWatch {
    routers: watch::Sender<BTreeMap<String, SocketAddr>>,
    findings: watch::Receiver<Findings>,
    _task: AbortOnDropHandle<()>,
}

impl HealthWatch {
    /// Starts a watch that polls no routers yet. Must be called inside a tokio runtime.
    #[must_use]
    pub fn start() -> Self {
        let routers = watch::Sender::default();
        let (sender, findings) = watch::channel(Findings::default());
        let task = shell::task::spawn(run(routers.subscribe(), sender));
        Self { routers, findings, _task: AbortOnDropHandle::new(task) }
    }

    /// Sets the HTTP addresses to poll, by the router's name.
    pub fn set_routers(&self, routers: BTreeMap<String, SocketAddr>) {
        self.routers.send_replace(routers);
    }

    /// Returns the latest findings.
    #[must_use]
    pub fn findings(&self) -> Findings {
        self.findings.borrow().clone()
    }

    /// Subscribes to changes in the findings.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Findings> {
        self.findings.clone()
    }
}

async fn run(
    routers: watch::Receiver<BTreeMap<String, SocketAddr>>,
    findings: watch::Sender<Findings>,
) {
    let client = HttpClient::new(POLL_TIMEOUT);
    let mut onsets = Onsets::default();
    loop {
        sleep(if onsets.0.is_empty() { POLL_PAUSE } else { OUTAGE_POLL_PAUSE }).await;
        let addresses = routers.borrow().clone();
        let polls: JoinSet<_> =
            addresses.into_iter().map(|(name, at)| poll(client.clone(), name, at)).collect();
        let reports = polls.join_all().await.into_iter().flatten().collect();
        let latest = onsets.findings(&reports, Instant::now());
        findings.send_if_modified(|known| std::mem::replace(known, latest) != *known);
    }
}

async fn poll(client: HttpClient, name: String, address: SocketAddr) -> Option<(String, Health)> {
    let url = url_of(address) + "/health";
    let response = client.send(Method::GET, &url, Bytes::new(), POLL_TIMEOUT).await.ok()?;
    Some((name, serde_json::from_slice(response.body()).ok()?))
}

/// When each router began to report its current outage.
#[derive(Default)]
struct Onsets(BTreeMap<String, Instant>);

impl Onsets {
    fn findings(&mut self, reports: &BTreeMap<String, Health>, now: Instant) -> Findings {
        let before = std::mem::take(&mut self.0);
        let mut findings = Findings::default();
        for (router, Health { problems, .. }) in reports {
            let warning =
                WARNINGS.iter().find_map(|kind| problems.iter().find(|it| it.kind == *kind));
            findings.warning = findings.warning.or_else(|| Some(message(router, warning?)));
            // The operator runs a restore, and knows before the routers that it has ended.
            let mut outages = problems.iter().filter(|problem| problem.kind.is_outage());
            let Some(outage) = outages.find(|it| it.kind != Kind::Restoring) else { continue };
            let onset = before.get(router).copied().unwrap_or(now);
            self.0.insert(router.clone(), onset);
            if now >= onset + MIN_OUTAGE && findings.outage.is_none() {
                let message = message(router, outage);
                findings.outage = Some(Outage { kind: outage.kind, message });
            }
        }
        findings
    }
}

fn message(router: &str, problem: &Problem) -> String {
    let remedy = match problem.remedy.as_str() {
        "" => "See its log, and `kubectl ringkv status`.",
        remedy => remedy,
    };
    format!("router {router} reports: {} {remedy}", problem.summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_at_any_router_is_reported_once_it_lasts() {
        let start = Instant::now();
        let mut onsets = Onsets::default();
        let mut findings = |n_periods: u32, kind| {
            let faulty = Health::of(&[Problem::new(kind, "It is full.", "Add space.")]);
            let reports = [("a".to_owned(), Health::of(&[])), ("b".to_owned(), faulty)];
            onsets.findings(&reports.into(), start + MIN_OUTAGE * n_periods)
        };
        let message = "router b reports: It is full. Add space.".to_owned();
        assert_eq!(findings(0, Kind::DiskFull), Findings::default());
        let outage = Outage { kind: Kind::DiskFull, message: message.clone() };
        assert_eq!(findings(1, Kind::DiskFull).outage, Some(outage));
        let warned = Findings { outage: None, warning: Some(message) };
        assert_eq!(findings(2, Kind::DiskAlmostFull), warned);
        assert_eq!(findings(3, Kind::DiskFull), Findings::default());
        // Routers repeat the operator's conditions, which must not keep themselves true.
        assert_eq!(findings(4, Kind::Condition), Findings::default());
    }

    #[test]
    fn a_limit_for_an_unknown_user_is_reported_but_hides_no_other_warning() {
        let problems = [
            Problem::new(Kind::LimitIgnored, "No such user.", "Correct shpo."),
            Problem::new(Kind::SlowDisk, "It is slow.", ""),
        ];
        for (n_problems, expected) in [(1, "No such user."), (2, "It is slow.")] {
            let reports = [("a".to_owned(), Health::of(&problems[..n_problems]))].into();
            let warning = Onsets::default().findings(&reports, Instant::now()).warning.unwrap();
            assert!(warning.contains(expected) && !warning.contains("shpo"), "{warning}");
        }
    }
}
