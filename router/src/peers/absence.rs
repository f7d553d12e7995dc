//! Shell. Requests that take access away, and so wait for routers that have left the relay.
//!
//! Router B loses its connection to the relay, and an admin of router A deletes a user. B cannot be
//! told. But B serves stored users only for [`LEASE`] after the relay has last answered it, so A
//! replies once B is back and has been told, or has been absent for that long.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::message::{Request, Response};
use super::roster::{Attendance, MAX_ABSENCE};
use super::{OtherRouters, Peers};

/// How long a router that stops waits for the others to acknowledge that.
const MAX_LEAVING_TIME: Duration = Duration::from_millis(250);

impl Peers {
    /// Sends a request to all routers, and again whenever one leaves or returns, until none that is
    /// absent can serve a stored user, or the response `is_final`. `timeout` is for each round.
    ///
    /// `misses_routers` says whether a router that left before this one joined, at the given time,
    /// may have a lease.
    pub(crate) async fn revoke(
        self: &Arc<Self>,
        request: Request,
        timeout: Duration,
        misses_routers: impl Fn(Instant) -> bool,
        is_final: impl Fn(&Response) -> bool,
    ) -> Response {
        let (request, deadline) = (Arc::new(request), Instant::now() + timeout + MAX_ABSENCE);
        let (mut changes, mut total) = (self.attendance.subscribe(), Response::default());
        while Instant::now() < deadline {
            let Attendance { joined_at, last_departure, .. } = *changes.borrow_and_update();
            let response = self.send(Arc::clone(&request), Instant::now() + timeout).await;
            total = total.merge(&response);
            if total.is_partial || is_final(&total) {
                return total;
            }
            let absent_since = last_departure.max(joined_at.filter(|at| misses_routers(*at)));
            let until = absent_since.map_or_else(Instant::now, |since| since + MAX_ABSENCE);
            if timeout_at(until.min(deadline), changes.changed()).await.is_err() {
                return Response { is_partial: until > deadline, ..total };
            }
        }
        Response { is_partial: true, ..total }
    }

    /// Follows when this router has joined the relay, and when others have left it.
    pub(crate) fn attendance(&self) -> watch::Receiver<Attendance> {
        self.attendance.subscribe()
    }

    /// The latest time at which this router is known to have been at the relay, if it still is.
    /// A router that never joins needs no such proof.
    pub(crate) fn confirmed_at(&self) -> Option<Instant> {
        let is_alone = *self.other_routers.borrow() == OtherRouters::Unsupported;
        if is_alone { Some(Instant::now()) } else { *self.confirmed_at.lock() }
    }

    /// Tells the other routers that this one has no clients left, so that none waits for it.
    pub(crate) async fn leave(self: &Arc<Self>) {
        if matches!(&*self.other_routers.borrow(), OtherRouters::Known(it) if !it.is_empty()) {
            self.request(Request::Leave, Instant::now() + MAX_LEAVING_TIME).await;
        }
    }
}
