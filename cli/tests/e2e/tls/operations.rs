//! The subcommands, against a cluster and a Redis server that require TLS.

use anyhow::{Context, Result, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::{Options, free_address};
use e2e::contents::{self, Contents, Record};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::scenario;

use super::{Secured, url};

#[test]
fn import_bench_rescaling_backup_and_restore_work_over_tls() -> Result<()> {
    scenario(async {
        let (first, second) = tokio::try_join!(
            Secured::start(Options::shards(2).apart()),
            Secured::start(Options::shards(1)),
        )?;
        let record = |n: u32| ((0, format!("imported:{n}").into()), Record::string(n.to_string()));
        let imported: Contents = (0..500).map(record).collect();
        import(&first, &imported).await?;
        let mut client = first.cluster.client().await?;
        contents::require_equal(&contents::read(&mut client).await?, &imported)?;

        let bench = Ringkv::new(["bench", "--seconds=1", "--clients=4", "--keys=200", "--verify"]);
        let bench = bench.args(["--target", &url("rediss", &first.cluster.resp), "--ca-file"]);
        let (bench, scale) = (bench.arg(first.file("ca.crt")), ringkv(&first, ["scale", "3"]));
        let (runs, _) = tokio::try_join!(bench.json(), scale.json())?;
        let result = &runs[0]["result"];
        ensure!(result["operations"].as_u64() > Some(0), "{runs}");
        ensure!(result["errors"] == 0 && result["violations"] == 0, "{runs}");
        first.cluster.wait_settled(3).await?;

        let (location, mut expected) = (tempfile::tempdir()?, contents::read(&mut client).await?);
        ringkv(&first, ["backup"]).arg(location.path()).json().await?;
        ringkv(&second, ["restore"]).arg(location.path()).json().await?;
        // The imported keys must also have survived the rescaling.
        expected.extend(imported);
        let restored = contents::read(&mut second.cluster.client().await?).await?;
        contents::require_equal(&restored, &expected)
    })
}

fn ringkv<const N: usize>(secured: &Secured, arguments: [&str; N]) -> Ringkv {
    let command = Ringkv::new(arguments).args(["--url", &url("https", &secured.cluster.http)]);
    command.arg("--ca-file").arg(secured.file("ca.crt"))
}

/// Copies `data` from a Redis server that requires a client certificate. Without redis-server,
/// writes it directly, so that the rest of the test still runs.
async fn import(secured: &Secured, data: &Contents) -> Result<()> {
    let address = free_address()?;
    let (_, port) = address.rsplit_once(':').context("no port")?;
    let [ca, certificate, key] =
        ["ca.crt", "tls.crt", "tls.key"].map(|name| secured.file(name).display().to_string());
    let files =
        ["--tls-ca-cert-file", &ca, "--tls-cert-file", &certificate, "--tls-key-file", &key];
    let arguments = [&["--tls-port", port, "--repl-diskless-sync-delay", "0"][..], &files].concat();
    let Some(server) = RedisServer::start(Flavor::Redis, &arguments).await? else {
        return contents::write(&mut secured.cluster.client().await?, data).await;
    };
    contents::write(&mut server.client().await?, data).await?;
    let import = ringkv(secured, ["import", &url("rediss", &address), "--source-ca-file", &ca]);
    let import = import.args(["--source-client-cert-file", &certificate]);
    let import = import.args(["--source-client-key-file", &key, "--source-password-file"]);
    import.arg(server.password_file()).json().await.map(drop)
}
