use super::Fixture;

#[test]
fn unsigned_fields_have_at_most_63_bits() {
    let mut fixture = Fixture::at(1_000_000);
    assert_eq!(fixture.call("BITFIELD k GET u63 0"), "[0]");
    for kind in ["u64", "i65", "i0", "x8"] {
        let reply = fixture.call(&format!("BITFIELD k GET {kind} 0"));
        assert!(reply.starts_with("ERR Invalid bitfield type."), "{kind}: {reply}");
    }
}

scripts! {
    single_bits r#"
        SETBIT k 7 1 -> 0
        SETBIT k 7 1 -> 1
        GET k -> "\x01"
        SETBIT k 8 1 -> 0
        SETBIT k 7 0 -> 1
        GET k -> "\x00\x80"
        GETBIT k 8 -> 1
        GETBIT k 100 -> 0
        GETBIT none 1 -> 0
        SETBIT k 1 2 -> ERR bit is not an integer or out of range
        SETBIT k 99999999999 1 -> ERR bit offset is not an integer or out of range
        GETBIT k 4294967295 -> 0
        GETBIT k -1 -> ERR bit offset is not an integer or out of range
    "#
    counting_and_finding r#"
        SET k foobar -> OK
        BITCOUNT k -> 26
        BITCOUNT k 0 0 -> 4
        BITCOUNT k 1 1 BYTE -> 6
        BITCOUNT k 5 30 BIT -> 17
        BITCOUNT k 5 6 BIT -> 2
        BITCOUNT k -5 -6 -> 0
        BITCOUNT k 1 -> 22
        BITCOUNT none -> 0
        BITCOUNT none 0 -> 0
        BITCOUNT none 0 1 BIT x -> ERR syntax error
        BITPOS none 0 x -> ERR value is not an integer or out of range
        BITPOS k 1 -> 1
        BITPOS k 0 -> 0
        BITPOS k 1 2 -> 17
        BITPOS k 0 1 2 BIT -> -1
        BITPOS k 0 1 3 BIT -> 3
        BITPOS k 2 -> ERR The bit argument must be 1 or 0.
        BITPOS none 0 -> 0
        BITPOS none 1 -> -1
        BITFIELD ones SET u16 0 65535 -> [0]
        BITPOS ones 0 -> 16
        BITPOS ones 0 0 -1 -> -1
    "#
    operations r#"
        SET {b}1 foobar -> OK
        SET {b}2 abcd -> OK
        BITOP AND {b}3 {b}1 {b}2 -> 6
        GET {b}3 -> "`bc`\x00\x00"
        BITOP NOT {b}3 {b}2 -> 4
        GET {b}3 -> "\x9e\x9d\x9c\x9b"
        BITOP XOR {b}3 {b}2 {b}2 -> 4
        GET {b}3 -> "\x00\x00\x00\x00"
        BITOP OR {b}3 none{b} -> 0
        EXISTS {b}3 -> 0
        BITOP NOT {b}3 {b}1 {b}2 -> ERR BITOP NOT must be called with a single source key.
        BITOP NAND {b}3 {b}1 -> ERR syntax error
    "#
    fields r#"
        BITFIELD k INCRBY i5 100 1 GET u4 0 -> [1, 0]
        BITFIELD k SET i8 #1 -5 GET i8 8 GET u8 8 -> [0, -5, 251]
        BITFIELD k OVERFLOW SAT INCRBY u2 102 5 -> [3]
        BITFIELD k OVERFLOW FAIL INCRBY u2 102 1 INCRBY u2 102 -1 -> [(nil), 2]
        BITFIELD k OVERFLOW WRAP INCRBY u2 102 3 -> [1]
        BITFIELD k SET u8 0 -1 GET u8 0 -> [0, 255]
        BITFIELD k SET i64 0 -9223372036854775808 -> [-1407374883553280]
        BITFIELD k INCRBY i64 0 -1 -> [9223372036854775807]
        BITFIELD k OVERFLOW WHAT -> ERR Invalid OVERFLOW type specified
        BITFIELD_RO k GET i64 0 -> [9223372036854775807]
        BITFIELD_RO k SET u8 0 1 -> ERR BITFIELD_RO only supports the GET subcommand
        BITFIELD none -> []
        EXISTS none -> 0
    "#
    longest_common_subsequences r#"
        MSET {t}1 ohmytext {t}2 mynewtext -> OK
        LCS {t}1 {t}2 -> "mytext"
        LCS {t}1 {t}2 LEN -> 6
        LCS {t}1 {t}2 IDX LEN -> ERR If you want both the length and indexes, please just use IDX.
        LCS {t}1 {t}3 -> ""
    "#
}
