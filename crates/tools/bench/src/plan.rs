//! Pure. The parameters of a benchmark run and their limits.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::distribution::Distribution;
use crate::error::RunError;
use crate::keys::MAX_KEYS;
use crate::mix::Mix;
use crate::values::MIN_VERIFIED_BYTES;

const DEFAULT_PORT: u16 = 6379;
const MAX_CLIENTS: u32 = 10_000;
const MAX_THREADS: u32 = 64;
const MAX_PIPELINE: u32 = 10_000;
/// Matches ringkv's default limit on the size of a value.
const MAX_VALUE_BYTES: u32 = 16 << 20;
/// Limit on the request bytes in flight on one connection.
const MAX_BATCH_BYTES: u64 = 256 << 20;
/// Limit on requests per second, across all clients.
pub(crate) const MAX_RATE: u64 = 10_000_000;
const MAX_REQUESTS: u64 = 1_000_000_000_000;
const MAX_RUN: Duration = Duration::from_secs(24 * 60 * 60);
/// Verification keeps state in memory for every key.
const MAX_VERIFIED_KEYS: u64 = 10_000_000;
/// The shortest interval of a timeline.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// With at least this many CPUs, a second client thread does not slow down the system under test.
const CPUS_FOR_TWO_THREADS: u64 = 4;

/// The parameters of one run, parsed from the command line.
#[derive(Clone, Debug, Args)]
pub struct Plan {
    /// Address of a router, a shard or any other RESP server; prefix it with rediss:// for TLS
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379")]
    pub target: String,
    /// The TLS settings for the target, or `None` for plaintext.
    #[arg(skip)]
    pub tls: Option<net::ClientTls>,
    /// The number of shards behind the target, if known.
    #[arg(skip)]
    pub servers: Option<u16>,
    /// File that contains the target's password
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// User to log in as [default: default]
    #[arg(long, value_name = "NAME", requires = "password_file")]
    pub user: Option<String>,
    /// Timeout for connecting, and for reconnecting after a lost connection
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds)]
    pub connect_timeout: Duration,
    /// Number of connections
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub clients: u32,
    /// Number of client threads [default: 1, or 2 with at least 4 CPUs]
    #[arg(long, value_name = "N")]
    pub threads: Option<u32>,
    /// Requests in flight per connection
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub pipeline: u32,
    /// Total number of requests
    #[arg(long, value_name = "N", default_value_t = 100_000, conflicts_with = "seconds")]
    pub requests: u64,
    /// Run for this long instead of sending a fixed number of requests
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub seconds: Option<Duration>,
    /// Send this many requests per second on a fixed schedule (open loop)
    #[arg(long, value_name = "N")]
    pub rate: Option<u64>,
    /// Operation mix: read-only, read-mainly (95% reads), mixed (50%), write-mainly (5%),
    /// write-only, or weights such as get=70,set=25,incr=5,del=0,exists=0
    #[arg(long, value_name = "MIX", default_value = "mixed")]
    pub mix: Mix,
    /// Size of values, such as 512, 4k or 1m
    #[arg(long, value_name = "BYTES", default_value = "256", value_parser = parse_bytes)]
    pub value_size: u32,
    /// Number of keys
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    pub keys: u64,
    /// Key distribution: uniform, zipf, or zipf=THETA (higher is more skewed)
    #[arg(long, value_name = "D", default_value = "uniform")]
    pub distribution: Distribution,
    /// Write every key before the run
    #[arg(long)]
    pub preload: bool,
    /// Apply load for this long before measuring
    #[arg(long, value_name = "SECONDS", default_value = "0", value_parser = seconds)]
    pub warmup_seconds: Duration,
    /// Verify every reply and exit with status 1 if any is wrong; each connection gets its own keys
    #[arg(long)]
    pub verify: bool,
    /// Seed for all random choices
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seed: u64,
    /// The length of a timeline interval, or `None` to record no timeline.
    #[arg(skip)]
    pub interval: Option<Duration>,
}

impl Plan {
    /// The `host:port` of the target.
    pub(crate) fn address(&self) -> String {
        let Some((_, server)) = self.target.split_once("://") else { return self.target.clone() };
        let server = server.split_once('/').map_or(server, |(server, _)| server);
        let has_port = server.contains(':') && !server.ends_with(']');
        if has_port { server.to_owned() } else { format!("{server}:{DEFAULT_PORT}") }
    }

    /// The path of the target's URL, which names a database.
    pub(crate) fn database(&self) -> Option<&str> {
        let path = self.target.split_once("://")?.1.split_once('/')?.1;
        Some(path.trim_end_matches('/')).filter(|path| !path.is_empty())
    }

    /// Whether the target's scheme asks for TLS, or `None` if it has no scheme.
    ///
    /// # Errors
    /// The scheme is unknown, or the URL has more than a host, a port and a database.
    pub fn scheme_is_tls(&self) -> Result<Option<bool>, RunError> {
        // The target is not quoted, because it may contain a password.
        let invalid = |reason: &str| Err(RunError::Plan(format!("--target {reason}")));
        if self.target.contains('@') {
            return invalid("must not contain credentials; use --user and --password-file");
        }
        match self.target.split_once("://").map(|(scheme, _)| scheme) {
            _ if self.address().contains(['/', '?']) => invalid("must not have a path or query"),
            _ if self.database().is_some_and(|path| path.parse::<u32>().is_err()) => {
                invalid("may have only a database number as its path")
            }
            None => Ok(None),
            Some("redis" | "valkey") => Ok(Some(false)),
            Some("rediss" | "valkeys") => Ok(Some(true)),
            Some(_) => invalid("must be HOST:PORT, redis://HOST:PORT or rediss://HOST:PORT"),
        }
    }

    /// The number of client threads to use on a machine with `cpus` CPUs.
    pub(crate) fn threads_used(&self, cpus: u64) -> u32 {
        let default = if cpus >= CPUS_FOR_TWO_THREADS { 2 } else { 1 };
        self.threads.unwrap_or(default).min(self.clients).max(1)
    }

    /// Checks the parameters against their limits and against each other.
    ///
    /// # Errors
    /// Returns the first invalid value, naming the option that sets it.
    pub fn validate(&self) -> Result<(), RunError> {
        if self.scheme_is_tls()? == Some(true) && self.tls.is_none() {
            return Err(RunError::Plan("a rediss:// target needs TLS settings".to_owned()));
        }
        range("clients", self.clients.into(), 1, MAX_CLIENTS.into())?;
        range("threads", self.threads.unwrap_or(1).into(), 1, MAX_THREADS.into())?;
        range("pipeline", self.pipeline.into(), 1, MAX_PIPELINE.into())?;
        range("keys", self.keys, 1, MAX_KEYS)?;
        range("connect-timeout", millis(self.connect_timeout), 1, millis(MAX_RUN))?;
        range("warmup-seconds", millis(self.warmup_seconds), 0, millis(MAX_RUN))?;
        range("requests", self.requests, 1, MAX_REQUESTS)?;
        if let Some(time) = self.seconds {
            range("seconds", millis(time), 1, millis(MAX_RUN))?;
        }
        if let Some(rate) = self.rate {
            range("rate", rate, 1, MAX_RATE)?;
        }
        if let Some(interval) = self.interval {
            range("interval", millis(interval), millis(MIN_INTERVAL), millis(MAX_RUN))?;
        }
        let min = if self.verify { MIN_VERIFIED_BYTES as u64 } else { 0 };
        range("value-size", self.value_size.into(), min, MAX_VALUE_BYTES.into())?;
        let batch = u64::from(self.pipeline) * u64::from(self.value_size);
        if batch > MAX_BATCH_BYTES {
            return Err(RunError::Plan(format!(
                "{batch} bytes in flight per connection exceed the limit of {MAX_BATCH_BYTES}: \
                 lower --pipeline or --value-size"
            )));
        }
        if self.verify {
            range("keys", self.keys, 1, MAX_VERIFIED_KEYS)?;
            if self.keys < u64::from(self.clients) {
                return Err(RunError::Plan(format!(
                    "--verify gives each client its own keys, but {} keys are too few for {} \
                     clients; raise --keys or lower --clients",
                    self.keys, self.clients
                )));
            }
        }
        Ok(())
    }
}

fn range(option: &str, given: u64, min: u64, max: u64) -> Result<(), RunError> {
    if (min..=max).contains(&given) {
        return Ok(());
    }
    Err(RunError::Plan(format!("--{option} {given}: expected {min} to {max}")))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Parses a whole or fractional number of seconds.
fn seconds(text: &str) -> Result<Duration, String> {
    let max = MAX_RUN.as_secs_f64();
    match text.parse::<f64>() {
        Ok(seconds) if (0.0..=max).contains(&seconds) => Ok(Duration::from_secs_f64(seconds)),
        _ => Err(format!("expected 0 to {max} seconds, such as 30 or 0.5")),
    }
}

/// Parses a size in bytes, with an optional unit.
pub(crate) fn parse_bytes(text: &str) -> Result<u32, String> {
    let bytes = shell::size::parse(text).and_then(|bytes| u32::try_from(bytes).ok());
    bytes.ok_or_else(|| format!("`{text}` is not a valid size: use bytes, such as 512, 4k or 1m"))
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        plan: Plan,
    }

    /// Parses a plan from command-line options.
    pub(crate) fn plan(line: &str) -> Plan {
        Line::parse_from(["bench"].into_iter().chain(line.split_whitespace())).plan
    }

    fn rejection(line: &str) -> Option<String> {
        plan(line).validate().err().map(|error| error.to_string())
    }

    #[test]
    fn every_limit_is_enforced_at_both_ends() {
        for (option, min, max) in [
            ("clients", 1, MAX_CLIENTS.into()),
            ("threads", 1, MAX_THREADS.into()),
            ("pipeline", 1, MAX_PIPELINE.into()),
            ("keys", 1, MAX_KEYS),
            ("requests", 1, MAX_REQUESTS),
            ("rate", 1, MAX_RATE),
            ("value-size", 0, MAX_VALUE_BYTES.into()),
        ] {
            for inside in [min, max] {
                assert_eq!(rejection(&format!("--{option} {inside}")), None);
            }
            for outside in [min.checked_sub(1), Some(max + 1)].into_iter().flatten() {
                let text = rejection(&format!("--{option} {outside}"));
                assert_eq!(text, Some(format!("--{option} {outside}: expected {min} to {max}")));
            }
        }
        for times in ["--seconds 0", "--connect-timeout 0.0001"] {
            assert!(rejection(times).is_some_and(|text| text.contains("expected 1 to 86400000")));
        }
        let with_interval = |interval| Plan { interval: Some(interval), ..plan("") }.validate();
        assert!(with_interval(MIN_INTERVAL).is_ok());
        assert!(with_interval(MIN_INTERVAL / 2).is_err());
    }

    #[test]
    fn batch_size_and_verification_have_limits() {
        assert_eq!(rejection("--pipeline 16 --value-size 16m"), None);
        let text = rejection("--pipeline 17 --value-size 16m").expect("too much");
        assert!(text.starts_with("285212672 bytes") && text.contains("--pipeline"), "{text}");
        assert_eq!(rejection("--verify --value-size 64 --clients 2 --keys 2"), None);
        assert!(rejection("--verify --value-size 63").is_some());
        assert!(rejection(&format!("--verify --keys {}", MAX_VERIFIED_KEYS + 1)).is_some());
        let text = rejection("--verify --clients 2 --keys 1").expect("too few");
        assert!(text.contains("1 keys are too few for 2 clients"), "{text}");
    }

    #[test]
    fn a_target_is_an_address_or_a_url() {
        for (target, address, is_tls) in [
            ("kv:7000", "kv:7000", None),
            ("redis://kv", "kv:6379", Some(false)),
            ("redis://kv/0", "kv:6379", Some(false)),
            ("rediss://kv:7000/", "kv:7000", Some(true)),
            ("rediss://[::1]", "[::1]:6379", Some(true)),
        ] {
            let plan = plan(&format!("--target {target}"));
            assert_eq!((plan.address().as_str(), plan.scheme_is_tls().unwrap()), (address, is_tls));
        }
        for target in ["https://kv", "redis://kv/3?a=b", "redis://:sesame@kv", "rediss://kv"] {
            let text = rejection(&format!("--target {target}")).expect(target);
            assert!(!text.contains("sesame"), "{text}");
        }
    }

    #[test]
    fn durations_and_sizes_are_parsed() {
        assert_eq!(seconds("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(seconds("86400"), Ok(MAX_RUN));
        for bad in ["-1", "86400.1", "NaN", "inf", "", "1s"] {
            assert!(seconds(bad).is_err(), "{bad}");
        }
        assert_eq!((parse_bytes("0"), parse_bytes("4K")), (Ok(0), Ok(4_096)));
        assert_eq!(parse_bytes("4095m"), Ok(4_095 << 20));
        for bad in ["", "k", "4096m", "-1"] {
            assert!(parse_bytes(bad).is_err(), "{bad}");
        }
    }
}
