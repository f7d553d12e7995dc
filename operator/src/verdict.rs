//! Pure. The outcome of the [check before a rollout](crate::hold).

use ring::ClusterVersion;

/// A reason for which the owner of a cluster must decide before this release may run it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Case {
    /// This release does not serve the cluster's version, and migrating rules out a rollback.
    OldClusterVersion(ClusterVersion),
    /// An earlier release may be using a Secret that this one cannot read.
    UnreadableSecret(UnreadableSecret),
    /// These fields are unset, and their defaults differ between the releases.
    Unstated(Vec<Choice>),
}

/// Something that an unset field decides differently in this release than in earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// The routers need no login, and would get a password.
    Anonymous,
    /// The routers have a password by default, which an earlier operator would remove.
    Password,
    /// The Service is reachable from outside, without TLS.
    Tls,
    /// Only the operator's own network policy may be admitting the clients.
    Clients,
    /// The same, for those who scrape the storage pods.
    Monitoring,
    /// The shards are not replicated, and would be.
    Copies,
    /// Confined users share their channels, and no longer would.
    PrivateChannels,
    /// Pipelines would be ordered strictly.
    PipelineOrder,
}

/// The outcome of the check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The cluster gets the image that its spec asks for, or has it already.
    #[default]
    Proceed,
    /// It keeps its image until its owner has decided all of these cases.
    Held(Vec<Case>),
    /// It keeps its image until it is its turn, because other clusters are being upgraded.
    Queued,
    /// It keeps its image until its pods have run, and have reported the cluster version.
    AwaitingStart,
    /// It keeps its image while its pods, which support the baseline, migrate to that.
    Finalizing,
    /// Its pods have to stop, but the migration could not finish until every shard is back.
    AwaitingHealth,
    /// All pods are stopping, because they must not run beside those of the next image.
    Stopping,
    /// Pods of this release are migrating it, and serve no clients yet.
    Migrating,
    /// Pods of this release have found data of this version, which they may not migrate.
    NeedsConsent(ClusterVersion),
}

impl Verdict {
    /// Whether the present image replaces the one that the spec asks for.
    pub(crate) const fn keeps_image(&self) -> bool {
        !matches!(self, Self::Proceed | Self::Migrating | Self::NeedsConsent(_))
    }

    /// Whether a restore has to wait, because the cluster version must be raised first.
    pub(crate) const fn delays_restore(&self) -> bool {
        !matches!(self, Self::Proceed | Self::Held(_) | Self::Queued)
    }
}

/// What a key of a Secret holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Token,
    Password,
    Users,
    Pem,
    BackupKey,
}

/// One key of a Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SecretFile {
    pub(crate) secret: String,
    pub(crate) key: &'static str,
    pub(crate) format: Format,
}

/// A file that this release rejects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnreadableSecret {
    pub(crate) file: SecretFile,
    /// The cause, as a message for the user.
    pub(crate) why: String,
}
