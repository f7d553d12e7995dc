//! Shell. Runs third-party Redis test suites and applications against ringkv; see
//! docs/internals/testing.md.

mod applications;
mod differential;
mod events;
mod expected;
mod live_move;
mod redis_py;
mod redis_tcl;
mod scripts;

use std::path::PathBuf;
use std::{env, fs};

use e2e::cluster::{LocalCluster, Options, binary};
use e2e::scenario;

/// Returns the directory that `variable` names. If it is unset, reports the test as skipped.
fn directory_or_skip(variable: &str) -> Option<PathBuf> {
    let directory = env::var_os(variable).map(PathBuf::from);
    if directory.is_none() {
        stages::skips::record(format!("{variable} is not set; pass --install to `cargo xtask`"));
    }
    directory
}

/// The user that clients have before they log in, as in a Redis without a password.
const OPEN_DEFAULT_USER: &str = "user default on nopass ~* &* +@all";

/// Runs a test against the router of three shards with this users file, which may say `nopass`.
fn with_users(users: &str, test: impl FnOnce(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("users"), users)?;
    // Redis' tests assume that concurrent commands of two connections run in the order of sending.
    let options = "--shards 3 --router-threads 1 --users-file users --no-password";
    let mut cluster = testkit::LocalCluster::start(&binary()?, directory.path(), options)?;
    test(&format!("127.0.0.1:{}", cluster.resp))?;
    cluster.stop()
}

/// What a test connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// The router of three shards.
    Sharded,
    /// The same, with database 0 colocated, and database 9, which Redis' own tests select.
    Colocated,
    /// A single shard that owns the whole ring.
    Shard,
}

impl Target {
    fn options(self) -> Options {
        match self {
            Self::Sharded => Options::shards(3),
            Self::Colocated => {
                Options { extra_args: vec!["--colocate-db=0,9".to_owned()], ..Options::shards(3) }
            }
            Self::Shard => Options::shards(1),
        }
    }

    /// Starts a cluster, and runs a test against the target's address.
    fn run(self, test: impl AsyncFnOnce(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.run_with(self.options(), test)
    }

    fn run_with(
        self,
        options: Options,
        test: impl AsyncFnOnce(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        scenario(async {
            let mut cluster = LocalCluster::start(options).await?;
            let address = match self {
                Self::Sharded | Self::Colocated => cluster.resp.clone(),
                Self::Shard => cluster.first_shard().await?,
            };
            test(&address).await?;
            cluster.stop().await
        })
    }
}
