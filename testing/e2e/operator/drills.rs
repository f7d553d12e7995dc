//! Shell. Drills disturb a complete installation while clients use it: one with a real router, TLS,
//! a password, users and backups.
//!
//! A drill is a scenario, such as `token-rotation`, or one case of the deletion sweep, such as
//! `replicated/delete/secrets/demo-internal`. In each, no acknowledged write may be lost, no access
//! may be opened, and the cluster must end up healthy.

mod access;
mod clients;
mod deletion;
mod discovery;
mod installation;
mod profile;
mod quotas;
mod restore;
mod rotation;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use anyhow::ensure;
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};

use self::deletion::Restart;
use self::installation::Installation;
use self::profile::Profile;
use crate::kubelet::Kubelet;
use crate::lock;
use crate::pod::DRILL_NAMESPACE;

/// Number of installations at a time.
const INSTALLATIONS: usize = 2;
/// The pattern that selects every drill.
const ALL: &str = "all";

type Scenario = fn(&Installation) -> LocalBoxFuture<'_, anyhow::Result<()>>;

const SWEEPS: [(&str, Profile, Restart); 4] = [
    ("replicated/delete-and-restart", Profile::Replicated, Restart::Pods),
    ("replicated/delete", Profile::Replicated, Restart::Nothing),
    ("unreplicated/delete-and-restart", Profile::Unreplicated, Restart::Pods),
    ("unreplicated/delete", Profile::Unreplicated, Restart::Nothing),
];

const SCENARIOS: [(&str, Profile, Scenario); 8] = [
    ("token-rotation", Profile::Replicated, |it| rotation::rotate_token(it).boxed_local()),
    ("only-volume", Profile::Unreplicated, |it| deletion::only_volume(it).boxed_local()),
    ("restore/objects", Profile::Unreplicated, |it| restore::objects(it).boxed_local()),
    ("restore/unbound-pvcs", Profile::Replicated, |it| restore::unbound_pvcs(it).boxed_local()),
    ("quota/restart", Profile::Unreplicated, |it| quotas::restart(it).boxed_local()),
    ("quota/backup", Profile::Unreplicated, |it| quotas::backup(it).boxed_local()),
    ("quota/scaling", Profile::Unreplicated, |it| quotas::scaling(it).boxed_local()),
    ("quota/volumes", Profile::Unreplicated, |it| quotas::volumes(it).boxed_local()),
];

struct Drills<'a> {
    kubelet: &'a Arc<Kubelet>,
    patterns: &'a [String],
    n_installations: AtomicU32,
    tried: Mutex<BTreeSet<String>>,
    failed: Mutex<Vec<String>>,
}

/// Runs the drills that match one of the patterns.
pub(crate) async fn run(kubelet: &Arc<Kubelet>, patterns: &[String]) -> anyhow::Result<()> {
    let drills = Drills {
        kubelet,
        patterns,
        n_installations: AtomicU32::new(0),
        tried: Mutex::default(),
        failed: Mutex::default(),
    };
    let sweeps = SWEEPS.map(|(name, profile, how)| drills.sweep(name, profile, how).boxed_local());
    let scenarios =
        SCENARIOS.map(|(name, profile, run)| drills.scenario(name, profile, run).boxed_local());
    let all = stream::iter(sweeps.into_iter().chain(scenarios));
    all.buffer_unordered(INSTALLATIONS).try_collect::<()>().await?;

    let tried = lock(&drills.tried);
    let failed = lock(&drills.failed);
    println!("{} drills tried", tried.len());
    ensure!(failed.is_empty(), "{} failed: {}", failed.len(), failed.join(", "));
    for pattern in patterns {
        ensure!(tried.iter().any(|name| matches(pattern, name)), "no drill matches {pattern}");
    }
    Ok(())
}

impl Drills<'_> {
    /// Deletes one object after another. The cases share an installation until one of them fails.
    async fn sweep(&self, prefix: &str, profile: Profile, restart: Restart) -> anyhow::Result<()> {
        if !self.patterns.iter().any(|it| matches(it, prefix) || matches(prefix, it)) {
            return Ok(());
        }
        let mut installation = self.install(profile).await?;
        installation.back_up().await?;
        let mut is_intact = true;
        let targets = discovery::targets(&installation.bench, |kind| profile.sweeps(kind)).await?;
        for object in targets.into_keys() {
            let name = format!("{prefix}/{object}");
            if !self.is_selected(&name) {
                continue;
            }
            if !is_intact {
                installation.bench.tear_down().await?;
                installation = self.install(profile).await?;
                installation.back_up().await?;
            }
            let case = deletion::run(&installation, &object, restart).boxed_local();
            is_intact = self.attempt(&name, &installation, case).await;
        }
        installation.bench.tear_down().await
    }

    async fn scenario(&self, name: &str, profile: Profile, run: Scenario) -> anyhow::Result<()> {
        if !self.is_selected(name) {
            return Ok(());
        }
        let installation = self.install(profile).await?;
        self.attempt(name, &installation, run(&installation)).await;
        installation.bench.tear_down().await
    }

    /// Runs a drill while clients use the installation, and returns whether it passed.
    async fn attempt(
        &self,
        name: &str,
        installation: &Installation,
        drill: LocalBoxFuture<'_, anyhow::Result<()>>,
    ) -> bool {
        let started = Instant::now();
        let result = Box::pin(installation.while_in_use(drill)).await;
        lock(&self.tried).insert(name.to_owned());
        let remedies = std::mem::take(&mut *lock(&installation.remedies));
        match &result {
            Ok(()) => println!("{name}: passed in {:.0?}", started.elapsed()),
            Err(error) => {
                println!("FAILED: {error:#}");
                println!("    to repeat: cargo xtask operator-faults --drill {name}");
                installation.bench.diagnose();
                lock(&self.failed).push(name.to_owned());
            }
        }
        for remedy in remedies {
            println!("    followed: {remedy}");
        }
        result.is_ok()
    }

    async fn install(&self, profile: Profile) -> anyhow::Result<Installation> {
        let number = self.n_installations.fetch_add(1, Ordering::Relaxed);
        let namespace = format!("{DRILL_NAMESPACE}{number}");
        Box::pin(Installation::create(self.kubelet, &namespace, profile)).await
    }

    fn is_selected(&self, name: &str) -> bool {
        self.patterns.iter().any(|pattern| matches(pattern, name))
    }
}

/// Whether the pattern is [`ALL`], the name itself, or its first segments.
fn matches(pattern: &str, name: &str) -> bool {
    let rest = name.strip_prefix(pattern);
    pattern == ALL || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
