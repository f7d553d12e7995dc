//! Pure. A client's options for CLIENT TRACKING, and the keys that its commands make it cache.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use resp::commands::{CommandSpec, INVALIDATION_CHANNEL, Id, Kind, arity_error, lookup};
use resp::redis::{CommandResult, NOT_AN_INTEGER, Reply, SYNTAX_ERROR, parse_integer};
use resp::{Command, Protocol, encode};

/// Maximum total size of one client's prefixes, in bytes. Each is compared with all the others.
const MAX_PREFIX_BYTES: usize = 64 << 10;
/// What a prefix is charged in addition to its length, in bytes.
const PREFIX_OVERHEAD_BYTES: usize = 64;

/// The text of an error reply.
type ErrorText = Cow<'static, str>;

/// Which keys a client hears of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Those that it has read.
    Default,
    /// Those that it has read right after CLIENT CACHING YES.
    OptIn,
    /// Those that it has read, except right after CLIENT CACHING NO.
    OptOut,
    /// All keys with one of these prefixes.
    Broadcast(BTreeSet<Bytes>),
}

/// The state of a client that has turned tracking on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tracking {
    pub(crate) mode: Mode,
    /// The ID of the client that gets the invalidations instead.
    pub(crate) redirect: Option<u64>,
    /// Whether that client has gone.
    pub(crate) is_redirect_broken: bool,
    /// Whether the client's own writes send it no invalidation.
    pub(crate) is_no_loop: bool,
    /// Whether CLIENT CACHING has made an exception for the next command or transaction.
    has_exception: bool,
    /// Whether the client may cache the result of its latest command or transaction.
    pub(crate) is_caching: bool,
}

impl Tracking {
    /// Parses CLIENT TRACKING for a client in the state `current`. Returns `None` for OFF.
    pub(crate) fn parse(
        command: &Command,
        current: Option<&Self>,
    ) -> Result<Option<Self>, ErrorText> {
        if command.len() < 3 {
            return Err(arity_error("client|tracking").into());
        }
        let options = Options::parse(command)?;
        if command.arg_is(2, "OFF") {
            return Ok(None);
        }
        if !command.arg_is(2, "ON") {
            return Err(SYNTAX_ERROR.into());
        }
        Ok(Some(Self {
            mode: options.mode(current.map(|current| &current.mode))?,
            redirect: options.redirect,
            is_redirect_broken: false,
            is_no_loop: options.is_no_loop,
            has_exception: false,
            is_caching: false,
        }))
    }

    /// Executes CLIENT CACHING.
    pub(crate) fn set_caching(tracking: Option<&mut Self>, command: &Command) -> CommandResult {
        let tracking = tracking.ok_or(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN \
             or OPTOUT mode enabled",
        )?;
        let (word, mode, mode_name) = match command.len() {
            3 if command.arg_is(2, "YES") => ("YES", Mode::OptIn, "OPTIN"),
            3 if command.arg_is(2, "NO") => ("NO", Mode::OptOut, "OPTOUT"),
            3 => return Err(SYNTAX_ERROR.into()),
            _ => return Err(arity_error("client|caching").into()),
        };
        if tracking.mode != mode {
            let condition = format!("when tracking is enabled in {mode_name} mode");
            return Err(format!("ERR CLIENT CACHING {word} is only valid {condition}.").into());
        }
        tracking.has_exception = true;
        Ok(Reply::Ok)
    }

    /// Returns the keys that the client may cache after this command, or after the commands of this
    /// transaction. A script counts as reading the keys that it declares.
    pub(crate) fn cached_keys<'a>(
        &mut self,
        commands: &'a [Command],
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let has_exception = std::mem::take(&mut self.has_exception);
        let caches = match self.mode {
            Mode::Default => true,
            Mode::OptIn => has_exception,
            Mode::OptOut => !has_exception,
            Mode::Broadcast(_) => false,
        };
        self.is_caching = caches;
        let reads = |spec: &CommandSpec| {
            spec.is_script() || spec.kind == Kind::Read && spec.id != Id::Watch
        };
        keys_of(commands, reads).take_while(move |_| caches)
    }

    /// Whether the client hears of every write to this key.
    pub(crate) fn has_prefix_of(&self, key: &[u8]) -> bool {
        matches!(&self.mode, Mode::Broadcast(all) if all.iter().any(|it| key.starts_with(it)))
    }

    /// The reply to CLIENT GETREDIR.
    pub(crate) fn redirection(tracking: Option<&Self>) -> i64 {
        tracking.map_or(-1, |tracking| tracking.redirect.unwrap_or(0).cast_signed())
    }

    /// The reply to CLIENT TRACKINGINFO.
    pub(crate) fn info(tracking: Option<&Self>) -> Reply {
        let flags = tracking.map_or_else(|| vec!["off"], Self::flags);
        let prefixes = match tracking.map(|tracking| &tracking.mode) {
            Some(Mode::Broadcast(prefixes)) => prefixes.iter().cloned().map(Reply::Bulk).collect(),
            _ => Vec::new(),
        };
        Reply::Map(vec![
            (Reply::text("flags"), Reply::Set(flags.into_iter().map(Reply::text).collect())),
            (Reply::text("redirect"), Reply::Integer(Self::redirection(tracking))),
            (Reply::text("prefixes"), Reply::Array(prefixes)),
        ])
    }

    fn flags(&self) -> Vec<&'static str> {
        let flags = [
            ("on", true),
            ("bcast", matches!(self.mode, Mode::Broadcast(_))),
            ("optin", self.mode == Mode::OptIn),
            ("caching-yes", self.mode == Mode::OptIn && self.has_exception),
            ("optout", self.mode == Mode::OptOut),
            ("caching-no", self.mode == Mode::OptOut && self.has_exception),
            ("noloop", self.is_no_loop),
            ("broken_redirect", self.is_redirect_broken),
        ];
        flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect()
    }
}

/// The keys that these commands may write.
pub(crate) fn written_keys(commands: &[Command]) -> impl Iterator<Item = &[u8]> {
    keys_of(commands, |spec| spec.kind == Kind::Write)
}

fn keys_of(
    commands: &[Command],
    is_included: fn(&CommandSpec) -> bool,
) -> impl Iterator<Item = &[u8]> {
    commands.iter().flat_map(move |command| {
        let spec = lookup(command.name()).filter(|spec| is_included(spec));
        let positions = spec.into_iter().flat_map(|spec| spec.key_positions(command));
        positions.filter_map(|position| command.arg(position))
    })
}

/// The arguments of CLIENT TRACKING that follow ON or OFF.
#[derive(Default)]
struct Options {
    redirect: Option<u64>,
    prefixes: Vec<Bytes>,
    is_broadcast: bool,
    is_opt_in: bool,
    is_opt_out: bool,
    is_no_loop: bool,
}

impl Options {
    fn parse(command: &Command) -> Result<Self, ErrorText> {
        let mut options = Self::default();
        let mut words = command.args().skip(3);
        while let Some(word) = words.next() {
            match word.to_ascii_lowercase().as_slice() {
                b"redirect" if options.redirect.is_some() => {
                    return Err("ERR A client can only redirect to a single other client".into());
                }
                b"redirect" => {
                    let id = parse_integer(words.next().ok_or(SYNTAX_ERROR)?);
                    options.redirect = Some(id.ok_or(NOT_AN_INTEGER)?.cast_unsigned());
                }
                b"prefix" => {
                    let prefix = words.next().ok_or(SYNTAX_ERROR)?;
                    options.prefixes.push(Bytes::copy_from_slice(prefix));
                }
                b"bcast" => options.is_broadcast = true,
                b"optin" => options.is_opt_in = true,
                b"optout" => options.is_opt_out = true,
                b"noloop" => options.is_no_loop = true,
                _ => return Err(SYNTAX_ERROR.into()),
            }
        }
        Ok(options)
    }

    /// The new mode of a client that has the mode `current`.
    fn mode(&self, current: Option<&Mode>) -> Result<Mode, ErrorText> {
        let switch = |what| {
            Err(format!(
                "ERR You can't switch {what} before disabling tracking for this client, and then \
                 re-enabling it with a different mode."
            )
            .into())
        };
        if !self.is_broadcast && !self.prefixes.is_empty() {
            return Err("ERR PREFIX option requires BCAST mode to be enabled".into());
        }
        if current.is_some_and(|mode| matches!(mode, Mode::Broadcast(_)) != self.is_broadcast) {
            return switch("BCAST mode on/off");
        }
        match (self.is_opt_in, self.is_opt_out, current) {
            (true, _, _) | (_, true, _) if self.is_broadcast => {
                Err("ERR OPTIN and OPTOUT are not compatible with BCAST".into())
            }
            (true, true, _) => Err("ERR You can't use both OPTIN and OPTOUT".into()),
            (true, _, Some(Mode::OptOut)) | (_, true, Some(Mode::OptIn)) => {
                switch("OPTIN/OPTOUT mode")
            }
            (true, _, _) => Ok(Mode::OptIn),
            (_, true, _) => Ok(Mode::OptOut),
            (_, _, Some(Mode::Broadcast(existing))) => self.broadcast(existing.clone()),
            _ if self.is_broadcast => self.broadcast(BTreeSet::new()),
            _ => Ok(Mode::Default),
        }
    }

    /// Adds the new prefixes to the client's `existing` ones.
    fn broadcast(&self, mut existing: BTreeSet<Bytes>) -> Result<Mode, ErrorText> {
        let all = existing.iter().chain(&self.prefixes);
        if all.map(|prefix| prefix.len() + PREFIX_OVERHEAD_BYTES).sum::<usize>() > MAX_PREFIX_BYTES
        {
            let limit = format!("a client's prefixes are limited to {MAX_PREFIX_BYTES} bytes");
            return Err(format!("ERR {limit}; use fewer and shorter ones").into());
        }
        for (index, prefix) in self.prefixes.iter().enumerate() {
            let overlaps = |other: &&Bytes| other.starts_with(prefix) || prefix.starts_with(other);
            let old = existing.iter().find(overlaps).map(|other| ("an existing", other));
            let new = self.prefixes.iter().skip(index + 1).find(overlaps);
            if let Some((kind, other)) = old.or(new.map(|other| ("another provided", other))) {
                return Err(format!(
                    "ERR Prefix '{}' overlaps with {kind} prefix '{}'. Prefixes for a single \
                     client must not overlap.",
                    prefix.escape_ascii(),
                    other.escape_ascii()
                )
                .into());
            }
        }
        existing.extend(self.prefixes.iter().cloned());
        existing.extend(self.prefixes.is_empty().then(Bytes::new));
        Ok(Mode::Broadcast(existing))
    }
}

/// Encodes the invalidation of some keys, or of all if `keys` is `None`. In RESP2, it takes the
/// form of a published message.
pub(crate) fn invalidation(keys: Option<&[impl AsRef<[u8]>]>, protocol: Protocol) -> Bytes {
    let header: &[&[u8]] = if protocol == Protocol::Resp3 {
        &[b"invalidate"]
    } else {
        &[b"message", INVALIDATION_CHANNEL]
    };
    let mut out = BytesMut::new();
    encode::aggregate_header(&mut out, protocol, b'>', header.len() + 1);
    header.iter().for_each(|word| encode::bulk(&mut out, word));
    match keys {
        Some(keys) => {
            encode::aggregate_header(&mut out, protocol, b'*', keys.len());
            keys.iter().for_each(|key| encode::bulk(&mut out, key.as_ref()));
        }
        None => Reply::Null.encode(&mut out, protocol),
    }
    out.freeze()
}

/// Encodes the RESP3 message that the client with the ID `redirect` has gone.
pub(crate) fn redirect_broken(redirect: u64) -> Bytes {
    format!(">2\r\n$21\r\ntracking-redir-broken\r\n:{redirect}\r\n").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(line: &str) -> Command {
        Command::new(&Vec::from_iter(line.split(' ')))
    }

    /// The state after each of these lists of arguments for CLIENT TRACKING, or the first error.
    fn apply(steps: &[&str]) -> Result<Option<Tracking>, ErrorText> {
        steps.iter().try_fold(None, |state: Option<Tracking>, arguments| {
            Tracking::parse(&command(&format!("CLIENT TRACKING {arguments}")), state.as_ref())
        })
    }

    #[test]
    fn contradictory_options_are_refused() {
        let long = format!("ON BCAST PREFIX {}", "p".repeat(MAX_PREFIX_BYTES));
        for (steps, error) in [
            (&["MAYBE"][..], "syntax error"),
            (&["ON REDIRECT"], "syntax error"),
            (&["ON REDIRECT 1 REDIRECT 2"], "single other client"),
            (&["ON PREFIX a"], "requires BCAST"),
            (&["ON BCAST OPTIN"], "not compatible"),
            (&["ON OPTIN OPTOUT"], "both"),
            (&["ON", "ON BCAST"], "switch BCAST"),
            (&["ON OPTIN", "ON OPTOUT"], "switch OPTIN/OPTOUT"),
            (&["ON BCAST PREFIX ab PREFIX a"], "'ab' overlaps with another provided prefix 'a'"),
            (&["ON BCAST PREFIX a", "ON BCAST PREFIX ab"], "an existing prefix 'a'"),
            (&[&long], "limited to"),
        ] {
            let found = apply(steps).unwrap_err();
            assert!(found.contains(error), "{steps:?}: {found}");
        }
        assert_eq!(apply(&["ON BCAST", "OFF", "ON OPTIN", "OFF"]), Ok(None));
    }

    #[test]
    fn an_exception_covers_one_command_or_transaction() {
        let commands = ["MGET a b", "SET c 1", "EVAL script 1 d e", "WATCH f"].map(command);
        let keys =
            |tracking: &mut Tracking| Vec::from_iter(tracking.cached_keys(&commands)).concat();
        for (mode, exception, usual, excepted) in
            [("OPTIN", "yes", "", "abd"), ("OPTOUT", "no", "abd", "")]
        {
            let mut tracking = apply(&[&format!("ON {mode}")]).unwrap().unwrap();
            let caching = command(&format!("CLIENT CACHING {exception}"));
            assert_eq!(Tracking::set_caching(Some(&mut tracking), &caching), Ok(Reply::Ok));
            assert_eq!(keys(&mut tracking), excepted.as_bytes());
            assert_eq!(keys(&mut tracking), usual.as_bytes());
        }
    }
}
