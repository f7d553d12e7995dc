//! Pure. The benchmark matrix. A workload combines a kind of request, a connection count, a
//! pipeline depth and a value size, and has speedup goals that depend on the durability mode.

use std::fmt;
use std::str::FromStr;

use anyhow::Context;
use clap::ValueEnum;

/// Connection counts, pipeline depths and value sizes (bytes) of a full run.
const CONNECTIONS: [u32; 3] = [1, 50, 200];
const PIPELINES: [u32; 3] = [1, 16, 100];
const VALUES: [u32; 3] = [16, 256, 1024];
/// With at least this many connections, SETs benefit from group commit.
const MANY_CONNECTIONS: u32 = 50;

/// Names of the sides (the systems under test) that ringkv is compared with.
pub(crate) const NUTCRACKER: &str = "nutcracker";
pub(crate) const DIRECT: &str = "direct";
pub(crate) const BEFORE: &str = "before";
pub(crate) const UNREPLICATED: &str = "unreplicated";
pub(crate) const ETCD: &str = "etcd";
pub(crate) const KVROCKS: &str = "Kvrocks";
pub(crate) const VALKEY: &str = "Valkey, direct";
pub(crate) const REDIS: &str = "redis";
pub(crate) const SHARDED_REDIS: &str = "sharded redis";

/// The kind of request that a workload sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    Set,
    /// GET of existing keys.
    Get,
    /// GET while other connections SET at full speed.
    GetBesideSet,
    /// A script that tries to release a lock now held by another client.
    Release,
    /// A script that takes a token from a token bucket stored in a hash.
    Bucket,
    /// A transaction of SET and GET.
    Multi,
    /// A SET that is acknowledged only once a second replica has it.
    SafeSet,
    /// MGET of ten existing keys.
    Mget,
    /// MSET of ten keys, with values of one byte.
    Mset,
}

const RELEASE: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then \
    return redis.call('del', KEYS[1]) else return 0 end";
const BUCKET: &str = "local full, now = tonumber(ARGV[1]), tonumber(redis.call('time')[1]) \
    local found = redis.call('hmget', KEYS[1], 'tokens', 'at') \
    local left = math.min(full, (found[1] or full) + now - (found[2] or now)) \
    if left < 1 then return 0 end \
    redis.call('hset', KEYS[1], 'tokens', left - 1, 'at', now) \
    redis.call('expire', KEYS[1], full) \
    return 1";

impl Kind {
    /// Returns the workload's Lua script and its arguments, if it has one.
    pub(crate) const fn script(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Release => Some((RELEASE, "key:__rand_int__ token")),
            Self::Bucket => Some((BUCKET, "bucket:__rand_int__ 1000000")),
            Self::Set
            | Self::Get
            | Self::GetBesideSet
            | Self::Multi
            | Self::SafeSet
            | Self::Mget
            | Self::Mset => None,
        }
    }
}

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Durability {
    /// Nothing is persisted.
    #[value(skip)]
    Memory,
    /// Without waiting for fsync, which runs once per second.
    Everysec,
    /// After fsync.
    Always,
}

impl Durability {
    /// The name used by both Redis and ringkv.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Everysec => "everysec",
            Self::Always => "always",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Workload {
    pub(crate) kind: Kind,
    pub(crate) connections: u32,
    /// Pipeline depth: commands per batch on each connection.
    pub(crate) pipeline: u32,
    pub(crate) value_bytes: u32,
}

impl Workload {
    /// Returns the workloads of a full run.
    pub(crate) fn all(durability: Durability) -> Vec<Self> {
        let mut workloads = Vec::new();
        for value_bytes in VALUES {
            for connections in CONNECTIONS {
                for pipeline in PIPELINES {
                    let workload = |kind| Self { kind, connections, pipeline, value_bytes };
                    workloads.extend([Kind::Get, Kind::Set].map(workload));
                }
            }
        }
        if durability == Durability::Always {
            let kind = Kind::GetBesideSet;
            workloads.push(Self { kind, connections: 50, pipeline: 1, value_bytes: 256 });
        }
        workloads
    }

    /// Number of requests in flight across all connections.
    pub(crate) fn in_flight(&self) -> u64 {
        u64::from(self.connections) * u64::from(self.pipeline)
    }

    /// Returns the throughput ratio that ringkv must reach against `side`, if any.
    pub(crate) fn goal(&self, durability: Durability, side: &str) -> Option<f64> {
        match (side, durability, self.kind) {
            (NUTCRACKER, _, Kind::Multi | Kind::SafeSet)
            | (NUTCRACKER, Durability::Everysec, Kind::GetBesideSet) => None,
            (NUTCRACKER, Durability::Everysec, _) => Some(1.0),
            (NUTCRACKER, Durability::Always, Kind::Set) => {
                (self.connections >= MANY_CONNECTIONS).then_some(2.0)
            }
            (NUTCRACKER, Durability::Always, Kind::GetBesideSet) => Some(5.0),
            (BEFORE, ..) => Some(0.97),
            (KVROCKS, ..) => Some(1.2),
            (VALKEY, _, Kind::Get) if self.pipeline > 1 => Some(0.5),
            (UNREPLICATED, _, Kind::Get) => Some(0.95),
            (ETCD, Durability::Always, Kind::SafeSet) => Some(3.0),
            (REDIS | SHARDED_REDIS, Durability::Always, Kind::SafeSet) => Some(1.0),
            _ => None,
        }
    }
}

impl FromStr for Workload {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let parse = || {
            let (kind, numbers) = text.split_once(',')?;
            let kind = Kind::from_str(kind, false).ok()?;
            let number = |text: &str| text.parse::<u32>().ok().filter(|number| *number > 0);
            let numbers: Vec<u32> = numbers.split(',').map(number).collect::<Option<_>>()?;
            let [connections, pipeline, value_bytes] = numbers.try_into().ok()?;
            Some(Self { kind, connections, pipeline, value_bytes })
        };
        parse().context(
            "expected e.g. set,50,16,256; the kinds are set, get, get-beside-set, release, bucket, \
             multi, safe-set, mget and mset",
        )
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, connections, pipeline, value_bytes } = self;
        let name = kind.to_possible_value().ok_or(fmt::Error)?;
        write!(f, "{},{connections},{pipeline},{value_bytes}", name.get_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_round_trip_and_malformed_workloads_are_rejected() {
        for text in
            ["set,1,16,256", "get,5000,10000,1048576", "get-beside-set,50,1,256", "multi,1,1,1"]
        {
            assert_eq!(text.parse::<Workload>().unwrap().to_string(), text);
        }
        for text in ["", "set", "set,1,1", "set,1,1,1,1", "del,1,1,1", "set,0,1,1", "set,1,1,-1"] {
            assert!(text.parse::<Workload>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_full_run_has_each_combination_once() {
        let workloads = Workload::all(Durability::Always);
        assert_eq!(workloads.len(), 2 * 27 + 1);
        assert!(
            workloads.iter().enumerate().all(|(n, workload)| !workloads[..n].contains(workload))
        );
    }

    #[test]
    fn a_goal_depends_on_the_system_compared_with() {
        for (workload, side, expected) in [
            ("safe-set,50,1,16", ETCD, Some(3.0)),
            ("safe-set,50,1,16", REDIS, Some(1.0)),
            ("safe-set,1,1,16", SHARDED_REDIS, Some(1.0)),
            ("safe-set,50,1,16", UNREPLICATED, None),
            ("get,50,1,16", UNREPLICATED, Some(0.95)),
            ("multi,1,1,16", BEFORE, Some(0.97)),
        ] {
            let goal = workload.parse::<Workload>().unwrap().goal(Durability::Always, side);
            assert_eq!(goal, expected, "{workload} {side}");
        }
    }

    #[test]
    fn goals_depend_on_durability_and_workload() {
        use Durability::{Always, Everysec};
        for (durability, workload, expected) in [
            (Everysec, "set,1,1,16", Some(1.0)),
            (Everysec, "get,200,100,1024", Some(1.0)),
            (Always, "set,1,1,16", None),
            (Always, "set,50,16,16", Some(2.0)),
            (Always, "get,50,1,16", None),
            (Always, "get-beside-set,50,1,256", Some(5.0)),
        ] {
            let goal = workload.parse::<Workload>().unwrap().goal(durability, NUTCRACKER);
            assert_eq!(goal, expected, "{durability:?} {workload}");
        }
    }
}
