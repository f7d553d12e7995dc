//! Shell. Runs redis-server or valkey-server on loopback, with a password.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use stages::{conda, skips};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::cluster::free_address;
use crate::resp::Client;
use crate::wait;

/// The password that every server requires, and uses to authenticate with its primary.
pub const PASSWORD: &str = "password-of-the-test-server";
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// An implementation of the Redis server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavor {
    /// Debian's redis-server.
    Redis,
    /// conda-forge's redis-server, for what Debian's version lacks.
    Redis8,
    /// conda-forge's valkey-server.
    Valkey,
}

impl Flavor {
    /// Both implementations.
    pub const ALL: [Self; 2] = [Self::Redis, Self::Valkey];

    /// The server's executable.
    #[must_use]
    pub fn program(self) -> PathBuf {
        match self {
            Self::Redis => "redis-server".into(),
            Self::Redis8 => conda::redis().programs().join("redis-server"),
            Self::Valkey => conda::test_servers().program("valkey-server"),
        }
    }

    /// Whether the server is installed. If not, records that the current test is skipped.
    #[must_use]
    pub fn is_installed(self) -> bool {
        match self {
            Self::Redis => skips::is_installed("redis-server", "redis-server"),
            // The program of that name on the `PATH` would be too old.
            Self::Redis8 => conda::redis().provides(&self.program().to_string_lossy()),
            Self::Valkey => conda::test_servers().provides("valkey-server"),
        }
    }
}

/// A server without automatic persistence, killed on drop.
pub struct RedisServer {
    /// The RESP address, as `127.0.0.1:PORT`.
    pub address: String,
    port: u16,
    id: u32,
    process: Child,
    directory: TempDir,
}

impl RedisServer {
    /// Starts a server and waits until it has loaded its data. `arguments` override the defaults.
    /// Records a skip and returns `None` if the server is not installed.
    ///
    /// # Errors
    /// Fails if the server exits or does not become ready. The error includes its log.
    pub async fn start(flavor: Flavor, arguments: &[&str]) -> anyhow::Result<Option<Self>> {
        if !flavor.is_installed() {
            return Ok(None);
        }
        let (directory, address) = (tempfile::tempdir()?, free_address()?);
        let (_, port) = address.rsplit_once(':').context("no port")?;
        let log = directory.path().join("log");
        let process = Command::new(flavor.program())
            .args(["--bind", "127.0.0.1", "--port", port, "--save", "", "--appendonly", "no"])
            .args(["--requirepass", PASSWORD, "--masterauth", PASSWORD])
            .args(arguments)
            .current_dir(directory.path())
            // Otherwise Lua would compare strings in the machine's locale.
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .stdout(File::create(&log)?)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {flavor:?}"))?;
        let id = process.id().context("the server has no process ID")?;
        let mut server = Self { port: port.parse()?, address, id, process, directory };
        fs::write(server.password_file(), format!("{PASSWORD}\n"))?;
        let ready = server.wait_ready().await;
        ready.with_context(|| fs::read_to_string(log).unwrap_or_default())?;
        Ok(Some(server))
    }

    async fn wait_ready(&mut self) -> anyhow::Result<()> {
        let exit = wait::until("the server responds", READY_TIMEOUT, async || {
            if let Some(exit) = self.process.try_wait()? {
                return Ok(Some(exit));
            }
            self.client().await?.require("PING", "PONG").await.map(|()| None)
        });
        match exit.await? {
            Some(exit) => bail!("the server exited ({exit})"),
            None => Ok(()),
        }
    }

    /// Connects to the server, and authenticates if it requires a password.
    ///
    /// # Errors
    /// Fails if the server refuses the connection or the password.
    pub async fn client(&self) -> anyhow::Result<Client> {
        let mut client = Client::connect(&self.address).await?;
        let reply = client.words(&format!("AUTH {PASSWORD}")).await?;
        ensure!(reply == "OK" || reply.contains("without any password"), "AUTH: {reply}");
        Ok(client)
    }

    /// The RESP port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The process ID.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.id
    }

    /// The working directory, in which `SAVE` writes `dump.rdb`.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// A file that contains [`PASSWORD`].
    #[must_use]
    pub fn password_file(&self) -> PathBuf {
        self.directory().join("password")
    }
}
