//! Shell. Polls the committed ring document until the shard is admitted (allowed to serve), and
//! rereads it whenever the coordinator announces a new one.

use std::sync::Arc;
use std::time::Duration;

use shell::backoff::Backoff;
use shell::drain::DrainToken;
use tokio::sync::Notify;

use super::{Message, Ownership, RingReader};
use crate::executor::Admission;

/// The delays between reads.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// Runs until shutdown. Notifying `reread` triggers an immediate read.
pub(crate) async fn run(
    ownership: Ownership,
    source: Arc<RingReader>,
    reread: Arc<Notify>,
    drain: DrainToken,
) {
    let mut admission = ownership.admission.clone();
    let mut retries = 0;
    while !drain.is_draining() {
        let read = tokio::select! {
            read = source.read() => read,
            () = drain.signaled() => return,
        };
        // An elected leader is admitted before it has read the ring document, but still needs it.
        let is_read = read.is_ok();
        ownership.notify(Message::RingRead(read)).await;
        let is_done = *admission.borrow_and_update() == Admission::Admitted && is_read;
        tokio::select! {
            () = reread.notified() => retries = 0,
            () = drain.signaled() => return,
            () = tokio::time::sleep(BACKOFF.delay(retries)), if !is_done => retries += 1,
            changed = admission.changed(), if is_done => if changed.is_err() { return },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ownership::RingSource;
    use crate::tests::cluster::TEST_TIMEOUT;

    #[tokio::test]
    async fn admitted_shard_polls_until_a_read_succeeds() {
        let (ownership, mut mailbox) = Ownership::new();
        mailbox.admission.send_replace(Admission::Admitted);
        let nowhere = RingSource::Coordinator("no address".into());
        let nowhere = Arc::new(RingReader::new(nowhere, &crate::Access::default()));
        let (_drain, token) = shell::drain::channel();
        tokio::spawn(run(ownership, nowhere, Arc::default(), token));
        for _ in 0..2 {
            let message = tokio::time::timeout(TEST_TIMEOUT, mailbox.messages.recv()).await;
            assert!(matches!(message, Ok(Some(Message::RingRead(Err(_))))));
        }
    }
}
