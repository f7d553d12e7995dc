//! Shell. Options that several subcommands share.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
#[cfg(feature = "kubernetes")]
pub(crate) use crd::api::ClusterName;
use net::{Scope, Tls};
use ring::Placement;
use serde::{Deserialize, Serialize};
use shard_api::{SecretFile, Token};

use self::tls::TlsOptions;
#[cfg(not(feature = "kubernetes"))]
pub(crate) use crate::absent::ClusterName;
use crate::failure::Failure;

pub(crate) mod address;
pub(crate) mod backup;
pub(crate) mod databases;
pub(crate) mod discovery;
pub(crate) mod exposure;
pub(crate) mod group;
pub(crate) mod help;
pub(crate) mod number;
pub(crate) mod server;
pub(crate) mod size;
pub(crate) mod tls;

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Durability {
    /// After fsync. Acknowledged writes survive a power failure.
    #[default]
    Always,
    /// After the operating system has the write, with an fsync every second. Acknowledged writes
    /// survive a process crash, but a power failure can lose the last second.
    Everysec,
}

impl Durability {
    /// The value as it is written on the command line.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::Everysec => "everysec",
        }
    }
}

impl From<Durability> for kvnode::Durability {
    fn from(durability: Durability) -> Self {
        match durability {
            Durability::Always => Self::Always,
            Durability::Everysec => Self::EverySec,
        }
    }
}

/// Parses a token placement strategy.
pub(crate) fn placement(text: &str) -> Result<Placement, String> {
    match text.to_ascii_lowercase().as_str() {
        "balanced" => Ok(Placement::Balanced),
        "classic" => Ok(Placement::Classic),
        _ => Err("must be balanced or classic".to_owned()),
    }
}

/// The URL of a local cluster that was started with default options.
pub(crate) const DEFAULT_URL: &str = "http://localhost:5000";
/// The same with `--tls-dir`.
pub(crate) const DEFAULT_TLS_URL: &str = "https://localhost:5000";

const URL_HELP: &str = "URL or HOST:PORT of the cluster's HTTP API [default: \
                        http://localhost:5000, or https://localhost:5000 with any TLS option]";

/// Options for connecting to a cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct ClusterOptions {
    #[arg(long, value_name = "URL", help = URL_HELP)]
    pub(crate) url: Option<String>,
    /// File with the password of the cluster, or of --user
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// User to log in as [default: default]
    #[arg(long, value_name = "NAME", requires = "password_file")]
    pub(crate) user: Option<String>,
    #[command(flatten)]
    pub(crate) tls: TlsOptions,
}

/// Authentication options of shards and routers.
#[derive(Clone, Debug, Args)]
pub(crate) struct AccessOptions {
    /// File with the token that authenticates internal traffic
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// File with the client password, reread at each login
    #[arg(long, value_name = "FILE", conflicts_with = "no_password")]
    pub(crate) password_file: Option<PathBuf>,
    /// Allow listening on addresses other than loopback without a login, which gives full access to
    /// anyone who can connect [env: RINGKV_NO_PASSWORD]
    #[arg(long)]
    pub(crate) no_password: bool,
    /// Directory with tls.crt, tls.key and ca.crt for mutual TLS inside the cluster, reread every
    /// second [env: RINGKV_INTERNAL_TLS_DIR]
    #[arg(long, value_name = "DIR")]
    internal_tls_dir: Option<PathBuf>,
}

impl AccessOptions {
    /// Loads the internal TLS directory and keeps reloading it. Without one, TLS is off.
    pub(crate) fn internal_tls(&self) -> Result<Tls, Failure> {
        let variable = || std::env::var_os("RINGKV_INTERNAL_TLS_DIR").filter(|it| !it.is_empty());
        let Some(dir) = self.internal_tls_dir.clone().or_else(|| variable().map(PathBuf::from))
        else {
            return Ok(Tls::default());
        };
        Tls::watch(&dir, Scope::Internal)
            .map_err(|error| Failure::unavailable(format!("--internal-tls-dir: {error}")))
    }

    /// Opens the token file and the password file.
    pub(crate) fn read(&self) -> Result<(Option<Token>, Option<SecretFile>), Failure> {
        let token = self.token_file.as_deref().map(Token::open).transpose();
        let password = match self.password_file.clone() {
            // The token file can stand in for a password, but has two lines during a rotation.
            path if path == self.token_file => Ok(path.map(SecretFile::unchecked)),
            path => path.map(SecretFile::new).transpose(),
        };
        let token =
            token.map_err(|error| Failure::unavailable(format!("--token-file: {error}")))?;
        let password =
            password.map_err(|error| Failure::unavailable(format!("--password-file: {error}")))?;
        Ok((token, password))
    }
}

/// Shutdown options of shards and routers.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ProcessOptions {
    /// Shut down gracefully when standard input is closed
    #[arg(long)]
    pub(crate) exit_with_stdin: bool,
}

/// A number of shards, as an argument or as an option.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct DesiredShards {
    /// Desired number of shards; the newest are removed first
    #[arg(value_name = "N", required = true, value_parser = shard_count())]
    count: Option<u16>,
    /// The same as an option
    #[arg(long, value_name = "N", conflicts_with = "count")]
    #[arg(value_parser = shard_count())]
    shards: Option<u16>,
}

impl DesiredShards {
    /// The number. The parser has checked that exactly one of its forms was given.
    pub(crate) fn get(self) -> u16 {
        self.count.or(self.shards).unwrap_or_default()
    }
}

/// Parses a number of tokens per shard, within the limits of the ring.
pub(crate) fn virtual_nodes() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(1..=i64::from(ring::MAX_VIRTUAL_NODES))
}

/// Parses a number of shards, within the limits of the ring.
pub(crate) fn shard_count() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(1..=MAX_SHARDS)
}

const MAX_SHARDS: i64 = ring::MAX_MEMBERS as i64;
