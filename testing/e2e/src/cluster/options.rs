//! Pure. Start-up options of a test cluster.

use testkit::profile::Profile;

/// The default number of worker threads in a router, whatever the machine.
pub const ROUTER_THREADS: u16 = 4;

/// Options for `ringkv local`.
#[derive(Clone, Debug)]
pub struct Options {
    /// The initial number of shards.
    pub shards: u16,
    /// The durability mode: `always` or `everysec`.
    pub durability: &'static str,
    /// Whether the router and shards run as separate processes that can be killed individually.
    pub apart: bool,
    /// The number of worker threads in each router. Releases up to 0.3.0 ignore it.
    pub router_threads: u16,
    /// The `--thread-use` of routers that run as processes. The default keeps clients spread.
    pub thread_use: &'static str,
    /// The deployment to imitate. Set it with [`Self::in_profile`].
    pub profile: Option<Profile>,
    /// Additional command-line arguments.
    pub extra_args: Vec<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            shards: 3,
            durability: "everysec",
            apart: false,
            router_threads: ROUTER_THREADS,
            thread_use: "all",
            profile: None,
            extra_args: Vec::new(),
        }
    }
}

impl Options {
    /// The default options with the given number of shards.
    #[must_use]
    pub fn shards(shards: u16) -> Self {
        Self { shards, ..Self::default() }
    }

    /// Like [`Self::shards`], with three replicas of each.
    #[must_use]
    pub fn replicated(shards: u16) -> Self {
        Self { extra_args: vec!["--replication-factor=3".to_owned()], ..Self::shards(shards) }
    }

    /// Runs the router and each shard in a separate process.
    #[must_use]
    pub fn apart(self) -> Self {
        Self { apart: true, ..self }
    }

    /// Runs the cluster in a profile, with an fsync before each reply. A test should first check
    /// [`Profile::is_available`].
    #[must_use]
    pub fn in_profile(mut self, profile: Profile) -> Self {
        self.extra_args.retain(|argument| !argument.starts_with("--replication-factor="));
        self.extra_args.extend(profile.options());
        let router_threads = profile.router_threads;
        Self { profile: Some(profile), router_threads, durability: "always", ..self.apart() }
    }

    /// Uses the longest leader lease, for a test that expects no unplanned election. An unoptimized
    /// leader on a busy machine can stall for longer than the default lease.
    #[must_use]
    pub fn longest_lease(mut self) -> Self {
        self.extra_args.push("--lease-ms=800".to_owned());
        self
    }

    /// Sets the limit on values, which otherwise depends on the machine's memory.
    #[must_use]
    pub fn max_value_bytes(mut self, n_bytes: usize) -> Self {
        self.extra_args.push(format!("--max-value-bytes={n_bytes}"));
        self
    }

    /// Limits the handoff rate, so that a test can catch a handoff in progress. The limit persists
    /// across restarts until another one is given.
    #[must_use]
    pub fn bytes_per_second(mut self, bytes_per_second: u64) -> Self {
        self.extra_args.push(format!("--max-bytes-per-second={bytes_per_second}"));
        self
    }
}
