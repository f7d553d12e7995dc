//! Shell. `ringkv certs`: generates a TLS directory for trying TLS out.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use shell::clock::{Clock as _, SystemClock};
use tls::{Authority, CA_FILE, CERTIFICATE_FILE, KEY_FILE, Validity};

use crate::failure::Failure;
use crate::output::terminal::Terminal;

/// Generate a CA and a certificate for trying TLS out
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CertsArgs {
    /// Directory for ca.crt, tls.crt and tls.key; it is created if necessary
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// A DNS name or IP address for the certificate, besides localhost, 127.0.0.1 and ::1; can be
    /// repeated
    #[arg(long = "name", value_name = "HOST", value_delimiter = ',')]
    names: Vec<String>,
    /// Number of days until the certificates expire
    #[arg(long, value_name = "N", default_value_t = 365)]
    #[arg(value_parser = clap::value_parser!(i64).range(1..=MAX_DAYS))]
    days: i64,
    /// Replace existing files; clients then need the new ca.crt
    #[arg(long)]
    force: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv certs tls && ringkv local --tls-dir tls
  redis-cli --tls --cacert tls/ca.crt ping
  ringkv certs tls --name kv.example.com --name 10.0.0.5 --force

The CA's key is not stored, so the CA can never sign another certificate. In production, use your
organization's CA, or `spec.tls` on Kubernetes.";

const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const MAX_DAYS: i64 = 3_650;
const DAY_SECONDS: i64 = 86_400;
/// The certificates start this much earlier, for clients whose clocks are behind.
const BACKDATE_SECONDS: i64 = 3_600;
const PUBLIC: u32 = 0o644;
const PRIVATE: u32 = 0o600;

#[derive(Debug, Serialize)]
struct Generated {
    ca_file: String,
    certificate_file: String,
    key_file: String,
    names: Vec<String>,
    /// In Unix seconds.
    not_after: i64,
}

pub(crate) fn run(args: &CertsArgs) -> Result<(), Failure> {
    let mut names = LOCAL_NAMES.map(str::to_owned).to_vec();
    for name in &args.names {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
    let now = (SystemClock::new().unix_ms() / 1_000).cast_signed();
    let not_after = now + args.days * DAY_SECONDS;
    let validity = Validity { not_before: now - BACKDATE_SECONDS, not_after };
    let ca = Authority::generate("ringkv development CA", validity).map_err(Failure::other)?;
    let identity = ca.issue(&names, validity).map_err(|error| match error.cause {
        tls::Cause::InvalidName(_) => Failure::usage(format!("--name: {error}")),
        _ => Failure::other(error),
    })?;

    let files = [
        (CA_FILE, ca.certificate_pem(), PUBLIC),
        (CERTIFICATE_FILE, identity.certificate, PUBLIC),
        (KEY_FILE, identity.key, PRIVATE),
    ];
    let paths = files.each_ref().map(|(name, ..)| args.directory.join(name));
    if let Some(path) = paths.iter().find(|path| !args.force && path.symlink_metadata().is_ok()) {
        return Err(Failure::usage(format!(
            "{} exists; choose another directory, or pass --force to replace it",
            path.display()
        )));
    }
    write_all(&args.directory, &files)
        .with_context(|| format!("cannot write to the directory {}", args.directory.display()))
        .map_err(Failure::storage)?;

    let [ca_file, certificate_file, key_file] = paths.map(|path| path.display().to_string());
    let generated = Generated { ca_file, certificate_file, key_file, names, not_after };
    Terminal::print_document(args.json, &generated, |generated| text(generated, args));
    Ok(())
}

/// Writes every file before it renames any, so that a full disk leaves the previous set intact.
fn write_all(directory: &Path, files: &[(&str, String, u32)]) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let mut written = Vec::new();
    for (name, contents, mode) in files {
        let permissions = Permissions::from_mode(*mode);
        let mut file = tempfile::Builder::new().permissions(permissions).tempfile_in(directory)?;
        file.write_all(contents.as_bytes())?;
        file.as_file().sync_all()?;
        written.push((file, directory.join(name)));
    }
    for (file, path) in written {
        file.persist(path)?;
    }
    Ok(())
}

fn text(generated: &Generated, args: &CertsArgs) -> String {
    let Generated { ca_file, certificate_file, key_file, names, .. } = generated;
    let days = if args.days == 1 { "1 day".to_owned() } else { format!("{} days", args.days) };
    format!(
        "\
generated a certificate for {}, valid for {days}
  CA, for clients  {ca_file}
  certificate      {certificate_file}
  private key      {key_file}

Pass the directory to `ringkv local --tls-dir`.
",
        names.join(", ")
    )
}
