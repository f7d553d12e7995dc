//! Pure. The list of a cluster's problems. Each router maintains it, and the console, the command
//! line, the operator's conditions and the alerts all show it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

mod watch;

pub use self::watch::{Findings, HealthWatch, Outage};

/// Something that needs a person's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// What sort of problem it is.
    pub kind: Kind,
    /// The severity of its kind, which an older reader may not know.
    pub severity: Severity,
    /// What is wrong. It identifies a problem that has a grace period, so it must then be stable.
    pub summary: String,
    /// The consequences, and what to do. It may be empty in a [`Health`].
    pub remedy: String,
    /// A command that investigates or resolves it.
    pub command: Option<String>,
    /// An anchor in docs/troubleshooting.md.
    pub topic: Option<String>,
    /// How long the problem must last before it is reported.
    #[serde(skip)]
    pub grace: Duration,
}

/// How serious a problem is. The most serious sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Commands are failing, or data is at risk.
    Critical,
    /// The cluster serves clients, but needs attention.
    Warning,
}

impl Severity {
    /// The name in JSON and in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

/// The kinds of problem. Their names appear in JSON and in metrics, so they never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// The router is not ready, usually because the cluster is starting.
    NotReady,
    /// A shard is not running, or has no leader.
    ShardDown,
    /// This router cannot send commands to a shard.
    ShardUnreachable,
    /// A shard has lost its volume or its quorum.
    DataLost,
    /// A shard refuses writes for lack of space.
    DiskFull,
    /// Commands are refused until a restore has succeeded.
    Restoring,
    /// Commands keep failing, and no other problem explains it.
    CommandsFailing,
    /// Long scripts or commands keep a shard from serving others.
    ShardBlocked,
    /// Scripts that have reached the time limit, or were killed, have a shorter one for now.
    ScriptsLimited,
    /// A database refuses writes, because it has reached its limit.
    DatabaseFull,
    /// A shard cannot read some of its files.
    DataUnreadable,
    /// A replica's data differs from its leader's.
    ReplicaDiverged,
    /// A certificate has expired.
    CertificateExpired,
    /// The KvCluster has been deleted.
    ClusterDeleted,
    /// Commands have failed in the last few seconds.
    RecentErrors,
    /// A replica is unreachable, lagging or faulty, but its shard is serving.
    ReplicaUnhealthy,
    /// A replica's fsyncs are slow.
    SlowDisk,
    /// Leadership has recently left a slow disk, or a leader that routers could not reach.
    LeaderMoved,
    /// A volume is running out of space.
    DiskAlmostFull,
    /// A process is close to its memory limit.
    MemoryAlmostFull,
    /// An import or a restore is running, or was interrupted.
    DataIncomplete,
    /// Scaling or colocation cannot proceed.
    ChangeBlocked,
    /// The coordinator or the operator does not respond.
    CoordinatorDown,
    /// A condition of the KvCluster reports a fault that only the operator can see.
    Condition,
    /// A certificate expires soon.
    CertificateExpiring,
    /// The router cannot load its new certificates or users.
    ReloadFailed,
    /// One key dominates a busy shard.
    HotKey,
    /// A value is large enough to delay other commands.
    LargeKey,
    /// Transactions across shards often wait for the same keys.
    ContendedKeys,
    /// A shard has had much more than its share for a while, and a balance would relieve it.
    Imbalance,
    /// The keys that cannot be evicted exceed a shard's eviction limit.
    EvictionExhausted,
    /// The indexes of a shard's tables do not fit into its cache.
    CacheTooSmall,
    /// A limit names an unknown user, or needs a later cluster version.
    LimitIgnored,
    /// Scripts have recently been aborted, for example at a limit.
    ScriptsAborted,
    /// A kind from a later release.
    #[serde(other)]
    Unknown,
}

impl Kind {
    /// The kinds that this release reports.
    pub const ALL: [Self; 34] = [
        Self::NotReady,
        Self::ShardDown,
        Self::ShardUnreachable,
        Self::DataLost,
        Self::DiskFull,
        Self::Restoring,
        Self::CommandsFailing,
        Self::ShardBlocked,
        Self::ScriptsLimited,
        Self::DatabaseFull,
        Self::DataUnreadable,
        Self::ReplicaDiverged,
        Self::CertificateExpired,
        Self::ClusterDeleted,
        Self::RecentErrors,
        Self::ReplicaUnhealthy,
        Self::SlowDisk,
        Self::LeaderMoved,
        Self::DiskAlmostFull,
        Self::MemoryAlmostFull,
        Self::DataIncomplete,
        Self::ChangeBlocked,
        Self::CoordinatorDown,
        Self::Condition,
        Self::CertificateExpiring,
        Self::ReloadFailed,
        Self::HotKey,
        Self::LargeKey,
        Self::ContendedKeys,
        Self::Imbalance,
        Self::EvictionExhausted,
        Self::CacheTooSmall,
        Self::LimitIgnored,
        Self::ScriptsAborted,
    ];

    /// Whether clients are being refused for as long as the problem lasts.
    pub const fn is_outage(self) -> bool {
        matches!(
            self,
            Self::NotReady
                | Self::ShardDown
                | Self::ShardUnreachable
                | Self::DataLost
                | Self::DiskFull
                | Self::Restoring
                | Self::CommandsFailing
        )
    }

    /// Whether the remedy names a user or their script, which only an admin may see.
    pub const fn names_user(self) -> bool {
        matches!(
            self,
            Self::ShardBlocked | Self::ScriptsLimited | Self::ScriptsAborted | Self::LimitIgnored
        )
    }

    /// How serious a problem of this kind is.
    pub const fn severity(self) -> Severity {
        match self {
            Self::DataUnreadable
            | Self::ReplicaDiverged
            | Self::CertificateExpired
            | Self::ClusterDeleted => Severity::Critical,
            _ if self.is_outage() => Severity::Critical,
            _ => Severity::Warning,
        }
    }
}

impl Problem {
    /// The [topic](Self::topic) of a users file that is invalid or unreadable.
    pub const USERS_FILE_TOPIC: &str = "the-users-file-is-invalid";

    /// Creates a problem that is reported at once. Both texts consist of full sentences.
    pub fn new(kind: Kind, summary: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            kind,
            severity: kind.severity(),
            summary: summary.into(),
            remedy: remedy.into(),
            command: None,
            topic: None,
            grace: Duration::ZERO,
        }
    }

    /// Sets [`Self::command`].
    #[must_use]
    pub fn with_command(self, command: impl Into<Option<String>>) -> Self {
        Self { command: command.into(), ..self }
    }

    /// Sets [`Self::topic`].
    #[must_use]
    pub fn with_topic(self, topic: &str) -> Self {
        Self { topic: Some(topic.to_owned()), ..self }
    }

    /// Whether a router has not applied its users file, so that an edit may not have taken away
    /// the access that it was meant to.
    pub fn is_about_users_file(&self) -> bool {
        self.topic.as_deref() == Some(Self::USERS_FILE_TOPIC)
    }

    /// Sets [`Self::grace`].
    #[must_use]
    pub fn with_grace(self, grace: Duration) -> Self {
        Self { grace, ..self }
    }

    /// Leaves out what needs a login: key names, commands, and remedies that may quote an error.
    fn redacted(&self) -> Self {
        let summary = match self.kind {
            Kind::HotKey => "One key receives a large share of its shard's commands.",
            Kind::LargeKey => "A value is very large.",
            _ => &self.summary,
        };
        let remedy = match self.kind {
            Kind::ShardUnreachable
            | Kind::DiskFull
            | Kind::DatabaseFull
            | Kind::CommandsFailing
            | Kind::SlowDisk
            | Kind::LeaderMoved
            | Kind::DiskAlmostFull
            | Kind::MemoryAlmostFull
            | Kind::Imbalance
            | Kind::EvictionExhausted
            | Kind::DataIncomplete => self.remedy.as_str(),
            _ => "",
        };
        Self { topic: self.topic.clone(), ..Self::new(self.kind, summary, remedy) }
    }
}

/// The response to `GET /health`, which needs no login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// Whether no problem is critical.
    pub healthy: bool,
    /// The problems, most severe first.
    pub problems: Vec<Problem>,
}

impl Health {
    /// Summarizes these problems for a client that has not logged in.
    pub fn of(problems: &[Problem]) -> Self {
        Self {
            healthy: problems.iter().all(|problem| problem.severity != Severity::Critical),
            problems: problems.iter().map(Problem::redacted).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_public_list_has_no_key_names_errors_or_commands() {
        let problems = [
            Problem::new(Kind::HotKey, "secret", "secret"),
            Problem::new(Kind::LargeKey, "secret", "secret"),
            Problem::new(Kind::ContendedKeys, "Waiting.", "secret"),
            Problem::new(Kind::Condition, "Failed.", "secret").with_command("secret".to_owned()),
        ];
        let health = Health::of(&problems);
        assert!(health.healthy && health.problems.len() == 4);
        assert!(!serde_json::to_string(&health).unwrap().contains("secret"));
    }

    #[test]
    fn a_kind_from_a_later_release_keeps_its_severity() {
        let json = r#"{"kind":"New","severity":"critical","summary":"A.","remedy":"B."}"#;
        let problem: Problem = serde_json::from_str(json).unwrap();
        assert_eq!((problem.kind, problem.severity), (Kind::Unknown, Severity::Critical));
    }
}
