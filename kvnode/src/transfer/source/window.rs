//! Pure. Flow control for a handoff stream, which a scan and captured writes share.

use std::collections::VecDeque;
use std::ops::Range;

/// The bytes that the source has sent and the target has not confirmed.
pub(super) struct Window {
    limit_bytes: u64,
    sent_bytes: u64,
    confirmed_bytes: u64,
    /// The stream offsets of the unconfirmed frames of captured writes, and their total size.
    captured: VecDeque<Range<u64>>,
    captured_bytes: u64,
}

impl Window {
    pub(super) const fn new(limit_bytes: u64) -> Self {
        let captured = VecDeque::new();
        Self { limit_bytes, sent_bytes: 0, confirmed_bytes: 0, captured, captured_bytes: 0 }
    }

    pub(super) const fn unconfirmed_bytes(&self) -> u64 {
        self.sent_bytes.saturating_sub(self.confirmed_bytes)
    }

    const fn has_room(&self) -> bool {
        self.unconfirmed_bytes() < self.limit_bytes
    }

    /// Captured writes are sent first, so they get only half of the window during the scan.
    /// Otherwise clients that write faster than the target receives would starve it.
    pub(super) const fn has_room_for_captured(&self, is_scanning: bool) -> bool {
        self.has_room() && (!is_scanning || 2 * self.captured_bytes < self.limit_bytes)
    }

    /// The scan keeps its half even if one large value has filled the window.
    pub(super) const fn has_room_for_scan(&self) -> bool {
        let scanned_bytes = self.unconfirmed_bytes().saturating_sub(self.captured_bytes);
        self.has_room() || 2 * scanned_bytes < self.limit_bytes
    }

    pub(super) const fn sent_scanned(&mut self, n_bytes: u64) {
        self.sent_bytes += n_bytes;
    }

    pub(super) fn sent_captured(&mut self, n_bytes: u64) {
        self.captured.push_back(self.sent_bytes..self.sent_bytes + n_bytes);
        self.captured_bytes += n_bytes;
        self.sent_bytes += n_bytes;
    }

    /// Records that the target has stored the stream up to `offset`.
    pub(super) fn confirm(&mut self, offset: u64) {
        self.confirmed_bytes = offset;
        while let Some(frame) = self.captured.front().filter(|frame| frame.end <= offset) {
            self.captured_bytes -= frame.end - frame.start;
            self.captured.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_larger_than_the_window_does_not_stop_the_scan() {
        let mut window = Window::new(10);
        window.sent_captured(20);
        assert!(window.has_room_for_scan());
        window.sent_scanned(5);
        assert!(!window.has_room_for_scan());
    }

    #[test]
    fn endless_captured_writes_leave_about_half_of_the_stream_to_the_scan() {
        for (is_scanning, confirmed_at_once) in [(true, 1), (true, 4), (true, 10), (false, 4)] {
            let (mut window, mut n_scanned) = (Window::new(10), 0);
            for offset in (0..=100).step_by(confirmed_at_once) {
                window.confirm(offset);
                while window.has_room_for_captured(is_scanning) {
                    window.sent_captured(1);
                }
                while is_scanning && window.has_room_for_scan() {
                    window.sent_scanned(1);
                    n_scanned += 1;
                }
            }
            assert_eq!(window.sent_bytes, 110);
            assert!(!is_scanning || (40..=55).contains(&n_scanned), "{n_scanned}");
        }
    }
}
