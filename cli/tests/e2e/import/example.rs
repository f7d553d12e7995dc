//! The worked example in docs/start/migration.md works as it is written.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, anyhow, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options, binary};
use e2e::redis_server::{Flavor, PASSWORD, RedisServer};
use e2e::resp::Client;
use e2e::transcript::{compare, steps};
use e2e::{scenario, wait};
use stages::skips::is_installed;
use tokio::process::{Child, Command};

use super::{TIMEOUT, await_reply, run};

const PAGE: &str = include_str!("../../../../docs/start/migration.md");
const HEADING: &str = "## Example: three applications, one by one";
/// Each application, with its database in the cluster.
const APPLICATIONS: [(&str, u8); 3] = [("shop", 0), ("billing", 0), ("jobs", 2)];

/// Counts up under its own prefix, wherever it runs. It has no client while it is stopped.
struct Application {
    name: &'static str,
    client: Option<Client>,
    count: u64,
}

impl Application {
    async fn write(&mut self) -> Result<()> {
        let Some(client) = &mut self.client else { return Ok(()) };
        self.count += 1;
        client.require(&format!("INCR {}:count", self.name), &self.count.to_string()).await
    }
}

async fn log_in(address: &str, name: &str, database: u8) -> Result<Client> {
    let mut client = Client::connect(address).await?;
    run(&mut client, &format!("AUTH {name} password-of-{name}; SELECT {database}")).await?;
    Ok(client)
}

fn shell(script: &str, directory: &Path) -> Result<Child> {
    let path = format!("{}:{}", directory.display(), env::var("PATH")?);
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(directory).env_clear().env("PATH", path);
    Ok(shell.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?)
}

/// The example's ACL file, with the hashes filled in.
async fn acl_file(directory: &Path) -> Result<String> {
    let mut file = String::new();
    for line in PAGE.lines().filter(|line| line.starts_with("user ")) {
        let name = line.split(' ').nth(1).context("no name")?;
        let script = format!("printf password-of-{name} | sha256sum | cut -c 1-64");
        let hash = String::from_utf8(shell(&script, directory)?.wait_with_output().await?.stdout)?;
        file += &(line.replace("HASH", hash.trim()) + "\n");
    }
    Ok(file)
}

/// Starts the old server and the cluster, both with the example's ACL file.
async fn start(directory: &Path) -> Result<Option<(RedisServer, LocalCluster)>> {
    std::os::unix::fs::symlink(binary()?.canonicalize()?, directory.join("ringkv"))?;
    fs::write(directory.join("ops.password"), "password-of-ops\n")?;
    let (users, path) = (acl_file(directory).await?, directory.join("users.acl"));

    // The harness waits for the server as the default user.
    fs::write(&path, users.replace("default off", &format!("default on >{PASSWORD} +ping")))?;
    let arguments = ["--repl-diskless-sync-delay", "0", "--aclfile", &path.to_string_lossy()];
    let Some(server) = RedisServer::start(Flavor::Redis, &arguments).await? else {
        return Ok(None);
    };
    fs::write(&path, &users)?;
    run(&mut log_in(&server.address, "ops", 0).await?, "ACL LOAD").await?;

    let extra_args = vec![format!("--users-file={}", path.display())];
    let mut cluster = LocalCluster::prepare(Options { extra_args, ..Options::shards(2) })?;
    cluster.launch()?;
    let status = Ringkv::new(["status", "--user=ops", "--password-file"]);
    let status = status.arg(directory.join("ops.password")).url(&cluster);
    let ready = wait::until("the cluster is ready", TIMEOUT, async || status.json().await);
    ready.await.with_context(|| cluster.output())?;
    Ok(Some((server, cluster)))
}

#[test]
fn three_applications_move_one_by_one_and_keep_their_passwords() -> Result<()> {
    scenario(async {
        if !is_installed("redis-cli", "redis-tools") {
            return Ok(());
        }
        let directory = tempfile::tempdir()?;
        let directory = directory.path();
        let Some((server, cluster)) = Box::pin(start(directory)).await? else { return Ok(()) };
        let mut applications = Vec::new();
        for ((name, _), n_bytes) in APPLICATIONS.into_iter().zip([200, 300, 100]) {
            let mut client = log_in(&server.address, name, 0).await?;
            run(&mut client, &format!("SETRANGE {name}:data {n_bytes} x")).await?;
            applications.push(Application { name, client: Some(client), count: 0 });
        }
        let mut exports = format!("export RINGKV_URL=http://{}", cluster.http);
        let (mut importer, mut n_moved) = (None, 0);
        for step in steps(PAGE, HEADING) {
            let redis_cli = format!("--no-raw -h 127.0.0.1 -p {}", server.port());
            let command = step.command.replace("old:6379", &server.address);
            let command = command.replace("-h old", &redis_cli);
            if command.starts_with("export ") {
                exports = format!("{exports}; {command}");
                continue;
            }
            let (name, database) = APPLICATIONS[n_moved];
            let script = format!("{exports}; exec {}", command.trim_end_matches('&'));
            if command.contains("DELUSER") {
                applications[n_moved].write().await?;
                applications[n_moved].client = None;
            }
            let mut child = shell(&script, directory)?;
            if command.ends_with('&') {
                let mut observer = log_in(&cluster.resp, "ops", database).await?;
                await_reply(&mut observer, &format!("EXISTS {name}:data"), |it| it == "1").await?;
                importer = Some(child);
                continue;
            }
            // The others keep writing, on either side.
            let has_exited = async {
                while child.try_wait()?.is_none() {
                    for application in &mut applications {
                        application.write().await?;
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                anyhow::Ok(child.wait_with_output().await?)
            };
            let output = tokio::time::timeout(2 * TIMEOUT, has_exited).await??;
            ensure!(output.status.success(), "{command}: {output:?}");
            compare(&step.output, &String::from_utf8_lossy(&output.stdout))
                .map_err(|difference| anyhow!("line {}: {difference}", step.line))?;
            if command.ends_with("--finish") {
                let exit = importer.take().context("no importer")?.wait_with_output();
                let output = tokio::time::timeout(TIMEOUT, exit).await??;
                ensure!(output.status.success(), "{output:?}");
                applications[n_moved].client = Some(log_in(&cluster.resp, name, database).await?);
                applications[n_moved].write().await?;
                n_moved += 1;
            }
        }

        assert_eq!(n_moved, APPLICATIONS.len());
        log_in(&cluster.resp, "ops", 0).await?.require("DBSIZE", "4").await?;
        let reply = log_in(&cluster.resp, "shop", 0).await?.words("GET billing:count").await?;
        ensure!(reply.starts_with("-NOPERM"), "{reply}");
        Ok(())
    })
}
