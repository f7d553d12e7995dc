//! Shell. Where a worker gets its connections from.

use std::io;

use net::{Acceptor, StdListener, TcpListener};
use shell::drain::DrainToken;
use tokio::time::sleep;

use super::admission::Admission;
use super::stall_clock::TICK_INTERVAL;
use crate::active_workers::ActiveWorkers;

/// The sockets on which a worker accepts connections.
pub(crate) enum Listeners {
    /// A socket of its own.
    Own(StdListener),
    /// The sockets of all other workers, which share their threads with shards. A standby worker
    /// takes the connections that would wait for a long command, so that an admin can stop it.
    Standby(Vec<StdListener>),
}

impl Listeners {
    /// Admits connections until the drain starts. Fails if a socket cannot be registered.
    pub(super) async fn accept(
        self,
        admission: &mut Admission,
        workers: &ActiveWorkers,
        drain: &DrainToken,
    ) -> io::Result<()> {
        match self {
            Self::Own(listener) => {
                let mut acceptor = Acceptor::new(TcpListener::from_std(listener)?);
                let accepting = async {
                    loop {
                        admission.admit(acceptor.accept().await.0.into());
                    }
                };
                tokio::select! {
                    () = accepting => {}
                    () = drain.signaled() => {}
                }
                admit_backlog(acceptor, admission);
            }
            Self::Standby(listeners) => tokio::select! {
                () = stand_by(&listeners, admission, workers) => {}
                () = drain.signaled() => {}
            },
        }
        Ok(())
    }
}

/// Polls, because otherwise every connection of the other workers would wake this one.
async fn stand_by(listeners: &[StdListener], admission: &mut Admission, workers: &ActiveWorkers) {
    loop {
        sleep(TICK_INTERVAL).await;
        for (worker, listener) in listeners.iter().enumerate() {
            // After an error, the connections wait for their own worker.
            if shell::busy::is_busy()
                && workers.is_stalled(worker)
                && let Ok(listener) = listener.try_clone().and_then(TcpListener::from_std)
            {
                admit_backlog(Acceptor::new(listener), admission);
            }
        }
    }
}

fn admit_backlog(acceptor: Acceptor<TcpListener>, admission: &mut Admission) {
    acceptor.into_backlog().for_each(|(stream, _)| admission.admit(stream.into()));
}
