//! Shell. A timer for delays below a millisecond, to which Tokio's own timers round up.

use std::io;
use std::time::Instant;

/// A reusable timer. It is precise only on Linux.
#[derive(Default)]
pub(super) struct Timer {
    #[cfg(target_os = "linux")]
    file: Option<tokio::io::unix::AsyncFd<std::os::fd::OwnedFd>>,
}

impl Timer {
    #[cfg(target_os = "linux")]
    pub(super) async fn sleep_until(&mut self, deadline: Instant) -> io::Result<()> {
        use rustix::time::{
            Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
            timerfd_settime,
        };
        let left = deadline.saturating_duration_since(Instant::now());
        // Zero would disarm the timer.
        if left.is_zero() {
            return Ok(());
        }
        let file = match &mut self.file {
            Some(file) => file,
            empty => {
                let file = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
                #[expect(
                    deprecated,
                    reason = "sound, as the descriptor is owned and never replaced"
                )]
                let file = tokio::io::unix::AsyncFd::new(file)?;
                empty.insert(file)
            }
        };
        let it_value = left.try_into().map_err(io::Error::other)?;
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(&*file, TimerfdTimerFlags::empty(), &once)?;
        // Setting the timer resets its count of expirations, so that need not be read.
        file.readable().await?.clear_ready();
        Ok(())
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) async fn sleep_until(&mut self, deadline: Instant) -> io::Result<()> {
        tokio::time::sleep_until(deadline.into()).await;
        Ok(())
    }
}
