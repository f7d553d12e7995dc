//! Shell. Restores the requests in which a router has replaced scripts with their digests.

use commands::ShardSession;
use resp::Command;
use ring::Point;
use router_protocol::{RangeRefusal, digests};

use super::error_reply;
use crate::executor::{CommandOutcome, Executor};
use crate::memory::UNCOUNTED_BYTES;

/// Maximum total size of the routers' scripts. The interpreter keeps as much in compiled form.
pub(crate) const MAX_CACHED_BYTES: usize = 4 << 20;

impl Executor {
    /// Restores the scripts at these positions. Returns false if one is missing, or if the request
    /// would exceed `max_bytes` or the free memory. The router then sends it in full.
    #[inline(never)]
    pub(crate) fn restore_scripts(
        &mut self,
        request: &mut Command,
        positions: &[usize],
        max_bytes: usize,
    ) -> bool {
        let requests = &self.memory.requests;
        let n_free = requests.capacity().saturating_sub(requests.used()).max(UNCOUNTED_BYTES);
        let cache = &mut self.router_scripts;
        let restored = digests::restore(request, positions, cache, max_bytes.min(n_free));
        restored.map(|restored| *request = restored).is_some()
    }
}

/// Refuses a request that was routed by `point`, and whose scripts were not restored.
#[cold]
pub(super) fn refuse(session: &mut ShardSession, point: Point) -> CommandOutcome {
    session.block(point.slot());
    error_reply(RangeRefusal::MissingScript(point.slot()).text_for_router())
}
