//! Shell. An authenticated connection to one server of the source.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use net::{ClientTls, ConnectError, Stream};
use resp::redis::ErrorKind;
use shard_api::Secret;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::timeout;

use crate::error::Error;
use crate::status::{Info, unsuitable};
use crate::summary::has_database;
use crate::wire::{Reader, Reply, is_malformed};

const MAX_CONNECT_WAIT: Duration = Duration::from_secs(5);
/// Strings of this size are read even if values must be smaller, for the sake of keys and INFO.
const MIN_STRING_BYTES: usize = 8 << 20;

/// A command and its arguments.
pub(crate) type Command = Vec<Bytes>;

/// Builds a [`Command`] from values that convert to [`Bytes`].
macro_rules! command {
    ($($argument:expr),+) => { vec![$(bytes::Bytes::from($argument)),+] };
}
pub(crate) use command;

/// What all connections to a source have in common.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Secret>,
    pub(crate) tls: Vec<ClientTls>,
    pub(crate) limits: rdb::Limits,
    pub(crate) databases: bulk::DatabaseMap,
    pub(crate) only: bulk::KeyPatterns,
}

impl Settings {
    /// The cluster's database for one of the source's, unless that is not selected or does not fit.
    pub(crate) fn target(&self, database: u32) -> Option<u32> {
        self.databases.target(database).filter(|target| has_database(*target))
    }
}

/// After an error, a connection must not be used again.
pub(crate) struct Connection {
    pub(crate) address: String,
    pub(crate) reader: Reader<ReadHalf<Stream>>,
    pub(crate) writer: WriteHalf<Stream>,
    is_tls: bool,
    database: u32,
    max_string_bytes: usize,
}

impl Connection {
    pub(crate) async fn open(address: &str, settings: &Settings) -> Result<Self, Error> {
        let stream = connect(address, &settings.tls).await;
        let stream = stream.map_err(|error| connection_error(address, &error))?;
        let is_tls = stream.is_tls();
        let (reader, writer) = tokio::io::split(stream);
        let mut connection = Self {
            address: address.to_owned(),
            reader: Reader::new(reader),
            writer,
            is_tls,
            database: 0,
            max_string_bytes: settings.limits.string_bytes.max(MIN_STRING_BYTES),
        };
        if settings.user.is_some() || settings.password.is_some() {
            let mut auth = command!["AUTH"];
            auth.extend(settings.user.clone().map(Bytes::from));
            let password = settings.password.as_ref().map_or(&[][..], Secret::reveal);
            auth.push(Bytes::copy_from_slice(password));
            // The error is not shown, because a server that lacks AUTH quotes the arguments.
            if let Reply::Error(_) = connection.call(auth).await? {
                return Err(Error::SourceUnauthorized { address: address.to_owned() });
            }
        }
        Ok(connection)
    }

    /// Selects a database. SELECT is never pipelined, because the commands after a failed one would
    /// read another database.
    pub(crate) async fn select(&mut self, database: u32) -> Result<(), Error> {
        if database != self.database {
            match self.call(command!["SELECT", database.to_string()]).await? {
                Reply::Text(_) => self.database = database,
                other => return Err(Error::unexpected("SELECT", &other)),
            }
        }
        Ok(())
    }

    /// Fails while the server is loading, because INFO then omits databases without an error.
    pub(crate) async fn info(&mut self) -> Result<Info, Error> {
        let reply = self.call(command!["INFO"]).await?;
        let text = reply.text().ok_or_else(|| Error::unexpected("INFO", &reply))?;
        let text = String::from_utf8_lossy(text);
        if let Some(what) = unsuitable(&text) {
            return Err(Error::Unsuitable(what));
        }
        let info = Info::parse(&text).ok_or(Error::UnknownKeyspace)?;
        if info.is_loading {
            let cause = "it is loading its data".to_owned();
            return Err(Error::SourceUnavailable { address: self.address.clone(), cause });
        }
        Ok(info)
    }

    pub(crate) async fn call(&mut self, command: Command) -> Result<Reply, Error> {
        Ok(self.pipeline(&[command]).await?.pop().unwrap_or(Reply::Null))
    }

    /// Returns one reply for each command. Temporary errors and a missing password fail the whole
    /// pipeline; other errors are returned as replies.
    pub(crate) async fn pipeline(&mut self, commands: &[Command]) -> Result<Vec<Reply>, Error> {
        let mut request = BytesMut::new();
        for command in commands {
            resp::encode::command(&mut request, command);
        }
        let receive = async {
            let mut replies = Vec::with_capacity(commands.len());
            for _ in commands {
                replies.push(self.reader.reply(self.max_string_bytes).await?);
            }
            Ok(replies)
        };
        let exchange = tokio::try_join!(send(&mut self.writer, &request), receive);
        let ((), replies) = exchange.map_err(|error| self.exchange_error(&error))?;
        for reply in &replies {
            let Reply::Error(message) = reply else { continue };
            let address = || self.address.clone();
            let kind = ErrorKind::of(message);
            if kind == ErrorKind::NoAuth {
                return Err(Error::SourceUnauthorized { address: address() });
            }
            if kind.is_transient() {
                let cause = message.clone();
                return Err(Error::SourceUnavailable { address: address(), cause });
            }
        }
        Ok(replies)
    }

    /// Redis closes the connection without a reply if the two sides disagree about TLS.
    fn exchange_error(&self, error: &io::Error) -> Error {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        let is_closed = matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof);
        if !is_closed || self.reader.position() > 0 {
            return connection_error(&self.address, error);
        }
        let hint = match self.is_tls {
            true => "it may require --source-client-cert-file",
            false => "if this is a TLS port, use rediss://",
        };
        let cause = format!("it closed the connection without a reply ({hint})");
        Error::SourceUnavailable { address: self.address.clone(), cause }
    }
}

/// Writes all bytes, including those that TLS has buffered.
pub(crate) async fn send(writer: &mut WriteHalf<Stream>, bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}

/// Connects with the first of the TLS settings that accepts the server, or in plaintext if there
/// are no settings.
async fn connect(address: &str, candidates: &[ClientTls]) -> io::Result<Stream> {
    let dial = || timeout(MAX_CONNECT_WAIT, net::connect(address));
    let mut first_error = None;
    for tls in candidates {
        match tls.handshake(dial().await??, address).await {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                first_error.get_or_insert(error);
            }
            result => return result,
        }
    }
    match first_error {
        Some(error) => Err(error),
        None => Ok(dial().await??.into()),
    }
}

fn connection_error(address: &str, error: &io::Error) -> Error {
    let address = address.to_owned();
    match error.kind() {
        io::ErrorKind::InvalidData if is_malformed(error) => Error::NotRedis { address },
        io::ErrorKind::InvalidData => Error::SourceTls { address, cause: ConnectError::of(error) },
        _ => Error::SourceUnavailable { address, cause: error.to_string() },
    }
}
