//! Shell. Follows the replication stream of one server, only to learn which keys change.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use crate::changes::Changes;
use crate::connection::{Connection, Settings, command, send};
use crate::error::Error;
use crate::keyspec::KeySpecs;
use crate::status::Server;
use crate::wire::Reply;

/// Longer arguments are values, or keys that do not fit anyway, and are not buffered.
const MAX_ARGUMENT_BYTES: usize = 1 << 20;
/// The importer always acknowledges offset 0, so that it never counts towards a client's WAIT. For
/// the same reason, GETACK needs no reply of its own.
const ACK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$1\r\n0\r\n";
const ACK_INTERVAL: Duration = Duration::from_millis(250);

/// The end of the last command whose effects are in the dirty set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) replication_id: String,
    pub(crate) offset: u64,
    database: Option<u32>,
}

/// A position in the stream of each server, by address.
pub(crate) type Positions = BTreeMap<String, Position>;

/// A task that reads the stream until the connection fails, or until this handle is dropped.
pub(crate) struct Stream {
    pub(crate) run_id: String,
    position: Arc<Mutex<Position>>,
    task: JoinHandle<io::Result<!>>,
}

impl Stream {
    /// Resumes the stream of `server` at `resume`, or starts it at the current offset. Requests a
    /// rescan unless it could resume. Every change after this returns is recorded in `changes`.
    pub(crate) async fn open(
        server: &Server,
        settings: &Settings,
        resume: Option<Position>,
        changes: &Arc<Mutex<Changes>>,
    ) -> Result<Self, Error> {
        let mut connection = Connection::open(&server.address, settings).await?;
        let table = connection.call(command!["COMMAND"]).await?;
        let specs = KeySpecs::parse(&table).ok_or_else(|| Error::unexpected("COMMAND", &table))?;
        let info = connection.info().await?;
        // A name may lead to several servers. Reads must see every change that the stream reports.
        if info.run_id != server.info.run_id {
            let cause = "another server has taken its place".to_owned();
            return Err(Error::SourceUnavailable { address: server.address.clone(), cause });
        }
        let is_new = resume.is_none();
        // Only after a full resynchronization does a primary's stream start with a SELECT, without
        // which writes to other databases would hold up the cut-over.
        let replication_id =
            if settings.databases.is_all() { info.replication_id } else { "?".to_owned() };
        let current = Position { replication_id, offset: info.offset, database: None };
        let mut position = resume.unwrap_or(current);
        let is_full = synchronize(&mut connection, &mut position).await?;
        if is_new || is_full {
            changes.lock().rescan(None);
        }
        let position = Arc::new(Mutex::new(position));
        let task = follow(connection, is_full, specs, position.clone(), changes.clone());
        Ok(Self { run_id: info.run_id, position, task: tokio::spawn(task) })
    }

    pub(crate) fn position(&self) -> Position {
        self.position.lock().clone()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.task.is_finished()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Sends PSYNC and updates `position` from the reply. Returns whether an RDB file comes first.
async fn synchronize(connection: &mut Connection, position: &mut Position) -> Result<bool, Error> {
    let capabilities = command!["REPLCONF", "capa", "eof", "capa", "psync2"];
    if let Reply::Error(cause) = connection.call(capabilities).await? {
        return Err(Error::PsyncRefused { cause });
    }
    // This leaves all keys out of the RDB file. Servers before version 7 reply with an error.
    connection.call(command!["REPLCONF", "rdb-filter-only", ""]).await?;
    let next = position.offset.saturating_add(1).to_string();
    let reply = connection.call(command!["PSYNC", position.replication_id.clone(), next]).await?;
    if let Reply::Error(cause) = reply {
        return Err(Error::PsyncRefused { cause });
    }
    let text = reply.text().map(|text| String::from_utf8_lossy(text)).unwrap_or_default();
    match text.split(' ').collect::<Vec<_>>()[..] {
        ["CONTINUE"] => Ok(false),
        ["CONTINUE", id] => {
            position.replication_id = id.to_owned();
            Ok(false)
        }
        ["FULLRESYNC", id, offset] => {
            let offset = offset.parse().map_err(|_| Error::unexpected("PSYNC", &reply))?;
            *position = Position { replication_id: id.to_owned(), offset, database: None };
            Ok(true)
        }
        _ => Err(Error::unexpected("PSYNC", &reply)),
    }
}

async fn follow(
    connection: Connection,
    is_full: bool,
    specs: KeySpecs,
    position: Arc<Mutex<Position>>,
    changes: Arc<Mutex<Changes>>,
) -> io::Result<!> {
    let Connection { mut reader, mut writer, .. } = connection;
    if is_full {
        reader.skip_rdb().await?;
    }
    let acknowledge = async {
        loop {
            send(&mut writer, ACK).await?;
            tokio::time::sleep(ACK_INTERVAL).await;
        }
    };
    let read = async {
        loop {
            let start = reader.position();
            let command = reader.reply(MAX_ARGUMENT_BYTES).await?;
            let (mut position, mut changes) = (position.lock(), changes.lock());
            for effect in specs.effects(&command) {
                changes.record(effect, &mut position.database);
            }
            position.offset = position.offset.saturating_add(reader.position() - start);
        }
    };
    tokio::select! {
        result = acknowledge => result,
        result = read => result,
    }
}
