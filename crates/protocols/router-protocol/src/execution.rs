//! Pure. The push messages with which a shard says how long the next reply took to execute (ADR
//! 64), and what its scripts have done (ADR 86).
//!
//! They precede only replies to requests with a [`Header`](crate::Header).

use std::time::Duration;

use bytes::BytesMut;
use resp::encode;
use resp::redis::parse_integer;

use crate::script_report::ScriptReport;

/// Each request that takes this long is reported. The others are sampled.
pub const MIN_REPORTED_TIME: Duration = Duration::from_micros(100);
/// One in this many shorter requests is reported. It is prime, so that no pattern of requests is
/// likely to repeat in step with it.
pub const SAMPLING_INTERVAL: u32 = 127;

const START: &[u8] = b">2\r\n$8\r\nEXECUTED\r\n";
const REPORT_START: &[u8] = b">2\r\n$7\r\nSCRIPTS\r\n";

/// What a shard tells a router about a request, besides its reply.
#[derive(Debug, Default)]
pub struct Execution {
    /// Set if the request was long, or is a sample.
    pub time: Option<ExecutionTime>,
    /// Set if its scripts have done something for the audit log.
    pub report: Option<Box<ScriptReport>>,
}

impl Execution {
    /// Writes a message for each field. The report is JSON, and only for a router that
    /// [asks for it](crate::Hello::audited_keys).
    pub fn encode(self, out: &mut BytesMut, wants_report: bool) {
        self.time.into_iter().for_each(|time| time.encode(out));
        if let Some(report) = self.report.filter(|_| wants_report) {
            out.extend_from_slice(REPORT_START);
            encode::bulk(out, &serde_json::to_vec(&report).expect("a report is valid JSON"));
        }
    }

    /// Parses the message with a report. Returns `None` for any other frame.
    pub fn parse_report(frame: &[u8]) -> Option<Box<ScriptReport>> {
        let mut lines = frame.strip_prefix(REPORT_START)?.splitn(2, |byte| *byte == b'\n');
        serde_json::from_slice(lines.nth(1)?).ok()
    }
}

/// The time for which a request has occupied its shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExecutionTime(pub Duration);

impl ExecutionTime {
    /// The estimated time of all the requests that this report stands for.
    pub fn weighted(self) -> Duration {
        if self.0 < MIN_REPORTED_TIME { self.0 * SAMPLING_INTERVAL } else { self.0 }
    }

    /// Writes the message, which has the time in nanoseconds.
    pub fn encode(self, out: &mut BytesMut) {
        out.extend_from_slice(START);
        encode::integer(out, i64::try_from(self.0.as_nanos()).unwrap_or(i64::MAX));
    }

    /// Returns `None` for any other frame.
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let digits = frame.strip_prefix(START)?.strip_prefix(b":")?.strip_suffix(b"\r\n")?;
        Some(Self(Duration::from_nanos(parse_integer(digits)?.try_into().ok()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BYE;

    #[test]
    fn a_sample_stands_for_the_requests_that_were_not_reported() {
        for (micros, weighted) in [(2, 254), (100, 100)] {
            let mut frame = BytesMut::new();
            ExecutionTime(Duration::from_micros(micros)).encode(&mut frame);
            assert_eq!(ExecutionTime::parse(&frame).unwrap().weighted().as_micros(), weighted);
        }
        assert_eq!(ExecutionTime::parse(BYE), None);
    }
}
