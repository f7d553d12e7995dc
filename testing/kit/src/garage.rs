//! Shell. Runs Garage, an S3-compatible server, with one bucket and one access key.

use std::ffi::OsString;
use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use stages::conda;
use stages::processes::output_of;
use tempfile::TempDir;

use crate::free_address;

/// The name of the bucket.
pub const BUCKET: &str = "backups";
const REGION: &str = "garage";
const ACCESS_KEY_ID: &str = "GK0123456789abcdef01234567";
const SECRET_ACCESS_KEY: &str = "5ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2";
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A single Garage node, killed on drop.
pub struct Garage {
    address: String,
    /// The program and arguments that precede a subcommand.
    prefix: Vec<OsString>,
    process: Child,
    _directory: TempDir,
}

impl Garage {
    /// Starts Garage on loopback. Records a skip and returns `None` if it is not installed.
    ///
    /// # Errors
    /// Fails if Garage does not become ready. The error includes its log.
    pub fn start() -> anyhow::Result<Option<Self>> {
        Self::start_at(&free_address()?.to_string(), &[])
    }

    /// Like [`Self::start`], but serves S3 at `address`, and runs every Garage command through
    /// `wrapper`, such as `nsenter`. The wrapper must replace itself with the command.
    ///
    /// # Errors
    /// Fails if Garage does not become ready. The error includes its log.
    pub fn start_at(address: &str, wrapper: &[&str]) -> anyhow::Result<Option<Self>> {
        if !conda::test_servers().provides("garage") {
            return Ok(None);
        }
        let directory = tempfile::Builder::new().prefix("ringkv-garage-").tempdir()?;
        let (path, rpc) = (directory.path().display(), free_address()?);
        let (configuration, log) = (format!("{path}/garage.toml"), format!("{path}/log"));
        let settings = format!(
            "metadata_dir = '{path}/meta'\ndata_dir = '{path}/data'\ndb_engine = 'sqlite'\n\
             replication_factor = 1\ncompression_level = 'none'\nrpc_bind_addr = '{rpc}'\n\
             rpc_public_addr = '{rpc}'\nrpc_secret = '{SECRET_ACCESS_KEY}'\n\
             [s3_api]\ns3_region = '{REGION}'\napi_bind_addr = '{address}'\n"
        );
        fs::write(&configuration, settings)?;
        let mut prefix: Vec<OsString> = wrapper.iter().map(OsString::from).collect();
        let program = conda::test_servers().program("garage");
        prefix.extend([program.into(), "--config".into(), configuration.into()]);
        let mut server = command(&prefix, "server");
        server.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
        let process = server.spawn().context("cannot start garage")?;
        let garage = Self { address: address.to_owned(), prefix, process, _directory: directory };
        garage.configure().with_context(|| fs::read_to_string(log).unwrap_or_default())?;
        Ok(Some(garage))
    }

    fn configure(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + READY_TIMEOUT;
        while let Err(error) = self.run("status") {
            ensure!(Instant::now() < deadline, "garage does not respond: {error:#}");
            thread::sleep(POLL_INTERVAL);
        }
        let node = self.run("node id --quiet")?;
        let (node, _) = node.split_once('@').context("no node ID")?;
        self.run(&format!("layout assign --zone test --capacity 100G {node}"))?;
        self.run("layout apply --version 1")?;
        self.run(&format!("bucket create {BUCKET}"))?;
        self.run(&format!("key import --yes {ACCESS_KEY_ID} {SECRET_ACCESS_KEY}"))?;
        self.run(&format!("bucket allow --read --write {BUCKET} --key {ACCESS_KEY_ID}")).map(drop)
    }

    fn run(&self, words: &str) -> anyhow::Result<String> {
        output_of(&mut command(&self.prefix, words))
    }

    /// The environment variables that give an S3 client access to the bucket.
    #[must_use]
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY.to_owned()),
            ("AWS_ENDPOINT_URL", format!("http://{}", self.address)),
            ("AWS_REGION", REGION.to_owned()),
            ("AWS_ALLOW_HTTP", "true".to_owned()),
        ]
    }

    /// The address at which it serves S3.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The URL of a prefix in the bucket.
    #[must_use]
    pub fn location(&self, prefix: &str) -> String {
        format!("s3://{BUCKET}/{prefix}")
    }

    /// The process ID.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Limits the total size of the bucket's objects, in bytes, or removes the limit.
    ///
    /// # Errors
    /// Fails if Garage does not respond.
    pub fn set_quota(&self, bytes: Option<u64>) -> anyhow::Result<()> {
        let size = bytes.map_or("none".to_owned(), |bytes| bytes.to_string());
        self.run(&format!("bucket set-quotas --max-size {size} {BUCKET}")).map(drop)
    }
}

impl Drop for Garage {
    fn drop(&mut self) {
        // These fail only if the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn command(prefix: &[OsString], words: &str) -> Command {
    let mut command = Command::new(&prefix[0]);
    command.args(&prefix[1..]).args(words.split(' '));
    command
}
