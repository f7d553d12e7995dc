//! Pure. Counts error replies by their code.

use resp::redis::ErrorKind;

use super::LocalCounter;

/// The field of INFO for each code. A script can invent codes, so the last counts all others.
pub(super) const FIELDS: [&str; 16] = [
    "errorstat_BUSYGROUP",
    "errorstat_BUSYKEY",
    "errorstat_CROSSSLOT",
    "errorstat_ERR",
    "errorstat_EXECABORT",
    "errorstat_LOADING",
    "errorstat_NOAUTH",
    "errorstat_NOGROUP",
    "errorstat_NOPERM",
    "errorstat_NOPROTO",
    "errorstat_NOSCRIPT",
    "errorstat_TRYAGAIN",
    "errorstat_UNBLOCKED",
    "errorstat_WRONGPASS",
    "errorstat_WRONGTYPE",
    "errorstat_OTHER",
];

/// The code that a field counts.
pub(super) fn code_of(field: &str) -> &str {
    field.trim_start_matches("errorstat_")
}

/// The error replies of one data thread.
#[derive(Debug, Default)]
pub(crate) struct ErrorCounters {
    /// In the order of [`FIELDS`].
    pub(super) by_code: [LocalCounter; FIELDS.len()],
    /// The errors that mean that the cluster could not serve a valid request.
    pub(crate) unavailable: LocalCounter,
}

impl ErrorCounters {
    /// Counts an encoded reply if it is an error.
    #[inline]
    pub(crate) fn observe(&self, reply: &[u8]) {
        if let [b'-', text @ ..] = reply {
            self.count(text);
        }
    }

    #[cold]
    fn count(&self, text: &[u8]) {
        let code = text.split(u8::is_ascii_whitespace).next().unwrap_or_default();
        let known = FIELDS.iter().position(|field| code_of(field).as_bytes() == code);
        self.by_code[known.unwrap_or(FIELDS.len() - 1)].add(1);
        let kind = ErrorKind::of(text);
        let is_unavailable =
            kind.is_transient() || matches!(kind, ErrorKind::OutcomeUnknown | ErrorKind::DiskFull);
        // A code that ringkv never sends, such as BUSY, comes from an application's script.
        self.unavailable.add(usize::from(is_unavailable && known.is_some()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_bounded_and_a_clients_mistake_is_not_an_outage() {
        for (reply, code, n_unavailable) in [
            ("+TRYAGAIN\r\n", None, 0),
            ("-TRYAGAIN shard kv-0 is unreachable\r\n", Some("TRYAGAIN"), 1),
            ("-ERR disk full\r\n", Some("ERR"), 1),
            ("-ERR outcome unknown\r\n", Some("ERR"), 1),
            ("-ERR syntax error\r\n", Some("ERR"), 0),
            ("-NOPERM\r\n", Some("NOPERM"), 0),
            ("-ERRATIC\r\n", Some("OTHER"), 0),
            ("-BUSY the lock is taken\r\n", Some("OTHER"), 0),
        ] {
            let counters = ErrorCounters::default();
            counters.observe(reply.as_bytes());
            let counted = counters.by_code.iter().position(|counter| counter.get() == 1);
            assert_eq!(counted.map(|index| code_of(FIELDS[index])), code, "{reply}");
            assert_eq!(counters.unavailable.get(), n_unavailable, "{reply}");
        }
    }
}
