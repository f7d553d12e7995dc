use super::*;

const NOW: Duration = Duration::from_secs(100);
const KEY: Point = Point(1);

fn with_feeds() -> Deliveries {
    let mut deliveries = Deliveries::default();
    deliveries.join(1);
    deliveries.join(2);
    deliveries
}

impl Deliveries {
    /// Runs a request that writes `KEY`, and sends something to these feeds.
    fn write(&mut self, feeds: &[u64]) -> Option<u64> {
        self.on_write(KEY);
        feeds.iter().for_each(|feed| self.add(*feed));
        self.add_for_absent();
        self.end_request()
    }

    fn read(&mut self, point: Point) -> Option<u64> {
        self.on_read(point);
        self.end_request()
    }

    fn catch_up(&mut self, feed: u64) {
        let number = self.take_checkpoint(feed).unwrap();
        assert_eq!(self.take_checkpoint(feed), None);
        self.acknowledge(feed, number);
    }
}

#[test]
fn a_reply_waits_for_every_feed_that_it_has_sent_to() {
    let mut deliveries = with_feeds();
    assert_eq!([deliveries.write(&[]), deliveries.write(&[3])], [None, None]);
    let awaited = deliveries.write(&[1, 2]).unwrap();
    deliveries.catch_up(2);
    assert!(deliveries.completed() < awaited);
    deliveries.catch_up(1);
    assert_eq!(deliveries.completed(), awaited);
}

#[test]
fn an_acknowledgement_covers_nothing_after_its_checkpoint() {
    let mut deliveries = with_feeds();
    let first = deliveries.write(&[1]);
    assert_eq!(deliveries.take_checkpoint(1), first);
    deliveries.write(&[1]);
    for number in [u64::MAX, 0] {
        deliveries.acknowledge(1, number);
        assert_eq!(Some(deliveries.completed()), first);
    }
}

#[test]
fn only_requests_for_the_written_keys_wait_with_the_writer() {
    let mut deliveries = with_feeds();
    let awaited = deliveries.write(&[1]);
    assert_eq!([deliveries.read(KEY), deliveries.write(&[])], [awaited; 2]);
    assert_eq!(deliveries.read(Point(2)), None);
    deliveries.catch_up(1);
    assert!(deliveries.read(KEY).is_none() && deliveries.keys.is_empty());
}

#[test]
fn a_closed_feed_is_awaited_only_if_it_may_resume() {
    let mut deliveries = with_feeds();
    deliveries.write(&[1, 2]);
    deliveries.take_checkpoint(2);
    deliveries.leave(1, false, NOW);
    deliveries.leave(2, true, NOW);
    let awaited = deliveries.write(&[]).unwrap();
    assert_eq!(deliveries.deadline(), Some(NOW + MAX_ABSENCE));
    assert_eq!(deliveries.take_checkpoint(2), None);
    deliveries.join(2);
    assert!(deliveries.deadline().is_none() && deliveries.completed() < awaited);
    deliveries.catch_up(2);
    assert_eq!(deliveries.completed(), awaited);
}

#[test]
fn replies_wait_until_an_absent_feed_can_no_longer_resume() {
    let mut deliveries = with_feeds();
    deliveries.leave(1, true, NOW);
    assert_eq!(deliveries.deadline(), None);
    deliveries.write(&[]);
    deliveries.cut_off_absent();
    let awaited = deliveries.write(&[]).unwrap();
    assert_eq!(deliveries.completed(), 0);
    deliveries.forget_cut_off();
    assert_eq!((deliveries.completed(), deliveries.write(&[])), (awaited, None));
}
