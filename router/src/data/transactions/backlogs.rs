//! Pure. Tells busy consumers from idle ones, by whether the last blocking command on their queue
//! had to wait. A queue is identified by the command's first key.

use std::collections::HashSet;

use ring::Point;
use router_protocol::attempt::{Mode, Unfinished};
use runner::{Body, Request};
use transactions::MAX_CONTENDED_KEYS;

/// The queues on which a blocking command has found something at once.
#[derive(Default)]
pub(super) struct Backlogs(HashSet<Point>);

impl Backlogs {
    /// Whether this is a blocking command whose queue has more consumers than elements.
    pub(super) fn is_idle(&self, request: &Request) -> bool {
        queue_of(request).is_some_and(|(queue, _)| !self.0.contains(&queue))
    }

    pub(super) fn record(&mut self, request: &Request, reply: &[u8]) {
        let Some((queue, mode)) = queue_of(request) else { return };
        if matches!(Unfinished::parse(reply), Some(Unfinished::Waiting(_))) {
            self.0.remove(&queue);
        } else if mode == Mode::First {
            if self.0.len() == MAX_CONTENDED_KEYS {
                self.0.clear();
            }
            self.0.insert(queue);
        }
    }
}

fn queue_of(request: &Request) -> Option<(Point, Mode)> {
    let Body::Attempt(mode, _) = request.body() else { return None };
    Some((request.keys().first()?.point(), *mode))
}
