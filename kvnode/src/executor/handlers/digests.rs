//! Shell. Restores the requests in which a router has replaced scripts with their digests.

use commands::Session;
use resp::Command;
use router_protocol::digests;

use super::error_reply;
use crate::executor::{CommandOutcome, Executor};
use crate::memory::UNCOUNTED_BYTES;

/// Maximum total size of the routers' scripts. The interpreter keeps as much in compiled form.
pub(crate) const MAX_CACHED_BYTES: usize = 4 << 20;

const MALFORMED: &str = "ERR RINGKV.SCRIPTS takes a header, then a router's command";

impl Executor {
    /// Replaces a RINGKV.SCRIPTS with the request in it, unless a script is missing, or the request
    /// would exceed `max_bytes` or the free memory. The router then sends it in full.
    #[inline(never)]
    pub(crate) fn restore_scripts(&mut self, wrapper: &mut Command, max_bytes: usize) {
        let requests = &self.memory.requests;
        let n_free = requests.capacity().saturating_sub(requests.used()).max(UNCOUNTED_BYTES);
        let max_bytes = max_bytes.min(n_free);
        if let Some(request) = digests::restore(wrapper, &mut self.router_scripts, max_bytes) {
            *wrapper = request;
        }
    }
}

/// Refuses a RINGKV.SCRIPTS that was not restored.
pub(super) fn refuse(session: &mut Session, wrapper: &Command) -> CommandOutcome {
    let Some((slot, text)) = digests::miss(wrapper).filter(|_| session.is_router) else {
        return error_reply(MALFORMED);
    };
    session.block(slot);
    error_reply(text)
}
