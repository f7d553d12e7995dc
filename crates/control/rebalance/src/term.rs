//! Pure. Coordinator terms. Each coordinator acquires a term above all those it has seen.

use handoff::MAX_TERM;

/// Returns the term after `seen`, or an error message if there is none.
pub(crate) fn term_above(seen: u64) -> Result<u64, String> {
    if seen < MAX_TERM {
        return Ok(seen + 1);
    }
    Err(format!(
        "a shard or the ring document has term {seen}, but the maximum is {MAX_TERM}; normal \
         operation cannot reach this term, so copy the data to a new cluster"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_no_term_above_the_maximum() {
        assert_eq!(term_above(0), Ok(1));
        assert_eq!(term_above(MAX_TERM - 1), Ok(MAX_TERM));
        for seen in [MAX_TERM, MAX_TERM + 1, u64::MAX] {
            assert!(term_above(seen).unwrap_err().contains(&seen.to_string()));
        }
    }
}
