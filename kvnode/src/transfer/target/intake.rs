//! Shell. Reads a source's frames within the memory budget.
//!
//! The source's heartbeats queue behind a long frame, so the target repeats its last confirmation
//! while such a frame waits for memory or is arriving. Otherwise the source would reconnect, and a
//! large value would never get through a slow network.

use std::io::ErrorKind;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use net::link::{Link, LinkError};
use shell::memory::{MemoryBudget, Reservation};
use tokio::time::{Instant, timeout};

/// Shorter frames are read without a reservation.
const LONG_FRAME_BYTES: usize = 1 << 20;
const KEEPALIVES_PER_SILENCE_LIMIT: u32 = 6;
/// The longest wait for memory, as a multiple of the silence limit. The connection is then closed,
/// because a frozen source's request for a decision may be queued behind the waiting frame.
const MAX_MEMORY_WAIT_SILENCE_LIMITS: u32 = 3;

pub(super) struct Intake {
    memory: MemoryBudget,
    silence_limit: Duration,
    /// The reservation for the frame that is arriving.
    reservation: Option<Reservation>,
    /// The keepalives that have been sent while that frame waited for memory.
    n_waits: u32,
    /// The last confirmation that was sent.
    pub(super) keepalive: Bytes,
}

impl Intake {
    pub(super) const fn new(
        memory: MemoryBudget,
        silence_limit: Duration,
        keepalive: Bytes,
    ) -> Self {
        Self { memory, silence_limit, reservation: None, n_waits: 0, keepalive }
    }

    /// Returns the next frame, and the reservation to keep until it is stored. Cancel safe.
    ///
    /// # Errors
    /// The link has failed, the source has stalled within a long frame, or no memory became free.
    pub(super) async fn next(
        &mut self,
        link: &mut Link,
    ) -> Result<(Bytes, Option<Reservation>), LinkError> {
        let length = link.next_len().await?;
        if length < LONG_FRAME_BYTES {
            return Ok((link.next().await?, None));
        }
        let interval = self.silence_limit / KEEPALIVES_PER_SILENCE_LIMIT;
        let mut reserving = pin!(self.memory.reserve(length));
        while self.reservation.is_none() {
            if self.n_waits >= MAX_MEMORY_WAIT_SILENCE_LIMITS * KEEPALIVES_PER_SILENCE_LIMIT {
                return Err(LinkError::Io(ErrorKind::OutOfMemory.into()));
            }
            self.reservation = timeout(interval, &mut reserving).await.ok();
            self.n_waits += 1;
            link.send(self.keepalive.clone());
        }
        self.n_waits = 0;
        let mut progressed_at = Instant::now();
        while progressed_at.elapsed() < self.silence_limit {
            let n_before = link.buffered_bytes();
            if let Ok(frame) = timeout(interval, link.next()).await {
                return Ok((frame?, self.reservation.take()));
            }
            if link.buffered_bytes() > n_before {
                progressed_at = Instant::now();
                link.send(self.keepalive.clone());
            }
        }
        Err(LinkError::Io(ErrorKind::TimedOut.into()))
    }
}

#[cfg(test)]
mod tests {
    use net::{TcpListener, TcpStream};

    use super::*;

    /// Returns the two ends of a link on which a long frame has begun, and the target's intake.
    async fn long_frame(memory: &MemoryBudget) -> (Link, Link, Intake) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let source = Link::new(stream);
        let target = Link::new(listener.accept().await.unwrap().0);
        let keepalive = Bytes::from_static(b"\0\0\0\x01k");
        let intake = Intake::new(memory.clone(), Duration::from_millis(30), keepalive);
        source
            .send(Bytes::copy_from_slice(&u32::try_from(LONG_FRAME_BYTES).unwrap().to_be_bytes()));
        (source, target, intake)
    }

    #[tokio::test]
    async fn the_wait_for_memory_is_bounded() {
        let memory = MemoryBudget::new(LONG_FRAME_BYTES);
        let _other_work = memory.charge(1);
        let (_source, mut target, mut intake) = long_frame(&memory).await;
        let received = intake.next(&mut target).await;
        assert!(matches!(received, Err(LinkError::Io(it)) if it.kind() == ErrorKind::OutOfMemory));
    }

    #[tokio::test]
    async fn a_long_frame_waits_for_memory_and_a_stalled_one_fails() {
        let memory = MemoryBudget::new(LONG_FRAME_BYTES);
        let other_work = memory.charge(1);
        let (mut source, mut target, mut intake) = long_frame(&memory).await;
        let release = async {
            for _ in 0..2 * KEEPALIVES_PER_SILENCE_LIMIT {
                assert_eq!(source.next().await.unwrap(), "k");
            }
            assert_eq!(memory.n_waiting(), 1);
            drop(other_work);
        };
        let (received, ()) = tokio::join!(intake.next(&mut target), release);
        assert!(matches!(received, Err(LinkError::Io(it)) if it.kind() == ErrorKind::TimedOut));
        assert_eq!(memory.used(), LONG_FRAME_BYTES);
    }
}
