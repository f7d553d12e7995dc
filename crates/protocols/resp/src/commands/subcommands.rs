//! Pure. The subcommands of container commands such as CONFIG, with their ACL categories.

use super::Category::{
    Admin, Connection, Dangerous, Json, Keyspace, PubSub, Read, Scripting, Stream, Write,
};
use super::{Categories, Category, CommandSpec, Id};
use crate::Command;

/// The names of some subcommands, separated by spaces, and their categories.
type Group = (&'static str, &'static [Category]);

const ADMIN: &[Category] = &[Admin, Dangerous];

const fn groups(id: Id) -> &'static [Group] {
    match id {
        Id::Acl => &[
            ("cat genpass whoami help", &[]),
            ("deluser dryrun getuser list load log save setuser users", ADMIN),
        ],
        Id::Client => &[
            (
                "caching capa getname getredir id info no-touch reply setinfo setname tracking \
                 trackinginfo help",
                &[Connection],
            ),
            ("kill list no-evict unblock", &[Admin, Dangerous, Connection]),
        ],
        Id::Cluster => &[
            ("info keyslot links myid myshardid nodes shards slots help", &[]),
            ("count-failure-reports replicas slaves", ADMIN),
        ],
        Id::Command => &[("count docs getkeys getkeysandflags info list help", &[Connection])],
        Id::Config => &[("get resetstat rewrite set", ADMIN), ("help", &[])],
        Id::Function => &[
            ("dump kill list stats help", &[Scripting]),
            ("delete flush load restore", &[Write, Scripting]),
        ],
        Id::JsonDebug => &[("memory help", &[Read, Json])],
        Id::Latency => &[("doctor histogram history latest reset", ADMIN), ("help", &[])],
        Id::Memory => &[("usage", &[Read]), ("help", &[])],
        Id::Module => &[("list", ADMIN), ("help", &[])],
        Id::Object => {
            &[("encoding freq idletime refcount", &[Keyspace, Read]), ("help", &[Keyspace])]
        }
        Id::PubSub => {
            &[("channels numpat numsub shardchannels shardnumsub", &[PubSub]), ("help", &[])]
        }
        Id::Script => &[("exists flush kill load show help", &[Scripting])],
        Id::Sentinel => &[(
            "ckquorum get-master-addr-by-name get-primary-addr-by-name master masters myid \
             primaries primary replicas sentinels slaves help",
            &[],
        )],
        Id::SlowLog => &[("get len reset", ADMIN), ("help", &[])],
        Id::XGroup => &[
            ("create createconsumer delconsumer destroy setid", &[Write, Stream]),
            ("help", &[Stream]),
        ],
        Id::XInfo => &[("consumers groups stream", &[Read, Stream]), ("help", &[Stream])],
        _ => &[],
    }
}

/// What a rule can allow or forbid: a command, or a subcommand of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The command.
    pub id: Id,
    /// The command's name.
    pub command: &'static str,
    /// The subcommand's name, in lower case.
    pub subcommand: Option<&'static str>,
    /// Its ACL categories.
    pub categories: Categories,
}

/// As in rules: `get` or `client|id`.
impl std::fmt::Display for Operation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.command)?;
        self.subcommand.map_or(Ok(()), |subcommand| write!(f, "|{subcommand}"))
    }
}

impl CommandSpec {
    /// Whether the command has subcommands.
    pub const fn is_container(&self) -> bool {
        !groups(self.id).is_empty()
    }

    /// The command without a subcommand.
    pub const fn operation(&self) -> Operation {
        Operation { id: self.id, command: self.name, subcommand: None, categories: self.categories }
    }

    /// Iterates over the subcommands.
    pub fn subcommands(&self) -> impl Iterator<Item = Operation> + use<> {
        let container = self.operation();
        groups(self.id).iter().flat_map(move |(names, categories)| {
            let categories = Categories::of(categories);
            names.split(' ').map(move |it| Operation {
                subcommand: Some(it),
                categories,
                ..container
            })
        })
    }

    /// Iterates over everything that a client can run with this command.
    pub fn operations(&self) -> impl Iterator<Item = Operation> + use<> {
        let runs_alone = !self.is_container() || self.has_arity(1);
        runs_alone.then_some(self.operation()).into_iter().chain(self.subcommands())
    }

    /// What `command` asks for, or `None` if its subcommand is unknown.
    pub fn operation_in(&self, command: &Command) -> Option<Operation> {
        if !self.is_container() || command.len() == 1 {
            return Some(self.operation());
        }
        self.subcommands().find(|it| it.subcommand.is_some_and(|name| command.arg_is(1, name)))
    }
}
