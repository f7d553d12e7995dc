//! Shell. Encodes the replies of a part, and measures the time of its commands.

use std::time::Duration;

use bytes::BytesMut;
use commands::CommandError;
use resp::Protocol;
use resp::redis::Reply;
use shell::clock::since_boot;
use transactions::units::Executed;

/// The encoded replies of a part so far.
pub(super) struct Replies {
    encoded: BytesMut,
    /// The length of each, and the time of its command if that was measured by itself.
    sizes: Vec<(usize, Option<Duration>)>,
    max_bytes: usize,
    started: Duration,
}

impl Replies {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { encoded: BytesMut::new(), sizes: Vec::new(), max_bytes, started: since_boot() }
    }

    pub(super) fn n_bytes(&self) -> usize {
        self.encoded.len()
    }

    pub(super) fn n_free_bytes(&self) -> usize {
        self.max_bytes.saturating_sub(self.encoded.len())
    }

    pub(super) fn push(
        &mut self,
        reply: &Reply,
        time: Option<Duration>,
    ) -> Result<(), CommandError> {
        if reply.n_bytes() > self.n_free_bytes() {
            return Err(CommandError::too_large(format!(
                "ERR the replies from one shard are over the limit of {} bytes; nothing was \
                 applied; request less at once",
                self.max_bytes
            )));
        }
        let before = self.encoded.len();
        reply.encode(&mut self.encoded, Protocol::Resp3WithResp2Nulls);
        self.sizes.push((self.encoded.len() - before, time));
        Ok(())
    }

    /// The commands that were not measured share the rest of the time equally.
    pub(super) fn finish(self) -> Vec<Executed> {
        let measured: Duration = self.sizes.iter().filter_map(|(_, time)| *time).sum();
        let rest = since_boot().saturating_sub(self.started + measured);
        let n_others = self.sizes.iter().filter(|(_, time)| time.is_none()).count();
        let share = rest.checked_div(n_others as u32).unwrap_or_default();
        let mut encoded = self.encoded.freeze();
        let executed = |(n_bytes, time): (usize, Option<Duration>)| Executed {
            reply: encoded.split_to(n_bytes),
            nanos: time.unwrap_or(share).as_nanos() as usize,
        };
        self.sizes.into_iter().map(executed).collect()
    }
}
