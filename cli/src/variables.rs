//! Pure. Turns environment variables such as `RINGKV_PASSWORD_FILE` into options.
//!
//! clap can read variables itself, but it would report a conflict where the command line should
//! win, as with `--no-password`, and it would fail on the values that are ignored here.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::builder::{BoolishValueParser, TypedValueParser as _};
use clap::{Arg, Command};

use crate::options::server;

const PREFIX: &str = "RINGKV_";
const URL: &str = "RINGKV_URL";
/// The options for connecting to a cluster.
const CLIENT_OPTIONS: [&str; 7] = [
    "url",
    "user",
    "password-file",
    "ca-file",
    "client-cert-file",
    "client-key-file",
    "server-name",
];
/// The options in [`server`] that these commands have never read from a variable. A pod may set one
/// without effect, so reading it now could change a running cluster.
const WITHOUT_VARIABLE: [(&str, &str); 7] = [
    ("node", "cache-bytes"),
    ("node", "disk-reserve-bytes"),
    ("node", "eviction-bytes"),
    ("node", "lease-ms"),
    ("node", "max-clients-bytes"),
    ("node", "max-script-ms"),
    ("router", "max-clients-bytes"),
];
/// The variables that are read where they are needed, rather than turned into options.
const OTHER_VARIABLES: [&str; 6] = [
    "RINGKV_INTERNAL_TLS_DIR",
    "RINGKV_METRICS_ADDRESS",
    "RINGKV_PROTECT_LATEST",
    "RINGKV_REQUIRE_COLOCATION",
    "RINGKV_REQUIRE_NAMESPACE",
    invariant::VARIABLE,
];
/// Variables that `ringkv local` no longer reads, with its errors. A mere warning would let a new
/// cluster start in another shape than its owner meant, such as without replication.
const REMOVED: [(&str, &str); 2] = [
    ("RINGKV_COPIES", "RINGKV_COPIES is no longer read; rename it to RINGKV_REPLICATION_FACTOR"),
    ("RINGKV_NODES", "RINGKV_NODES is no longer read; rename it to RINGKV_SHARDS"),
];
/// Parts of the names that Kubernetes and Docker define for a service such as `ringkv-http`.
const SERVICE_LINKS: [&str; 3] = ["_SERVICE_HOST", "_SERVICE_PORT", "_TCP_"];
/// Values that are meant for other programs. Kubernetes sets `RINGKV_HTTP_PORT=tcp://…` if there is
/// a Service called `ringkv-http`, and an application may keep its Redis URL in `RINGKV_URL`.
const FOREIGN_SCHEMES: [&str; 7] = ["tcp", "udp", "sctp", "redis", "rediss", "valkey", "valkeys"];

/// The variables that may stand for options, by name.
pub(crate) struct Variables(BTreeMap<String, OsString>);

/// A command line that includes the options from variables.
pub(crate) struct CommandLine {
    /// The name of the program, followed by its arguments.
    pub(crate) words: Vec<OsString>,
    /// The variables that were used.
    pub(crate) variables: Vec<String>,
    /// The variables that no subcommand reads, each with the most similar one that is read.
    pub(crate) unknown: BTreeMap<String, String>,
}

impl CommandLine {
    /// A warning for each unknown variable. The values are left out, because they may be secrets.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.unknown.iter().map(|(name, nearest)| {
            let name = name.escape_debug();
            format!("ignoring the unknown variable {name}; the nearest known one is {nearest}")
        })
    }

    /// Tells the user which variables were used.
    pub(crate) fn note(&self) -> String {
        format!("note: using options from {}", self.variables.join(", "))
    }
}

impl Variables {
    /// Selects ringkv's variables from an environment. An empty one counts as unset.
    pub(crate) fn new(environment: impl IntoIterator<Item = (OsString, OsString)>) -> Self {
        let ours = environment.into_iter().filter_map(|(name, value)| {
            let name = name.into_string().ok().filter(|name| name.starts_with(PREFIX))?;
            let url = value.to_str().and_then(|value| value.split_once("://"));
            let is_foreign = url.is_some_and(|(scheme, _)| FOREIGN_SCHEMES.contains(&scheme));
            (!value.is_empty() && !is_foreign).then_some((name, value))
        });
        let mut all: BTreeMap<String, OsString> = ours.collect();
        // This leads a container's health check to the server that runs next to it.
        if let Some(port) = all.get("RINGKV_HTTP_PORT") {
            let address = format!("localhost:{}", port.to_string_lossy().trim());
            all.entry(URL.to_owned()).or_insert_with(|| address.into());
        }
        Self(all)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Adds an option for each variable of the subcommand, unless `words` already has that option
    /// or one that contradicts it.
    ///
    /// # Errors
    /// A server would grant a password more rights than it was meant to have, the variable of a
    /// flag is neither true nor false, or a variable has been removed.
    pub(crate) fn apply(
        &self,
        mut program: Command,
        mut words: Vec<OsString>,
    ) -> Result<CommandLine, &'static str> {
        if self.0.is_empty() {
            return Ok(CommandLine { words, variables: Vec::new(), unknown: BTreeMap::new() });
        }
        program.build();
        let mut command = &program;
        let mut position = 1;
        while let Some(nested) = words.get(position).and_then(|it| command.find_subcommand(it)) {
            command = nested;
            position += 1;
        }
        let given: Vec<&Arg> = command.get_arguments().filter(|it| is_given(it, &words)).collect();
        let excludes =
            |one: &Arg, other: &Arg| command.get_arg_conflicts_with(one).contains(&other);
        let is_decided = |option: &Arg| {
            given.iter().any(|it| *it == option || excludes(it, option) || excludes(option, it))
        };
        let wants_help = words.iter().any(|word| word == "--help" || word == "-h");
        let removed = REMOVED.iter().find(|(name, _)| self.0.contains_key(*name));
        if let Some((_, error)) = removed.filter(|_| command.get_name() == "local" && !wants_help) {
            return Err(error);
        }
        let mut variables = Vec::new();
        for option in command.get_arguments().filter(|it| !wants_help && !is_decided(it)) {
            let Some(long) = option.get_long().filter(|_| has_variable(command, option)) else {
                continue;
            };
            if long == "password-file" && !is_client(command) {
                self.check_server_password()?;
            }
            let names = option.get_long_and_visible_aliases().unwrap_or_default();
            let found = names.into_iter().find_map(|it| self.0.get_key_value(&variable_of(it)));
            let Some((name, value)) = found else { continue };
            let (mut word, value) = (OsString::from(format!("--{long}")), trimmed(value, option));
            if option.get_action().takes_values() {
                word.extend([OsStr::new("="), &value]);
            } else {
                let is_set = BoolishValueParser::new().parse_ref(command, None, &value);
                if !is_set.map_err(|_| "RINGKV_NO_PASSWORD must be true or false")? {
                    continue;
                }
                // A copied `docker run` command must not open a volume that has a password.
                if command.get_name() == "local" {
                    words.insert(position, "--keep-saved-password".into());
                }
            }
            words.insert(position, word);
            variables.push(name.clone());
        }
        Ok(CommandLine { words, variables, unknown: self.unknown(&program) })
    }

    fn unknown(&self, program: &Command) -> BTreeMap<String, String> {
        let options = program.get_subcommands().flat_map(|command| {
            command.get_arguments().filter(move |option| has_variable(command, option))
        });
        let longs = options.filter_map(Arg::get_long_and_visible_aliases).flatten();
        let known: Vec<_> =
            longs.map(variable_of).chain(OTHER_VARIABLES.map(String::from)).collect();
        let is_unknown = |name: &&String| {
            !known.contains(name) && !SERVICE_LINKS.iter().any(|part| name.contains(part))
        };
        let with_nearest = |name: &String| {
            let upper = name.to_ascii_uppercase();
            let similarity = |other: &str| strsim::sorensen_dice(&upper, other);
            // Whoever has set RINGKV_PASSWORD must not be advised to do without one.
            let is_negated = |name: &str| name.starts_with("RINGKV_NO");
            let candidates = known.iter().filter(|other| is_negated(&upper) || !is_negated(other));
            let nearest = candidates.max_by(|a, b| similarity(a).total_cmp(&similarity(b)))?;
            Some((name.clone(), nearest.clone()))
        };
        self.names().filter(is_unknown).filter_map(with_nearest).collect()
    }

    fn check_server_password(&self) -> Result<(), &'static str> {
        let has_user = self.0.get("RINGKV_USER").is_some_and(|user| user != "default");
        if has_user && self.0.contains_key("RINGKV_PASSWORD_FILE") {
            return Err("RINGKV_PASSWORD_FILE holds the password of RINGKV_USER, but a server \
                        would give it the role admin; unset both, and see --users-file");
        }
        Ok(())
    }
}

/// Whether a variable can set the option. `ringkv local` takes one for each option with a value,
/// because a CI service cannot be given arguments.
fn has_variable(command: &Command, option: &Arg) -> bool {
    let long = option.get_long().unwrap_or_default();
    match command.get_name() {
        // The only flag with a variable.
        "local" | "node" | "router" if long == "no-password" => true,
        "local" => option.get_action().takes_values() && !option.is_hide_set(),
        "router" if matches!(long, "announce" | "discovery" | "sentinel-names" | "threads") => true,
        name @ ("node" | "router") if is_server_variable(name, option) => true,
        "node" | "router" | "operator" => {
            matches!(long, "log-format" | "password-file" | "token-file")
        }
        _ => is_client(command) && CLIENT_OPTIONS.contains(&long),
    }
}

fn is_server_variable(command: &str, option: &Arg) -> bool {
    let long = option.get_long().unwrap_or_default();
    server::contains(option) && !WITHOUT_VARIABLE.contains(&(command, long))
}

/// Returns a function that adds its variable to the help of each option in [`server`].
pub(crate) fn named_in_help(command: &'static str) -> impl Fn(Arg) -> Arg {
    move |option| match (option.get_help(), option.get_long()) {
        (Some(help), Some(long)) if is_server_variable(command, &option) => {
            let help = format!("{help} [env: {}]", variable_of(long));
            option.help(help)
        }
        _ => option,
    }
}

/// Whether the command connects to a cluster's HTTP API.
fn is_client(command: &Command) -> bool {
    command.get_arguments().any(|option| option.get_long() == Some("url"))
}

/// Removes the spaces around a value and around the items of a list, which environment files keep.
/// A path stays as it is, because data may already be stored under it.
fn trimmed(value: &OsStr, option: &Arg) -> OsString {
    let is_path = option.get_value_parser().type_id() == TypeId::of::<PathBuf>();
    match value.to_str().filter(|_| !is_path) {
        Some(text) if option.get_value_delimiter() == Some(',') => {
            text.split(',').map(str::trim).collect::<Vec<_>>().join(",").into()
        }
        Some(text) => text.trim().into(),
        None => value.to_owned(),
    }
}

fn variable_of(long: &str) -> String {
    format!("{PREFIX}{}", long.to_ascii_uppercase().replace('-', "_"))
}

/// Whether the option is among the words under any of its names. No value can be mistaken for it,
/// because the parser does not let a separate value start with `--`.
fn is_given(option: &Arg, words: &[OsString]) -> bool {
    let mut names = option.get_all_aliases().unwrap_or_default();
    names.extend(option.get_long());
    words.iter().take_while(|word| *word != "--").any(|word| {
        let word = word.to_string_lossy();
        let name = word.strip_prefix("--").and_then(|rest| rest.split('=').next());
        name.is_some_and(|name| names.contains(&name))
    })
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::Cli;

    fn apply(variables: &str, line: &str) -> Result<String, &'static str> {
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        let pairs = pairs.map(|(name, value)| (variable_of(name).into(), value.into()));
        let words = ["ringkv"].into_iter().chain(line.split(' ')).map(OsString::from).collect();
        let words = Variables::new(pairs).apply(Cli::command(), words)?.words;
        Cli::try_parse_from(&words).expect(line);
        Ok(words[1..].iter().map(|word| word.to_str().unwrap()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn every_router_option_has_a_variable_in_both_commands() {
        let options = <server::RouterOptions as clap::Args>::augment_args(Command::default());
        for option in options.get_arguments() {
            let (long, help) = (option.get_long().unwrap(), option.get_help().unwrap().to_string());
            let default =
                help.trim_end_matches(']').split_once("[default: ").map_or("x", |it| it.1);
            for line in ["local", "router --coordinator c"] {
                let applied = apply(&format!("{long}={default}"), line).unwrap();
                assert!(applied.contains(&format!("--{long}={default}")), "{applied}");
            }
        }
    }

    #[test]
    fn a_variable_sets_its_option() {
        for (variables, line, expected) in [
            ("PASSWORD_FILE=p", "local", "local --password-file=p"),
            ("NO_PASSWORD=true", "local", "local --no-password --keep-saved-password"),
            ("NO_PASSWORD=1\r", "router --coordinator c", "router --no-password --coordinator c"),
            ("NO_PASSWORD=false PASSWORD_FILE=p", "local", "local --password-file=p"),
            ("SHARDS=3\r", "local", "local --shards=3"),
            ("SENTINEL_NAMES=a,\tb", "local", "local --sentinel-names=a,b"),
            ("DATA=d\t", "local", "local --data=d\t"),
            ("APART=1", "local", "local --separate-processes=1"),
            ("SEPARATE_PROCESSES=1", "local", "local --separate-processes=1"),
            ("URL=kv:1 SHARDS=9", "scale 5", "scale --url=kv:1 5"),
            ("HTTP_PORT=7", "status", "status --url=localhost:7"),
            ("PASSWORD_FILE=p", "status --user u", "status --password-file=p --user u"),
            (
                "MAX_SCRIPT_MS=900 SPLIT_MULTI_KEY=true",
                "router --coordinator c",
                "router --split-multi-key=true --max-script-ms=900 --coordinator c",
            ),
            ("ANNOUNCE=kv:1", "router --coordinator c", "router --announce=kv:1 --coordinator c"),
            ("THREADS=4", "router --coordinator c", "router --threads=4 --coordinator c"),
            ("THREAD_USE=all", "router --coordinator c", "router --thread-use=all --coordinator c"),
            ("ROUTER_THREADS=4", "local", "local --router-threads=4"),
            ("TOKEN_FILE=t", "router --coordinator c", "router --token-file=t --coordinator c"),
        ] {
            assert_eq!(apply(variables, line).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn the_command_line_wins_and_unrelated_variables_are_ignored() {
        for (variables, line) in [
            ("RESP_PORT=1 SHARDS=2", "local --port=3 --shards 4"),
            ("PASSWORD_FILE=p USERS_FILE=u TLS_DIR=t", "local --no-password --no-users --no-tls"),
            ("NO_PASSWORD=false NO_USERS=true REACHED_AT=::1 DATA=", "local"),
            ("NO_PASSWORD=true", "local --password-file p"),
            ("NO_PASSWORD=true", "router --coordinator c --password-file p"),
            ("PORT=tcp://10.0.0.1:6379 HTTP_PORT=tcp://10.0.0.2:5000", "local"),
            ("URL=redis://kv:6379 HTTP_PORT=tcp://10.0.0.2:5000", "status"),
            ("URL=kv:1", "backup list dir"),
            ("PASSWORD_FILE=p", "bench"),
            ("MAX_CLIENTS=1", "router --coordinator c"),
        ] {
            assert_eq!(apply(variables, line).as_deref(), Ok(line));
        }
    }

    #[test]
    fn an_unknown_variable_is_reported_with_the_nearest_name() {
        for (name, nearest) in [
            ("USER_FILE", Some("USERS_FILE")),
            ("TLS", Some("TLS_DIR")),
            ("DATA_DIR", Some("DATA")),
            ("PASSWORD", Some("PASSWORD_FILE")),
            ("NOPASSWORD", Some("NO_PASSWORD")),
            ("SHARDS", None),
            ("METRICS_ADDRESS", None),
            ("SERVICE_HOST", None),
            ("HTTP_PORT_5000_TCP_PORT", None),
        ] {
            let variables = Variables::new([(variable_of(name).into(), "1".into())]);
            let line = variables.apply(Cli::command(), vec!["ringkv".into(), "status".into()]);
            assert_eq!(line.unwrap().unknown.into_values().next(), nearest.map(variable_of));
        }
    }

    #[test]
    fn a_removed_variable_keeps_a_cluster_from_starting_and_names_its_successor() {
        for (variable, successor) in [("COPIES=3", "REPLICATION_FACTOR"), ("NODES=5", "SHARDS")] {
            assert!(apply(variable, "local").unwrap_err().ends_with(&variable_of(successor)));
            assert_eq!(apply(variable, "status").as_deref(), Ok("status"));
        }
    }

    #[test]
    fn a_doubtful_value_does_not_switch_the_password_off() {
        assert!(apply("NO_PASSWORD=sesame", "local").is_err());
    }

    #[test]
    fn a_users_password_does_not_become_that_of_a_server() {
        let variables = "USER=viewer PASSWORD_FILE=p";
        assert!(apply(variables, "local").is_err());
        assert!(apply(variables, "local --password-file q").is_ok());
        assert!(apply(variables, "status").is_ok());
    }
}
