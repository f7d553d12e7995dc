use crate::redis::{cursor_at, parse_cursor};

/// A double represents every integer up to this value exactly.
const MAX_EXACT: u64 = 1 << 53;

#[test]
fn a_cursor_fits_in_a_double_and_round_trips() {
    let mut last = 0;
    for point in [0, 1, 1 << 87, 1 << 88, 1 << 117, 1 << 127, u128::MAX - 1, u128::MAX] {
        let cursor = cursor_at(point);
        assert!((1..MAX_EXACT).contains(&cursor) && cursor >= last, "{point:x}: {cursor}");
        let back = parse_cursor(cursor.to_string().as_bytes()).expect("a cursor");
        assert!(back <= point && point - back < 1 << 88, "{point:x}: {back:x}");
        assert_eq!(cursor_at(back), cursor);
        last = cursor;
    }
}

#[test]
fn any_number_is_a_cursor() {
    assert_eq!(parse_cursor(b"0"), Some(0));
    assert_eq!(parse_cursor(u64::MAX.to_string().as_bytes()), Some(u128::MAX << 88));
}

#[test]
fn malformed_cursors_are_rejected() {
    for word in ["", "-1", "+1", "x", "1.0", "18446744073709551616"] {
        assert_eq!(parse_cursor(word.as_bytes()), None, "{word}");
    }
}
