//! Shell. The replication streams of all servers of a source.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::changes::Changes;
use crate::error::Error;
use crate::options::Options;
use crate::source::Source;
use crate::status::Server;
use crate::stream::{Positions, Stream};

const CATCH_UP_INTERVAL: Duration = Duration::from_millis(5);

/// An import that does not follow its source opens none.
pub(crate) struct Streams {
    pub(crate) changes: Arc<Mutex<Changes>>,
    by_address: BTreeMap<String, Stream>,
}

impl Streams {
    pub(crate) fn new(options: &Options) -> Self {
        let changes = Changes::new(options.load.databases.clone(), options.load.only.clone());
        Self { changes: Arc::new(Mutex::new(changes)), by_address: BTreeMap::new() }
    }

    /// Opens a stream for each server whose stream has ended, or that has none. The latter starts
    /// at its position in `checkpoint`, if it has one.
    pub(crate) async fn open(
        &mut self,
        source: &Source,
        checkpoint: &Positions,
    ) -> Result<(), Error> {
        let servers = &source.status.servers;
        self.by_address.retain(|address, stream| {
            servers.iter().any(|it| it.address == *address && it.info.run_id == stream.run_id)
        });
        let stream = |server: &Server| self.by_address.get(&server.address);
        let missing: Vec<&Server> =
            servers.iter().filter(|it| stream(it).is_none_or(Stream::has_ended)).collect();
        let open = missing.iter().map(|server| {
            let position = stream(server).map(Stream::position);
            let position = position.or_else(|| checkpoint.get(&server.address).cloned());
            Stream::open(server, &source.settings, position, &self.changes)
        });
        let mut result = Ok(());
        for (server, opened) in missing.iter().zip(join_all(open).await) {
            match opened {
                Ok(stream) => drop(self.by_address.insert(server.address.clone(), stream)),
                Err(error) => result = Err(error),
            }
        }
        result
    }

    pub(crate) fn positions(&self) -> Positions {
        self.by_address.iter().map(|(address, it)| (address.clone(), it.position())).collect()
    }

    pub(crate) fn n_writes(&self) -> u64 {
        self.changes.lock().n_writes
    }

    /// Waits until `changes` has everything that has happened at the source so far. A stream that
    /// stalls ends by itself.
    pub(crate) async fn catch_up(&self, source: &mut Source) -> Result<(), Error> {
        for (address, stream) in &self.by_address {
            let offset = source.info(address).await?.offset;
            while stream.position().offset < offset {
                if stream.has_ended() {
                    let cause = "its replication stream has ended".to_owned();
                    return Err(Error::SourceUnavailable { address: address.clone(), cause });
                }
                sleep(CATCH_UP_INTERVAL).await;
            }
        }
        Ok(())
    }
}
