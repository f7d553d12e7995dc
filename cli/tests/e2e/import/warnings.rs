//! A migration by the manual prints no false warning, and a wrong user is named.

use std::fs;

use anyhow::{Context, Result, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::redis_server::{Flavor, PASSWORD, RedisServer};
use e2e::resp::{Client, Reply};
use e2e::{scenario, wait};
use serde_json::Value;

use super::servers::ARGUMENTS;
use super::{TIMEOUT, await_reply, run};

const PAGE: &str = include_str!("../../../../docs/start/migration.md");
const USERS: [&str; 4] = [
    "shop on >password-of-shop ~shop:* %R~catalog:* &shop.* +@all -@dangerous",
    "billing on >password-of-billing ~billing:* +@read +@write +@connection -@dangerous",
    "jobs on >password-of-jobs ~jobs:* +@list +client|id",
    "old off ~* +@all",
];

/// The rules that the manual gives the importer's user.
pub(super) fn rules_of_mover() -> Result<String> {
    let (_, rest) = PAGE.split_once("mover.password)\" '~*' ").context("no user in the manual")?;
    let (rules, _) = rest.split_once("```").context("no end")?;
    let rules = rules.replace(['\\', '\''], "");
    Ok(format!("on >{PASSWORD} ~* {}", Vec::from_iter(rules.split_whitespace()).join(" ")))
}

/// The warnings of a command, apart from those that report a setting that it has adopted.
fn warnings(result: &Value) -> Vec<&str> {
    let all = result["warnings"].as_array().into_iter().flatten();
    all.filter_map(Value::as_str).filter(|it| !it.contains(" is now '")).collect()
}

async fn migrate(flavor: Flavor, takes_acl_list: bool) -> Result<()> {
    let Some(server) = RedisServer::start(flavor, &ARGUMENTS).await? else { return Ok(()) };
    let mut source = server.client().await?;
    let users = USERS.map(|user| format!("ACL SETUSER {user};")).concat();
    let mover = format!("ACL SETUSER mover {}", rules_of_mover()?);
    run(&mut source, &format!("{users}{mover}; HSET h a 1; SADD s a; SET shop:1 1")).await?;
    let mut lines = USERS.map(|user| format!("user {user}")).to_vec();
    if takes_acl_list {
        lines = source.call(&[b"ACL", b"LIST"]).await?.items().iter().map(Reply::text).collect();
        lines.retain(|line| !line.starts_with("user mover "));
    }
    let path = server.directory().join("users.acl");
    fs::write(&path, format!("{}\nringkv-admin admin {PASSWORD}\n", lines.join("\n")))?;
    let extra_args = vec![format!("--users-file={}", path.display())];
    let mut cluster = LocalCluster::prepare(Options { extra_args, ..Options::shards(1) })?;
    cluster.launch()?;
    let ringkv = |command: &str| {
        let login = Ringkv::new([command, "--user=ringkv-admin", "--password-file"]);
        login.arg(server.password_file()).url(&cluster)
    };
    wait::until("the cluster is ready", TIMEOUT, async || ringkv("status").json().await).await?;

    let import = ringkv("import").arg(format!("redis://mover@{}", server.address));
    let import = import.arg("--source-password-file").arg(server.password_file());
    let check = import.clone().arg("--check");
    assert_eq!(warnings(&check.json().await?), [""; 0], "{flavor:?}");
    let importer = import.args(["--follow", "--json"]).spawn()?;
    let mut client = Client::connect(&cluster.resp).await?;
    run(&mut client, "AUTH shop password-of-shop").await?;
    await_reply(&mut client, "GET shop:1", |it| it == "1").await?;
    assert_eq!(warnings(&ringkv("import").arg("--finish").json().await?), [""; 0]);
    let output = tokio::time::timeout(TIMEOUT, importer.wait_with_output()).await??;
    assert_eq!(warnings(&serde_json::from_slice(&output.stdout)?), [""; 0], "{flavor:?}");

    let changes = "ACL SETUSER shop >another-password; ACL SETUSER billing ~shop:*; \
        ACL SETUSER jobs +get; ACL SETUSER old on >password-of-old; ACL SETUSER new on >password";
    run(&mut source, changes).await?;
    let checked = check.json().await?;
    let text = warnings(&checked).join("\n");
    let different =
        r#""billing" (keys), "jobs" (commands), "old" (turned off), "shop" (passwords);"#;
    ensure!(text.contains("imported: \"new\";") && text.contains(different), "{text}");
    Ok(())
}

#[test]
fn only_users_that_are_missing_or_differ_cause_a_warning() -> Result<()> {
    scenario(async {
        // Redis 7.0 lists other rules than those of its ACL file.
        for (flavor, takes_acl_list) in [(Flavor::Redis, false), (Flavor::Valkey, true)] {
            Box::pin(migrate(flavor, takes_acl_list)).await?;
        }
        Ok(())
    })
}
