//! Pure. SCAN cursors. A scan visits keys in the order of their 128-bit points.
//!
//! Clients store a cursor as a double or a signed integer, so it must stay below 2^53. A cursor is
//! [`MARK`] plus the high bits of a point, so a page can only end where those bits change.

/// Number of high bits of a point stored in a cursor: few enough for every client, and enough that
/// two keys rarely share them.
const POINT_BITS: u32 = 40;
/// The bit above them, which keeps a cursor from being 0.
const MARK: u64 = 1 << POINT_BITS;

/// Returns the cursor that resumes a scan at `point`. Cursors never decrease as points increase,
/// and are never 0, which marks the end of a scan.
pub const fn cursor_at(point: u128) -> u64 {
    MARK | (point >> (u128::BITS - POINT_BITS)) as u64
}

/// Returns the first point that has the same cursor as `point`.
pub const fn first_point_with_cursor_of(point: u128) -> u128 {
    point & !(u128::MAX >> POINT_BITS)
}

/// Returns the last point that has the same cursor as `point`.
pub const fn last_point_with_cursor_of(point: u128) -> u128 {
    point | u128::MAX >> POINT_BITS
}

/// Returns the point at which a cursor resumes the scan, or `None` if the cursor is invalid.
pub fn parse_cursor(word: &[u8]) -> Option<u128> {
    let text = std::str::from_utf8(word).ok()?;
    let digits = text.bytes().all(|byte| byte.is_ascii_digit()).then_some(text)?;
    let cursor: u64 = digits.parse().ok()?;
    // Like Redis, accept any number. The shift drops the mark.
    Some(u128::from(cursor) << (u128::BITS - POINT_BITS))
}
