//! Restores generated histories in each documented way. Exit status 0 must always mean that the
//! result equals the model's, and a state that was asked for by its ID or time must be restorable.

mod contents;
mod history;

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::archiver::Archiver;
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::random::Random;
use e2e::scenario;
use futures_util::future::{try_join, try_join_all};
use tempfile::{NamedTempFile, TempDir};

use self::contents::require_equal;
use self::history::{
    DATABASES, Data, Item, LIMITED_DATABASE, Model, RENAMED, Reaction, Step, USERS, part,
    renumbered,
};
use super::{backup, restore, text};

/// Selects other histories than those from seed 0 on.
const FIRST_SEED: &str = "RINGKV_FIRST_SEED";
const N_SEEDS: u64 = 3;
/// Receives a database that is restored under another number.
const SPARE_DATABASE: u8 = 5;
const LOSS_TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn a_restore_that_succeeds_equals_the_model() -> anyhow::Result<()> {
    let first = std::env::var(FIRST_SEED).map_or(Ok(0), |seed| seed.parse())?;
    let runs = (first..first + N_SEEDS).map(async |seed| {
        let mut random = Random::new(seed);
        let steps = history::generate(seed, &mut random);
        let mut world = World::start(random).await?;
        for (index, step) in steps.iter().enumerate() {
            let result = Box::pin(world.step_and_restore(*step)).await;
            result.with_context(|| format!("{FIRST_SEED}={seed}, after {:?}", &steps[..=index]))?;
        }
        anyhow::Ok(())
    });
    scenario(try_join_all(runs)).map(drop)
}

/// A backup or a restore point.
#[derive(Clone)]
struct State {
    id: String,
    /// The argument for `--at`, if it is a point.
    time: Option<String>,
    model: Model,
}

struct World {
    random: Random,
    source: LocalCluster,
    n_shards: usize,
    /// Has the same limit as the source, and is emptied before each restore.
    target: LocalCluster,
    /// Whether the target has had stored users, so that a restore adds one only by name.
    has_had_users: bool,
    users_file: NamedTempFile,
    location: TempDir,
    scratch: TempDir,
    archiver: Option<Archiver>,
    model: Model,
    /// Oldest first.
    states: Vec<State>,
    /// Whether a flush or a loss has happened, after which the newest state may be refused.
    is_unclear: bool,
}

impl World {
    async fn start(random: Random) -> anyhow::Result<Self> {
        // Only a cluster with a users file or a password can store users.
        let users_file = NamedTempFile::new()?;
        fs::write(&users_file, "user default on nopass ~* &* +@all")?;
        Ok(Self {
            random,
            source: start_cluster(3, &users_file).await?,
            n_shards: 3,
            target: start_cluster(1, &users_file).await?,
            has_had_users: false,
            users_file,
            location: tempfile::tempdir()?,
            scratch: tempfile::tempdir()?,
            archiver: None,
            model: Model::default(),
            states: Vec::new(),
            is_unclear: false,
        })
    }

    async fn step_and_restore(&mut self, step: Step) -> anyhow::Result<()> {
        match step {
            Step::Write => self.write().await?,
            Step::Flush(database) => self.flush(database).await?,
            Step::Backup => {
                let id = text(&self.backup().json().await?, "id")?;
                self.states.push(State { id, time: None, model: self.model.clone() });
            }
            Step::Rescale => {
                self.stop_archiver().await?;
                self.scale(self.n_shards - 1).await?;
                self.scale(self.n_shards + 1).await?;
            }
            Step::Outage => {
                self.stop_archiver().await?;
                self.write().await?;
                self.restore_newest(&[]).await?;
            }
            Step::Loss(reaction) => self.lose_shard(reaction).await?,
            Step::Rename => self.rename().await?,
            Step::Fill => self.fill().await?,
        }
        self.await_point().await?;
        if self.has_had_users && self.random.once_in(3) {
            (self.target, self.has_had_users) = (start_cluster(1, &self.users_file).await?, false);
        }
        if let Step::Flush(database) = step {
            self.undo_flush(database).await?;
        }
        self.restore_newest(&[]).await?;
        self.restore_newest(&["--at=latest"]).await?;
        self.restore_chosen(matches!(step, Step::Rename | Step::Fill)).await
    }

    async fn write(&mut self) -> anyhow::Result<()> {
        let mut client = self.source.client().await?;
        for (key, value) in history::changes(&mut self.random) {
            contents::write(&mut client, &key, value.as_ref()).await?;
            self.model.change(&key, value.as_ref());
        }
        Ok(())
    }

    async fn flush(&mut self, database: u8) -> anyhow::Result<()> {
        let mut client = self.source.client().await?;
        client.require(&format!("SELECT {database}"), "OK").await?;
        self.model.flush(database);
        self.is_unclear = true;
        client.require("FLUSHDB", "OK").await
    }

    async fn rename(&mut self) -> anyhow::Result<()> {
        let (key, list) =
            ((DATABASES[0], RENAMED.to_owned()), history::large_list(&mut self.random));
        let mut client = self.source.client().await?;
        contents::write(&mut client, &key, Some(&list)).await?;
        self.model.change(&key, Some(&list));
        let renames = async {
            for (from, to) in [("", "-1"), ("-1", "-2"), ("-2", "")] {
                client.require(&format!("RENAME {RENAMED}{from} {RENAMED}{to}"), "OK").await?;
            }
            Ok(())
        };
        let (saved, ()) = try_join(self.backup().json(), renames).await?;
        let options = [&*format!("--id={}", text(&saved, "id")?)];
        let refusal = self.check(&options, &self.model.actual.clone()).await?;
        ensure!(refusal.is_none(), "the backup during a rename was refused: {refusal:?}");
        Ok(())
    }

    async fn fill(&mut self) -> anyhow::Result<()> {
        let value = "x".repeat(100_000);
        let mut command = String::from("MSET");
        for key in (0..100).map(|number| format!("large-{number}")) {
            command.extend([" ", &key, " ", &value]);
            self.model.change(&(LIMITED_DATABASE, key), Some(&Item::Text(value.clone())));
        }
        let mut client = self.source.client().await?;
        client.require(&format!("SELECT {LIMITED_DATABASE}"), "OK").await?;
        client.require(&command, "OK").await
    }

    async fn run(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let output = Ringkv::new(arguments).url(&self.source).output().await?;
        ensure!(output.status.success(), "{arguments:?}: {output:?}");
        Ok(())
    }

    async fn scale(&mut self, n_shards: usize) -> anyhow::Result<()> {
        self.run(&["scale", &n_shards.to_string()]).await?;
        self.n_shards = n_shards;
        self.source.wait_settled(n_shards).await.map(drop)
    }

    async fn lose_shard(&mut self, reaction: Reaction) -> anyhow::Result<()> {
        let before = self.states.last().context("no state")?.id.clone();
        let shard = format!("kv-{}", self.n_shards - 1);
        self.stop_archiver().await?;
        self.source.stop().await?;
        fs::remove_dir_all(self.source.data.join(&shard))?;
        self.source.launch()?;
        self.source
            .wait_status("the loss is reported", LOSS_TIMEOUT, |it| !it.lost.is_empty())
            .await?;
        self.run(&["accept-loss", &shard, "--yes"]).await?;
        self.source.wait_settled(self.n_shards).await?;
        self.is_unclear = true;
        match reaction {
            Reaction::RemoveShard => self.scale(self.n_shards - 1).await?,
            Reaction::RestoreShard => {
                self.restore(&self.source, &["--shard", &shard, "--id", &before]).json().await?;
                require_equal(&read(&self.source).await?, &self.model.actual)?;
            }
            Reaction::Nothing => {}
        }
        self.model.actual = read(&self.source).await?;
        Ok(())
    }

    async fn stop_archiver(&mut self) -> anyhow::Result<()> {
        self.archiver.take().context("no archiver")?.stop().await.map(drop)
    }

    async fn await_point(&mut self) -> anyhow::Result<()> {
        let archiver = match self.archiver.take() {
            Some(archiver) => archiver,
            None => Archiver::start(self.backup())?,
        };
        let point = self.archiver.insert(archiver).next_point(&self.source).await?;
        self.states.push(State { id: point.id, time: Some(point.time), model: self.model.clone() });
        Ok(())
    }

    fn backup(&self) -> Ringkv {
        // A busy machine may exceed the default pause in every attempt.
        backup(&self.source, self.location.path()).arg("--max-pause-ms=2000").envs(planted_bug())
    }

    fn restore(&self, cluster: &LocalCluster, options: &[&str]) -> Ringkv {
        let command = restore(cluster, self.location.path()).envs(planted_bug()).args(options);
        command.arg("--scratch-dir").arg(self.scratch.path())
    }

    /// Restores into the emptied target, while a client waits to change a key. Checks the result
    /// if that succeeds, and otherwise that nothing was written. Returns the error message.
    async fn check(&mut self, options: &[&str], expected: &Data) -> anyhow::Result<Option<String>> {
        let mut client = self.target.client().await?;
        client.require("FLUSHALL", "OK").await?;
        for user in read(&self.target).await?.keys() {
            contents::write(&mut client, user, None).await?;
        }
        let has_option = |name: &str| options.iter().any(|it| it.starts_with(name));
        // A selective restore leaves the database open, and may then keep or replace the change.
        let is_merge = has_option("--only") || has_option("--overwrite");
        let loads_users =
            has_option("--only-users") || !(is_merge || has_option("--db") || self.has_had_users);
        let mut expected = if loads_users { expected.clone() } else { part(expected, false) };
        let key = expected.keys().next().filter(|it| !is_merge && it.0 != USERS).cloned();
        let mut child = self.restore(&self.target, options).spawn()?;
        while let Some((database, name)) = &key
            && child.try_wait()?.is_none()
        {
            client.words(&format!("SELECT {database}")).await?;
            if client.words(&format!("SET {name} changed XX")).await? == "OK" {
                expected.insert((*database, name.clone()), Item::Text("changed".to_owned()));
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let output = child.wait_with_output().await?;
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        if !output.status.success() {
            expected.clear();
        }
        self.has_had_users |= !part(&expected, true).is_empty();
        let context = || format!("restore {options:?} ended with {}: {message}", output.status);
        require_equal(&read(&self.target).await.with_context(context)?, &expected)
            .with_context(context)?;
        Ok((!output.status.success()).then_some(message))
    }

    /// Whoever names no state wants all their data, as new as possible.
    async fn restore_newest(&mut self, options: &[&str]) -> anyhow::Result<()> {
        let intended = self.states.last().context("no state")?.model.intended.clone();
        let refusal = self.check(options, &intended).await?;
        ensure!(refusal.is_none() || self.is_unclear, "restore {options:?} failed: {refusal:?}");
        Ok(())
    }

    /// Restores a state in a random way, or else the whole newest state.
    async fn restore_chosen(&mut self, is_whole_newest: bool) -> anyhow::Result<()> {
        let (state, way) = match is_whole_newest {
            true => (self.states.last().context("no state")?, 0),
            false => (self.random.one_of(&self.states), self.random.below(6)),
        };
        let (id, data) = (format!("--id={}", state.id), &state.model.actual);
        let time = state.time.as_ref().map_or_else(|| id.clone(), |time| format!("--at={time}"));
        let database = format!("--db={}:{SPARE_DATABASE}", DATABASES[0]);
        let mut matching = data.clone();
        matching.retain(|(_, key), _| key.starts_with("key-1"));
        let (options, expected) = match way {
            0 => (vec![&*id], data.clone()),
            1 => (vec![&*time], data.clone()),
            2 => (vec![&*id, &database], renumbered(data, DATABASES[0], SPARE_DATABASE)),
            3 => (vec![&*id, "--only=key-1*"], matching),
            4 => (vec![&*id, "--only-users=*"], part(data, true)),
            _ => (vec![&*id, "--overwrite"], part(data, false)),
        };
        let refusal = self.check(&options, &expected).await?;
        ensure!(refusal.is_some() == expected.is_empty(), "restore {options:?}: {refusal:?}");
        Ok(())
    }

    async fn undo_flush(&mut self, database: u8) -> anyhow::Result<()> {
        let [.., before, _] = &self.states[..] else { anyhow::bail!("too few states") };
        let expected = renumbered(&before.model.actual, database, database);
        let may_refuse = before.model.actual != before.model.intended;
        let refusal =
            self.check(&["--before-flush", &format!("--db={database}")], &expected).await?;
        ensure!(refusal.is_none() || may_refuse, "the flush was not undone: {refusal:?}");
        Ok(())
    }
}

/// Commands do not inherit the environment, in which `cargo xtask mutations` selects a bug.
fn planted_bug() -> Option<(&'static str, String)> {
    Some((planted::VARIABLE, std::env::var(planted::VARIABLE).ok()?))
}

async fn start_cluster(n_shards: u16, users_file: &NamedTempFile) -> anyhow::Result<LocalCluster> {
    let extra_args = vec![
        format!("--max-database-bytes={LIMITED_DATABASE}=1MiB"),
        format!("--users-file={}", users_file.path().display()),
        "--no-password".to_owned(),
    ];
    LocalCluster::start(Options { extra_args, ..Options::shards(n_shards) }).await
}

async fn read(cluster: &LocalCluster) -> anyhow::Result<Data> {
    contents::read(cluster, &[DATABASES[0], DATABASES[1], LIMITED_DATABASE, SPARE_DATABASE]).await
}
