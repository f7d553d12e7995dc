//! Shell. Runs a Prometheus on this machine, and queries it.

use std::fs;
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use e2e::cluster::free_address;
use e2e::{http, scenario};
use serde_json::Value;
use tempfile::TempDir;

/// A Prometheus that runs until this is dropped.
pub(crate) struct Prometheus {
    address: String,
    process: Child,
    directory: TempDir,
}

impl Prometheus {
    /// Starts Prometheus with this configuration, without waiting for it.
    pub(crate) fn start(configuration: &Value) -> anyhow::Result<Self> {
        let (address, directory) = (free_address()?, tempfile::tempdir()?);
        fs::write(directory.path().join("prometheus.yml"), configuration.to_string())?;
        let process = Command::new(stages::conda::prometheus().program("prometheus"))
            .arg(format!("--web.listen-address={address}"))
            // Distributions change these defaults to the paths of their system service.
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .current_dir(directory.path())
            .stdin(Stdio::null())
            .stderr(fs::File::create(directory.path().join("log"))?)
            .spawn()
            .context("cannot start prometheus; `cargo xtask kubernetes` installs it")?;
        Ok(Self { address, process, directory })
    }

    /// Calls an endpoint of the HTTP API, such as `query`, and returns the response's `data`.
    pub(crate) fn get(&self, endpoint: &str, parameters: &[(&str, &str)]) -> anyhow::Result<Value> {
        let encode = |text: &str| text.bytes().map(|it| format!("%{it:02X}")).collect::<String>();
        let pairs = parameters.iter().map(|(name, value)| encode(name) + "=" + &encode(value));
        let path = format!("/api/v1/{endpoint}?{}", pairs.collect::<Vec<_>>().join("&"));
        let response = scenario(http::request(&self.address, "GET", &path, "", b""));
        let log = || fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
        let mut body: Value = response.with_context(log)?.json()?;
        Ok(body["data"].take())
    }

    /// Returns the series of an instant query.
    pub(crate) fn query(&self, query: &str) -> anyhow::Result<Vec<Value>> {
        let data = self.get("query", &[("query", query)])?;
        Ok(data["result"].as_array().cloned().unwrap_or_default())
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        // Prometheus may have exited already.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
