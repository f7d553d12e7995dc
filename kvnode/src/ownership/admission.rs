//! Shell. The node's own live reads of the committed ring document: until one admits it, and
//! whenever the coordinator says that there is a new one.

use std::sync::Arc;
use std::time::Duration;

use shell::drain::DrainToken;
use tokio::sync::Notify;

use super::{Message, Ownership, RingReader};
use crate::executor::Admission;

/// Between two reads, as long as none admits the node; they double.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Reads until the end of the process. `again` asks for another read at once.
pub(crate) async fn run(
    ownership: Ownership,
    source: Arc<RingReader>,
    again: Arc<Notify>,
    drain: DrainToken,
) {
    let mut admission = ownership.admission.clone();
    let mut pause = MIN_PAUSE;
    while !drain.is_draining() {
        let read = tokio::select! {
            read = source.read() => read,
            () = drain.signaled() => return,
        };
        // An elected copy is admitted before its first read.
        let is_read = read.is_ok();
        ownership.tell(Message::RingRead(read)).await;
        let is_done = *admission.borrow_and_update() == Admission::Admitted && is_read;
        tokio::select! {
            () = again.notified() => pause = MIN_PAUSE,
            () = drain.signaled() => return,
            () = tokio::time::sleep(pause), if !is_done => pause = longer(pause),
            changed = admission.changed(), if is_done => if changed.is_err() { return },
        }
    }
}

fn longer(pause: Duration) -> Duration {
    (pause * 2).min(MAX_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ownership::RingSource;

    #[tokio::test]
    async fn a_node_that_is_admitted_reads_until_it_has_the_document() {
        let (ownership, mut mailbox) = Ownership::new();
        mailbox.admission.send_replace(Admission::Admitted);
        let nowhere = Arc::new(RingReader::new(RingSource::Coordinator("no address".into()), None));
        let (_drain, token) = shell::drain::channel();
        tokio::spawn(run(ownership, nowhere, Arc::default(), token));
        for _ in 0..2 {
            let told = tokio::time::timeout(10 * MAX_PAUSE, mailbox.messages.recv()).await;
            assert!(matches!(told, Ok(Some(Message::RingRead(Err(_))))));
        }
    }

    #[test]
    fn pauses_between_reads_are_bounded() {
        let pauses = std::iter::successors(Some(MIN_PAUSE), |pause| Some(longer(*pause)));
        let pauses: Vec<u128> = pauses.take(8).map(|pause| pause.as_millis()).collect();
        assert_eq!(pauses, [50, 100, 200, 400, 800, 1_600, 2_000, 2_000]);
    }
}
