//! Shell. Tracks which ranges this shard owns and the state of its handoffs. A single actor owns
//! this durable record, and all access to it goes through [`Ownership`].

mod actor;
mod admission;
mod drivers;
#[cfg(feature = "kubernetes")]
mod kubernetes_ring;
mod legacy_files;
mod messages;
mod persistence;
mod progress;
mod ring_source;
#[cfg(test)]
mod tests;
mod views;
mod volume;

use tokio::sync::{mpsc, oneshot, watch};

use crate::executor::Admission;

pub(crate) use actor::{Environment, start};
pub(crate) use admission::run as run_admission;
pub(crate) use drivers::{DriverCommand, Drivers, TrimJob};
#[cfg(feature = "testing")]
pub(crate) use legacy_files::fuzz as fuzz_decisions;
pub(crate) use messages::{ChangeError, Message, Reply, SourceOutcome, TargetOutcome};
pub(crate) use persistence::open as open_decisions;
#[cfg(feature = "simulation")]
pub(crate) use persistence::read as read_decisions;
pub(crate) use persistence::{raise_format, stored_version};
pub(crate) use progress::Progress;
pub(crate) use ring_source::RingReader;
pub use ring_source::RingSource;
#[cfg(feature = "testing")]
pub(crate) use views::range_table as fuzz_range_table;
pub(crate) use volume::{VolumeError, VolumeLock};

/// Capacity of the actor's mailbox.
const MAX_QUEUED_MESSAGES: usize = 1_024;

/// A handle to the ownership actor. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Ownership {
    messages: mpsc::Sender<Message>,
    admission: watch::Receiver<Admission>,
}

/// The actor's ends of the channels in an [`Ownership`].
#[derive(Debug)]
pub(crate) struct Mailbox {
    messages: mpsc::Receiver<Message>,
    admission: watch::Sender<Admission>,
}

impl Ownership {
    /// Creates a handle, and the mailbox with which to start the actor.
    pub(crate) fn new() -> (Self, Mailbox) {
        let (sender, messages) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let waiting = Admission::Waiting("the ring document has not been read yet".into());
        let (admission, known) = watch::channel(waiting);
        (Self { messages: sender, admission: known }, Mailbox { messages, admission })
    }

    /// Checks that the shard has recovered, is admitted and serves its ranges.
    ///
    /// # Errors
    /// Returns the reason if the shard is not admitted.
    pub(crate) fn readiness(&self) -> Result<(), String> {
        self.admission.borrow().refusal().map_or(Ok(()), |why| Err(why.to_owned()))
    }

    /// Sends a request and waits until the resulting decision is durable and in effect.
    ///
    /// # Errors
    /// Fails if the actor rejects the request, cannot complete it or has stopped.
    pub(crate) async fn request<T>(
        &self,
        message: impl FnOnce(Reply<T>) -> Message,
    ) -> Result<T, ChangeError> {
        let (reply, response) = oneshot::channel();
        self.notify(message(reply)).await;
        response.await.unwrap_or(Err(ChangeError::Stopping))
    }

    /// Sends a notification, which is dropped if the actor has stopped.
    pub(crate) async fn notify(&self, message: Message) {
        let _ = self.messages.send(message).await;
    }
}
