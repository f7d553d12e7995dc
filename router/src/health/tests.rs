use handoff::{Incarnation, Shard};
use rebalance::{
    ClusterState, ListedKey, LostVolume, ReplicationStatus, ShardRole, ShardStatus,
    SurvivingReplica,
};
use ring::RingDocument;
use shard_api::{
    HotKey, KeyName, LargeKey, LeaderChange, LeaderChangeCause, RingMembership, ShardAddresses,
    SyncState,
};

use super::keys::{
    MIN_BUSY_COMMANDS_PER_SECOND, MIN_CONFLICTS_PER_SECOND, MIN_HARMFUL_KEY_BYTES, MIN_HOT_SHARE,
};
use super::*;
use crate::console::statistics::ContendedKey;

mod service;

const NAMES: [&str; 3] = ["kv-0", "kv-1", "kv-2"];
const DAY_MS: u64 = 86_400_000;
const NONE: [&str; 0] = [];

/// Checks that the problem is written in sentences, and that its topic exists.
pub(crate) fn check_wording(problem: &Problem) {
    assert!(problem.summary.ends_with('.') && problem.remedy.ends_with('.'), "{problem:?}");
    let Some(topic) = problem.topic.as_deref() else { return };
    let headings = include_str!("../../../docs/troubleshooting.md").lines();
    let mut anchors = headings.filter_map(|line| line.strip_prefix('#')).map(|heading| {
        let words = heading.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "");
        words.trim().to_lowercase().replace(' ', "-")
    });
    assert!(anchors.any(|anchor| anchor == topic), "docs/troubleshooting.md has no #{topic}");
}

/// A cluster of three shards that has been running for an hour.
struct Case {
    status: Option<Status>,
    table: Table,
    certificates: Vec<Certificate>,
    have_reloads_failed: bool,
    is_on_kubernetes: bool,
    uptime: Duration,
    service: Service,
    now_ms: u64,
}

impl Case {
    fn new(is_replicated: bool) -> Self {
        let incarnation = Incarnation(1).to_string();
        let members = NAMES.map(|name| (name, &*incarnation));
        let document = RingDocument::bootstrap(&incarnation, ring::Placement::Classic, 4, members);
        let at = ShardAddresses { resp: String::new(), http: String::new(), peer: String::new() };
        let shards = NAMES.map(|name| (name.to_owned(), at.clone())).into();
        let membership = RingMembership::new(1, document.unwrap(), shards);
        let shard = |name: &str| ShardStatus {
            name: name.into(),
            ready: true,
            role: ShardRole::Member,
            replication: is_replicated.then(|| ReplicationStatus {
                desired: 3,
                in_sync: 3,
                leader: Some(name.into()),
                hosts: NAMES.map(|host| (host.to_owned(), SyncState::InSync)).into(),
                ..ReplicationStatus::default()
            }),
            ..ShardStatus::default()
        };
        let (state, shards) = (ClusterState::Converged, NAMES.map(shard).into());
        Self {
            status: Some(Status { epoch: 2, state, shards, ..Status::default() }),
            table: Table::build(&membership, &BTreeMap::new()),
            certificates: Vec::new(),
            have_reloads_failed: false,
            is_on_kubernetes: false,
            uptime: Duration::from_secs(3_600),
            service: Service::default(),
            now_ms: 10_000 * DAY_MS,
        }
    }

    fn status(&mut self) -> &mut Status {
        self.status.as_mut().unwrap()
    }

    fn group(&mut self, shard: usize) -> &mut ReplicationStatus {
        self.status().shards[shard].replication.as_mut().unwrap()
    }

    /// Puts all replicas on `host` into this state.
    fn set_host(&mut self, host: &str, state: SyncState) {
        for shard in 0..NAMES.len() {
            let group = self.group(shard);
            group.hosts.insert(host.into(), state);
            group.in_sync = group.hosts.values().filter(|it| **it == SyncState::InSync).count();
        }
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            status: self.status.as_ref(),
            table: &self.table,
            kubernetes: self.is_on_kubernetes.then(|| Kubernetes {
                name: "kv".into(),
                namespace: "apps".into(),
                loss_commands: [("kv-1".into(), "kubectl annotate".into())].into(),
                ..Kubernetes::default()
            }),
            credentials: Credentials {
                certificates: self.certificates.clone(),
                has_tls_reload_failed: self.have_reloads_failed,
                has_users_reload_failed: self.have_reloads_failed,
                ..Credentials::default()
            },
            url: "http://localhost:5001",
            uptime: self.uptime,
            service: self.service.clone(),
            now_ms: self.now_ms,
        }
    }

    fn problems(&self) -> Vec<Problem> {
        let problems = problems(&self.facts());
        problems.iter().for_each(check_wording);
        problems
    }

    /// The summaries of the problems that are reported at first sight.
    fn summaries(&self) -> Vec<String> {
        let problems = Onsets::default().lasting(self.uptime, self.problems());
        problems.into_iter().map(|problem| problem.summary).collect()
    }

    /// The first problem's command, locally and on Kubernetes.
    fn commands(&mut self) -> [String; 2] {
        let commands = [false, true].map(|is_on_kubernetes| {
            self.is_on_kubernetes = is_on_kubernetes;
            self.problems().remove(0).command.unwrap_or_default()
        });
        self.is_on_kubernetes = false;
        commands
    }
}

#[test]
fn a_healthy_cluster_a_startup_and_a_rescale_show_nothing() {
    assert_eq!([Case::new(false).problems(), Case::new(true).problems()], [[], []]);

    let mut starting = Case::new(false);
    (starting.uptime, starting.status().shards[1].ready) = (Duration::ZERO, false);
    for state in [ClusterState::Starting, ClusterState::Bootstrapping, ClusterState::Blocked] {
        starting.status().state = state;
        assert_eq!(starting.summaries(), NONE);
    }

    let mut scaling = Case::new(true);
    for (name, role) in [("kv-3", ShardRole::Joining), ("kv-4", ShardRole::Leaving)] {
        scaling.status().shards.push(ShardStatus { name: name.into(), role, ..Default::default() });
    }
    scaling.status().reasons.push("waiting for kv-3 to start so that it can join".into());
    scaling.status().state = ClusterState::Blocked;
    assert!(scaling.problems().iter().all(|problem| problem.grace > TRANSITION_GRACE));
    scaling.status().state = ClusterState::Moving;
    scaling.set_host("kv-3", SyncState::Unreachable);
    assert_eq!(scaling.problems(), [], "a fourth replica is starting");
    scaling.set_host("kv-2", SyncState::CatchingUp { percent: 5 });
    scaling.set_host("kv-3", SyncState::Lagging);
    assert_eq!(scaling.problems(), []);

    scaling.set_host("kv-3", SyncState::Unreachable);
    for group in scaling.status().shards.iter_mut().filter_map(|it| it.replication.as_mut()) {
        group.joining.push("kv-3".into());
    }
    let [problem] = &scaling.problems()[..] else { panic!("{:?}", scaling.problems()) };
    assert!(problem.summary.ends_with("not started.") && problem.grace > TRANSITION_GRACE);
}

#[test]
fn an_outage_during_a_change_is_reported_once_it_lasts() {
    let mut case = Case::new(false);
    (case.status().state, case.status().shards[0].ready) = (ClusterState::Moving, false);
    let mut onsets = Onsets::default();
    let mut at = |n_periods, problems| onsets.lasting(TRANSITION_GRACE * n_periods, problems).len();
    assert_eq!([at(0, case.problems()), at(1, case.problems())], [0, 1]);
    assert_eq!([at(2, Vec::new()), at(3, case.problems())], [0, 0]);
    case.status().shards[1].ready = false;
    assert_eq!(at(4, case.problems()), 1, "it is still the same outage");
}

#[test]
fn replicas_that_cannot_be_created_are_a_problem() {
    let mut case = Case::new(true);
    case.status().state = ClusterState::Moving;
    case.group(0).hosts.retain(|host, _| host == "kv-0");
    assert_eq!(case.problems(), []);
    case.status().reasons.push("no space".into());
    assert_eq!(case.problems()[0].summary, "Replication is blocked.");
}

#[test]
fn a_shard_that_is_down_or_lost_is_not_also_blocked_scaling() {
    let mut case = Case::new(false);
    (case.status().state, case.status().reasons) = (ClusterState::Blocked, vec!["no space".into()]);
    let blocked = case.problems().remove(0);
    assert_eq!((&*blocked.summary, &*blocked.remedy), ("Scaling is blocked.", "No space."));

    case.status().shards[1].ready = false;
    assert_eq!(case.summaries(), ["Shard kv-1 is down."]);
    assert_eq!(case.commands(), ["", "kubectl describe pod/kv-1 -n apps"]);

    let shard = Shard { name: "kv-1".into(), incarnation: Incarnation(1) };
    case.status().lost.push(LostVolume { shard, share: 0.25, ranges: ring::RangeSet::default() });
    assert_eq!(case.summaries(), ["The volume of kv-1 is lost, and with it 25% of the keys."]);
    let accept = "ringkv accept-loss kv-1 --url http://localhost:5001";
    assert_eq!(case.commands(), [accept, "kubectl annotate"]);
}

#[test]
fn a_failed_host_is_one_problem_however_many_shards_it_affects() {
    let mut case = Case::new(true);
    case.set_host("kv-1", SyncState::Unreachable);
    assert_eq!(
        case.summaries(),
        ["The replicas of shards kv-0, kv-1 and kv-2 on host kv-1 are unreachable."]
    );
    assert_eq!(case.commands(), ["", "kubectl describe pod/kv-1 -n apps"]);

    (case.group(1).leader, case.status().shards[1].ready) = (None, false);
    assert_eq!(case.summaries(), ["Shard kv-1 has no leader."]);
    assert!(case.problems()[0].remedy.contains("the replicas on kv-1"));

    let survivor = SurvivingReplica {
        host: "kv-2".into(),
        has_data: true,
        leaderless_since_ms: None,
        is_starting: false,
    };
    case.group(1).survivor = Some(SurvivingReplica { is_starting: true, ..survivor.clone() });
    assert_eq!(case.problems().len(), 1);
    case.is_on_kubernetes = true;
    assert_eq!(case.summaries(), ["Shard kv-1 has no leader."]);
    let advice = case.problems().into_iter().find(|problem| problem.kind == Kind::DataLost);
    assert_eq!(advice.unwrap().grace, SurvivingReplica::GRACE);
    case.group(1).survivor = Some(survivor.clone());
    let summary = "Shard kv-1 has lost its quorum: only the replica on kv-2 is left.";
    assert_eq!(case.summaries(), [summary]);
    assert_eq!(case.commands()[1], "kubectl annotate");
    case.group(1).survivor = Some(SurvivingReplica { has_data: false, ..survivor });
    assert_eq!(case.summaries(), ["All replicas of kv-1 are empty."]);
}

#[test]
fn faulty_replicas_and_read_errors_are_listed_by_severity() {
    let mut case = Case::new(true);
    case.set_host("kv-2", SyncState::Lagging);
    case.group(0).hosts.insert("kv-2".into(), SyncState::Diverged);
    case.group(1).errors.insert("kv-1".into(), "the disk is full".into());
    for shard in [1, 2] {
        case.status().shards[shard].error = Some("cannot read 7.sst".into());
    }
    let summaries: Vec<_> = case.problems().into_iter().map(|problem| problem.summary).collect();
    let expected = [
        "The replica of shard kv-0 on host kv-2 has diverged from the leader.",
        "Shard kv-2 cannot read some of its data.",
        "The replica of shard kv-1 on host kv-1 is unhealthy.",
        "The replicas of shards kv-1 and kv-2 on host kv-2 are lagging.",
    ];
    assert_eq!(summaries, expected);
    assert_eq!(case.summaries(), expected[..3], "brief lag is normal");
}

#[test]
fn the_routers_own_problems_need_no_coordinator() {
    let case = Case { status: None, have_reloads_failed: true, ..Case::new(false) };
    let expected = [
        "The coordinator is not responding.",
        "The router cannot load its TLS configuration, and is using the previous version.",
        "The users file is invalid or unreadable, so some users may still have their previous \
         passwords and rights.",
    ];
    assert_eq!(case.summaries(), expected);
}

#[test]
fn a_certificate_is_reported_in_the_last_fifth_of_its_life_and_at_most_90_days_ahead() {
    for (lifetime_days, days_left, expected) in [
        (365, 74, None),
        (365, 73, Some("expires in 73 days")),
        (3_650, 91, None),
        (3_650, 90, Some("expires in 90 days")),
        (1, 1, None),
        (5, 1, Some("expires in 24 hours")),
        (5, 0, Some("has expired")),
    ] {
        let expires_ms = (10_000 + days_left) * DAY_MS;
        let starts_ms = expires_ms - lifetime_days * DAY_MS;
        let certificate =
            |certificate| Certificate { scope: "clients", certificate, starts_ms, expires_ms };
        let case =
            Case { certificates: ["leaf", "ca"].map(certificate).into(), ..Case::new(false) };
        let expected =
            expected.map(|when| format!("The certificate for client connections {when}."));
        assert_eq!(case.summaries(), expected.as_slice());
    }
}

#[test]
fn a_key_is_a_problem_only_if_it_dominates_a_busy_shard_or_is_very_large() {
    let summaries = |commands_per_second, share, bytes| {
        let (mut case, name) = (Case::new(false), |database| KeyName::new(database, b"a\n"));
        let status = case.status();
        status.shards[0].commands_per_second = Some(commands_per_second);
        let key = HotKey { name: name(0), commands_per_second: 1, share };
        status.hot_keys.push(ListedKey { key, shard: "kv-0".into() });
        let key = LargeKey { name: name(2), bytes, collection: None };
        status.large_keys.push(ListedKey { key, shard: "kv-1".into() });
        case.summaries()
    };
    let (busy, large) = (MIN_BUSY_COMMANDS_PER_SECOND, MIN_HARMFUL_KEY_BYTES);
    assert_eq!(summaries(busy - 1, 1.0, large - 1), NONE);
    assert_eq!(summaries(busy, MIN_HOT_SHARE - 0.01, 0), NONE);
    let expected = [
        r#"The key "a\n" receives 25% of the commands on kv-0."#,
        r#"The key "a\n" in database 2 on kv-1 takes up 4.0 MiB."#,
    ];
    assert_eq!(summaries(busy, MIN_HOT_SHARE, large), expected);
}

#[test]
fn lasting_contention_is_a_problem_that_names_its_key_only_after_a_login() {
    let mut case = Case::new(false);
    let mut onsets = Onsets::default();
    let mut observe = |seconds, key: &str, conflicts_per_second| {
        let name = KeyName::new(0, key.as_bytes());
        case.service.most_contended = Some(ContendedKey { name, conflicts_per_second });
        onsets.lasting(Duration::from_secs(seconds), case.problems())
    };
    assert_eq!(observe(0, "wait", MIN_CONFLICTS_PER_SECOND), []);
    let problems = observe(10, "`secret", MIN_CONFLICTS_PER_SECOND);
    assert!(problems[0].remedy.contains(r#"The key "\x60secret" has about 100 conflicts"#));
    assert!(!format!("{:?}", shard_api::health::Health::of(&problems)).contains("secret"));
    assert_eq!(observe(12, "wait", MIN_CONFLICTS_PER_SECOND - 1.0), []);
}

#[test]
fn long_lists_are_shortened_and_names_keep_their_case() {
    let names = ["a", "b", "c", "d", "e"];
    assert_eq!(list(&names[..MAX_NAMES]), "a, b, c and d");
    assert_eq!(list(&names), "a, b, c and 2 others");
    assert_eq!(["kv-0 is full", "no space."].map(sentence), ["kv-0 is full.", "No space."]);
}

#[test]
fn slow_disks_and_recent_moves_for_gray_failures_are_listed() {
    use LeaderChangeCause::{Crashed, SlowDisk, Unreachable};
    let mut case = Case::new(true);
    for (shard, cause) in [SlowDisk, Unreachable, Crashed].into_iter().enumerate() {
        let change = LeaderChange { cause, from: Some("kv-2".into()), at_ms: case.now_ms };
        case.group(shard).leader_change = Some(change);
        case.group(shard).slow_disks = vec!["kv-2".into()];
    }
    let expected = [
        "Disk writes are slow on host kv-2.",
        "The leadership of shard kv-0 left host kv-2 because the previous leader's disk was slow.",
        "The leadership of shard kv-1 left host kv-2 because no router could reach the previous \
         leader.",
    ];
    assert_eq!(case.summaries(), expected);
    case.now_ms += gray_failures::MAX_MOVE_AGE_MS;
    assert_eq!(case.summaries(), expected[..1]);
}

#[test]
fn a_cache_that_is_too_small_names_the_memory_that_would_suffice() {
    let mut case = Case::new(false);
    case.is_on_kubernetes = true;
    let storage = shard_api::StorageUsage {
        needed_cache_bytes: Some(200 << 20),
        needed_memory_bytes: Some(1 << 30),
        ..Default::default()
    };
    let usage = shard_api::Usage { storage: Some(storage), ..Default::default() };
    case.status().shards[1].usage = Some(usage);
    let [problem] = &case.problems()[..] else { panic!("{:?}", case.problems()) };
    assert_eq!(problem.summary, "The indexes of shard kv-1 do not fit into the cache.");
    assert!(problem.remedy.contains("storage pods to 1024Mi"), "{}", problem.remedy);
    assert!(problem.remedy.contains("set to 256Mi"), "{}", problem.remedy);
}
