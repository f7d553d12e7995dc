//! Pure. Per-connection state, and the commands that use it, such as AUTH, HELLO and SELECT.

mod client;
pub(super) mod monitor;

use crate::commands::{Id, Rights, Role, arity_error, lookup};
use crate::{Command, Limits, Protocol, is_keyword};
use bytes::Bytes;

pub use self::client::ConnectionStatus;
use self::client::check_printable;
use super::login::{DEFAULT_USER, Login, PasswordCheck, Stage, User};
use super::pubsub::{Subscriptions, reply_in_subscriber_mode};
use super::transaction::{MAX_QUEUED_BYTES, SELECT_NEEDS_ROUTER, State};
use super::{
    CommandResult, NOT_AN_INTEGER, REDIS_VERSION, Reply, SYNTAX_ERROR, Transaction, WatchedKey,
    modules, parse_integer,
};

/// The number of databases that clients can SELECT.
pub const DATABASES: u8 = 16;

/// Limits on the argument count and size before a client authenticates. They match Redis' limits or
/// are slightly higher.
const MAX_ARGS_BEFORE_AUTH: usize = 16;
const MAX_BULK_BYTES_BEFORE_AUTH: usize = 16 << 10;

/// The error for a client that has not authenticated.
pub const NO_PASSWORD: &str = "NOAUTH Authentication required.";
const NO_PASSWORD_IN_HELLO: &str = "NOAUTH HELLO must be called with the client already \
     authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to \
     authenticate the client and select the RESP protocol version at the same time";

/// Tightens `limits` for an unauthenticated client, leaving enough room for AUTH and HELLO.
pub fn limits_before_auth(limits: Limits) -> Limits {
    Limits {
        max_args: limits.max_args.min(MAX_ARGS_BEFORE_AUTH),
        max_bulk_bytes: limits.max_bulk_bytes.min(MAX_BULK_BYTES_BEFORE_AUTH),
        // This limits the commands whose arguments may be oversized.
        max_command_bytes: limits
            .max_command_bytes
            .min(2 * MAX_ARGS_BEFORE_AUTH * MAX_BULK_BYTES_BEFORE_AUTH),
        ..limits
    }
}

/// The state of one client connection.
#[derive(Clone, Debug)]
pub struct Session {
    login: Login,
    transaction: Transaction,
    max_queued_bytes: usize,
    /// Whether the connection is to a router, which allows more commands in a transaction.
    is_on_router: bool,
    /// The channels and patterns that the client has subscribed to.
    pub subscriptions: Subscriptions,
    /// Whether HELLO lists the JSON module.
    pub lists_json_module: bool,
    id: u64,
    client_address: String,
    local_address: String,
    connected_ms: u64,
    protocol: Protocol,
    database: u8,
    /// The internal databases that this client can SELECT.
    reserved_databases: &'static [u8],
    /// The setting of CLIENT NO-TOUCH.
    is_no_touch: bool,
    name: Bytes,
    library_name: Bytes,
    library_version: Bytes,
}

impl Session {
    /// Creates the state of a new connection. `connected_ms` is the Unix time of the connection in
    /// milliseconds.
    pub fn new(id: u64, client_address: String, local_address: String, connected_ms: u64) -> Self {
        Self {
            login: Login::open(),
            transaction: Transaction::default(),
            max_queued_bytes: MAX_QUEUED_BYTES,
            is_on_router: false,
            subscriptions: Subscriptions::default(),
            lists_json_module: false,
            id,
            client_address,
            local_address,
            connected_ms,
            protocol: Protocol::Resp2,
            database: 0,
            reserved_databases: &[],
            is_no_touch: false,
            name: Bytes::new(),
            library_name: Bytes::new(),
            library_version: Bytes::new(),
        }
    }

    /// Requires the client to authenticate before it runs commands.
    #[must_use]
    pub fn locked(self) -> Self {
        Self { login: Login::locked(), ..self }
    }

    /// Lifts the limit on the size of a transaction, for a server that enforces its own.
    #[must_use]
    pub fn without_transaction_limit(self) -> Self {
        Self { max_queued_bytes: usize::MAX, ..self }
    }

    /// Lets a transaction use several databases, and queue the commands that
    /// [a router answers](super::is_answered_by_router).
    #[must_use]
    pub fn on_router(self) -> Self {
        Self { is_on_router: true, ..self }
    }

    /// Lets the client SELECT these internal databases too.
    #[must_use]
    pub fn with_reserved_databases(self, reserved_databases: &'static [u8]) -> Self {
        Self { reserved_databases, ..self }
    }

    /// Whether the client still has to authenticate.
    #[inline]
    pub const fn is_locked(&self) -> bool {
        matches!(self.login.stage, Stage::Locked)
    }

    /// Whether an unauthenticated client may run this command.
    pub const fn is_allowed_without_auth(id: Id) -> bool {
        matches!(id, Id::Auth | Id::Hello | Id::Quit | Id::Reset)
    }

    /// Whether the client is unauthenticated, inside MULTI or in subscriber mode. If so, its
    /// commands must go through [`Self::intercept`] first.
    #[inline]
    pub const fn is_restricted(&self) -> bool {
        self.is_locked() || self.is_in_multi() || self.is_in_subscriber_mode()
    }

    /// Whether the client has sent MULTI, but neither EXEC nor DISCARD.
    pub const fn is_in_multi(&self) -> bool {
        !matches!(self.transaction.state, State::None)
    }

    /// Whether the client has watched keys for its next transaction.
    pub const fn is_watching(&self) -> bool {
        !self.transaction.watched.is_empty()
    }

    /// In RESP2, a subscriber could not tell the replies of most commands from messages.
    const fn is_in_subscriber_mode(&self) -> bool {
        self.subscriptions.n_bytes() > 0 && matches!(self.protocol, Protocol::Resp2)
    }

    /// Rejects or queues a command while the session is restricted, and returns the reply. Returns
    /// `None` if the command should be handled normally.
    pub fn intercept(&mut self, command: &Command) -> Option<Reply> {
        let spec = lookup(command.name());
        if self.is_in_subscriber_mode() {
            return reply_in_subscriber_mode(spec?, command);
        }
        if !self.is_locked() {
            return self.transaction.queue(
                spec,
                command,
                &self.login.user.rights,
                self.database,
                self.max_queued_bytes,
                self.is_on_router,
            );
        }
        let spec = spec.filter(|spec| spec.accepts_arg_count(command.len()))?;
        (!Self::is_allowed_without_auth(spec.id)).then(|| Reply::Error(NO_PASSWORD.into()))
    }

    /// If `command` is the EXEC of a valid transaction, ends the transaction and returns it.
    pub fn end_transaction(&mut self, command: &Command) -> Option<Transaction> {
        let is_valid = matches!(self.transaction.state, State::Queueing) && !self.is_locked();
        let ends = is_valid && command.name_is("EXEC") && command.len() == 1;
        let ends = ends && self.rights().rules().allows_every_form(Id::Exec);
        ends.then(|| std::mem::take(&mut self.transaction))
    }

    /// Records the current versions of the keys of a WATCH, and returns the reply.
    pub fn watch(&mut self, versions: impl IntoIterator<Item = WatchedKey>) -> Reply {
        self.transaction
            .watch(self.database, versions)
            .map_or_else(|text| Reply::Error(text.into()), |()| Reply::Ok)
    }

    /// Records that the decoder rejected a command, which aborts any open transaction.
    pub fn reject_command(&mut self) {
        self.transaction.abort();
    }

    /// The database of the next command, which a SELECT in the open transaction changes.
    pub fn next_database(&self) -> u8 {
        self.transaction.selected().unwrap_or(self.database)
    }

    /// The name and the password with which this AUTH or HELLO would try to log in.
    pub fn credentials_in(id: Id, command: &Command) -> Option<(Vec<u8>, Vec<u8>)> {
        let mut credentials = None;
        let record = |name: &[u8], password: &[u8]| {
            credentials = Some((name.to_vec(), password.to_vec()));
            PasswordCheck::Incorrect
        };
        let mut session = Self::new(0, String::new(), String::new(), 0).locked();
        drop(session.execute(id, command, 0, record));
        credentials
    }

    /// The watched keys, and the commands that have been queued since MULTI.
    pub const fn transaction(&self) -> &Transaction {
        &self.transaction
    }

    /// The size of the watched keys, queued commands and subscriptions, in bytes.
    pub const fn queued_bytes(&self) -> usize {
        self.transaction.n_bytes() + self.subscriptions.n_bytes()
    }

    /// Marks the client as authenticated by some means other than a password.
    pub fn unlock(&mut self) {
        if self.is_locked() {
            self.log_in(User::default());
        }
    }

    /// Runs the connection as a user who has been authenticated by some means other than a command.
    pub fn log_in(&mut self, user: User) {
        self.login = Login::of(user);
    }

    /// The user that the client has authenticated as.
    pub const fn user(&self) -> Option<&User> {
        if matches!(self.login.stage, Stage::Authenticated) { Some(&self.login.user) } else { None }
    }

    /// The name of the user that the connection runs as.
    pub fn user_name(&self) -> &str {
        &self.login.user.name
    }

    /// The ID of that user.
    #[inline]
    pub const fn user_id(&self) -> u32 {
        self.login.user.id
    }

    /// What the client may do.
    #[inline]
    pub const fn rights(&self) -> &Rights {
        &self.login.user.rights
    }

    /// The role in [`Self::rights`].
    #[inline]
    pub const fn role(&self) -> Role {
        self.rights().role()
    }

    /// Changes the rights of the user. An open transaction is aborted if they forbid any of its
    /// commands, which were checked against the previous ones.
    pub fn set_rights(&mut self, rights: Rights) {
        let is_forbidden = |(command, database): (&Command, u8)| {
            lookup(command.name()).is_some_and(|it| rights.check(it, command, database).is_err())
        };
        if self.transaction.with_databases(self.database).any(is_forbidden) {
            self.transaction.abort();
        }
        self.login.user.rights = rights;
    }

    /// The connection ID. It is unique across the routers of a cluster, or within one shard.
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// The name that the client set, or empty if it has none.
    pub fn name(&self) -> &Bytes {
        &self.name
    }

    /// The client's address, for logging.
    pub fn client_address(&self) -> &str {
        &self.client_address
    }

    /// The address to which the client has connected.
    pub fn local_address(&self) -> &str {
        &self.local_address
    }

    /// How long the client has been connected at the Unix time `now_ms`.
    pub const fn age_seconds(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.connected_ms) / 1_000
    }

    /// The selected database.
    #[inline]
    pub const fn database(&self) -> u8 {
        self.database
    }

    /// Switches to `database`, which may be an internal one that clients cannot SELECT.
    pub const fn set_database(&mut self, database: u8) {
        self.database = database;
    }

    /// The protocol in which replies are encoded.
    pub const fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Executes a command of kind `Connection`. The caller must close the connection after QUIT.
    /// `check` verifies a user's name and password if authentication is required.
    pub fn execute(
        &mut self,
        id: Id,
        command: &Command,
        now_ms: u64,
        check: impl FnOnce(&[u8], &[u8]) -> PasswordCheck,
    ) -> CommandResult {
        if self.is_locked() && !Self::is_allowed_without_auth(id) {
            return Err(NO_PASSWORD.into());
        }
        let arg = |position| command.arg(position).unwrap_or_default();
        match id {
            Id::Ping => match command.len() {
                1 => Ok(Reply::Simple("PONG")),
                2 => Ok(Reply::value(command.arg_bytes(1))),
                _ => Err(arity_error("ping").into()),
            },
            Id::Echo => Ok(Reply::value(command.arg_bytes(1))),
            // READONLY has no effect, because only leaders serve reads.
            Id::Asking | Id::Quit | Id::ReadOnly | Id::ReadWrite => Ok(Reply::Ok),
            Id::Reset => {
                if self.user().is_some() {
                    self.login = Login::locked();
                }
                self.transaction = Transaction::default();
                self.protocol = Protocol::Resp2;
                self.database = 0;
                self.is_no_touch = false;
                self.name = Bytes::new();
                Ok(Reply::Simple("RESET"))
            }
            Id::Multi => Ok(self.transaction.begin().map(|()| Reply::Ok)?),
            Id::Exec => Err(self.transaction.reject_exec().into()),
            Id::Discard => Ok(self.transaction.discard().map(|()| Reply::Ok)?),
            Id::Unwatch => {
                self.transaction.unwatch();
                Ok(Reply::Ok)
            }
            Id::Select => self.select(arg(1)),
            Id::Auth => self.auth(command, check),
            Id::Hello => self.hello(command, check),
            Id::Client => self.client(command, now_ms),
            other => Err(format!("ERR {other:?} is not a connection command").into()),
        }
    }

    fn select(&mut self, word: &[u8]) -> CommandResult {
        let is_named = |database: &u8| parse_integer(word) == Some((*database).into());
        let reserved = self.reserved_databases.iter().copied().find(is_named);
        let database = reserved.map_or_else(|| parse_database(word), Ok)?;
        if database != self.database && self.is_watching() && !self.is_on_router {
            return Err(SELECT_NEEDS_ROUTER.into());
        }
        self.database = database;
        Ok(Reply::Ok)
    }

    fn auth(
        &mut self,
        command: &Command,
        check: impl FnOnce(&[u8], &[u8]) -> PasswordCheck,
    ) -> CommandResult {
        let arg = |position| command.arg(position).unwrap_or_default();
        let outcome = match command.len() {
            2 if self.login.stage == Stage::Open => {
                Err("ERR AUTH <password> called without any password configured for the default \
                      user. Are you sure your configuration is correct?"
                    .into())
            }
            2 => self.login.attempt(DEFAULT_USER.as_bytes(), arg(1), check),
            3 => self.login.attempt(arg(1), arg(2), check),
            _ => Err(SYNTAX_ERROR.into()),
        };
        outcome.map(|()| Reply::Ok)
    }

    fn hello(
        &mut self,
        command: &Command,
        check: impl FnOnce(&[u8], &[u8]) -> PasswordCheck,
    ) -> CommandResult {
        let protocol = match command.arg(1).map(parse_integer) {
            None => self.protocol,
            Some(Some(2)) => Protocol::Resp2,
            Some(Some(3)) => Protocol::Resp3,
            Some(Some(_)) => return Err("NOPROTO unsupported protocol version".into()),
            Some(None) => {
                return Err("ERR Protocol version is not an integer or out of range".into());
            }
        };
        let mut words = command.args().skip(2);
        let (mut name, mut login) = (None, None);
        while let Some(word) = words.next() {
            let rest = words.len();
            if is_keyword(word, "AUTH") && rest >= 2 {
                login = words.next().zip(words.next());
            } else if is_keyword(word, "SETNAME") && rest >= 1 {
                name = words.next();
            } else {
                let word = String::from_utf8_lossy(word);
                return Err(format!("ERR Syntax error in HELLO option '{word}'").into());
            }
        }
        if let Some(name) = name {
            check_printable(name, "Client names")?;
        }
        if let Some((user, password)) = login {
            self.login.attempt(user, password, check)?;
        }
        if self.is_locked() {
            return Err(NO_PASSWORD_IN_HELLO.into());
        }
        if let Some(name) = name {
            self.set_name(name)?;
        }
        self.protocol = protocol;
        let pair = |name: &str, value| (Reply::text(name), value);
        Ok(Reply::Map(vec![
            pair("server", Reply::text("redis")),
            pair("version", Reply::text(REDIS_VERSION)),
            pair("proto", Reply::Integer(protocol_number(protocol))),
            pair("id", Reply::Integer(i64::try_from(self.id).unwrap_or(i64::MAX))),
            pair("mode", Reply::text("standalone")),
            pair("role", Reply::text("master")),
            pair("modules", modules::list(self.lists_json_module)),
        ]))
    }
}

const fn protocol_number(protocol: Protocol) -> i64 {
    match protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 | Protocol::Resp3WithResp2Nulls => 3,
    }
}

/// Parses a database number.
///
/// # Errors
/// Returns the text of the error reply unless `word` is an integer below [`DATABASES`].
pub fn parse_database(word: &[u8]) -> Result<u8, &'static str> {
    let index = parse_integer(word).ok_or(NOT_AN_INTEGER)?;
    match u8::try_from(index) {
        Ok(database) if database < DATABASES => Ok(database),
        _ if i32::try_from(index).is_ok() => Err("ERR DB index is out of range"),
        _ => Err("ERR value is out of range, value must between -2147483648 and 2147483647"),
    }
}
