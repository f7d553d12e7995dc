//! Shell. Limits the cache of the routers' scripts, and refuses a digest that it lacks.

use commands::ShardSession;
use ring::Point;
use router_protocol::RangeRefusal;

use super::error_reply;
use crate::executor::CommandOutcome;

/// Maximum total size of the routers' scripts. The interpreter keeps as much in compiled form.
pub(crate) const MAX_CACHED_BYTES: usize = 4 << 20;

/// Refuses a request that was routed by `point`, and whose scripts were not restored.
#[cold]
pub(super) fn refuse(session: &mut ShardSession, point: Point) -> CommandOutcome {
    session.block(point.slot());
    error_reply(RangeRefusal::MissingScript(point.slot()).text_for_router())
}
