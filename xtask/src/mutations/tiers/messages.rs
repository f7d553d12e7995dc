//! Pure. The checks that must catch the planted bugs in the order of messages.

use planted::Bug;

use super::Check::{self, Unit};

pub(super) const CHECKS: &[(&[Bug], &[Check])] = &[
    (
        &[Bug::ReplyBeforeDelivery],
        &[Unit("kvnode", "a_reply_waits_for_the_acknowledgement_of_its_message")],
    ),
    (
        &[Bug::ReadPassesDelivery],
        &[Unit("kvnode", "only_requests_for_the_written_keys_wait_with_the_writer")],
    ),
    (
        &[Bug::NewLeaderForgetsFeeds],
        &[Unit("kvnode", "a_new_leader_waits_for_the_feeds_of_its_predecessor")],
    ),
    (
        &[Bug::JournalIgnoresAbsentFeeds, Bug::LateFeedResumes],
        &[Unit("kvnode", "a_closed_feed_misses_nothing_until_it_is_cut_off")],
    ),
];
