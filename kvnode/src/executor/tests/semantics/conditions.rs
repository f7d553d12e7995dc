//! The conditional writes of Redis 8 and Valkey 9.

scripts! {
    set_compares_the_old_value r#"
        SET k a IFEQ a -> (nil)
        SET k a IFNE a -> OK
        SET k b IFNE a -> (nil)
        SET k b IFEQ x GET -> "a"
        SET k b IFEQ a GET EX 9 -> "a"
        SET k c IFEQ x IFEQ b KEEPTTL -> OK
        TTL k -> 9
        SET k d IFEQ c NX -> ERR syntax error
        SET k d XX IFEQ c -> ERR syntax error
        SET k d IFEQ c IFNE x -> ERR syntax error
        SET k d IFEQ -> ERR syntax error
        SET k d IFDEQ 0 -> ERR ringkv does not support IFDEQ and IFDNE; use IFEQ or IFNE
        GETEX k IFEQ c -> ERR syntax error
        GET k -> "c"
        RPUSH l a -> 1
        SET l a IFNE a -> WRONGTYPE Operation against a key holding the wrong kind of value
    "#
    deletions_compare_the_value r#"
        DELEX k IFNE a -> 0
        DELIFEQ k a -> 0
        SET k a -> OK
        DELEX k IFEQ b -> 0
        DELEX k IFNE a -> 0
        DELIFEQ k b -> 0
        DELEX k IFEQ -> ERR wrong number of arguments for 'delex' command
        DELEX k IF a -> ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE
        DELEX k IFDNE 0 -> ERR ringkv does not support IFDEQ and IFDNE; use IFEQ or IFNE
        DELEX k IFEQ a -> 1
        SETNX k a -> 1
        DELIFEQ k a -> 1
        RPUSH k a -> 1
        DELEX k IFEQ a -> ERR Key should be of string type if conditions are specified
        DELIFEQ k a -> WRONGTYPE Operation against a key holding the wrong kind of value
        DELEX k -> 1
        EXISTS k -> 0
    "#
    msetex_writes_all_keys_or_none r#"
        MSETEX 1 a 1 NX EX 9 -> 1
        MSETEX 2 a 2 {a}b 2 NX -> 0
        MSETEX 2 a 2 {a}b 2 XX -> 0
        MGET a {a}b -> ["1", (nil)]
        MSETEX 2 a 3 {a}b 3 KEEPTTL -> 1
        TTL a -> 9
        TTL {a}b -> -1
        MSETEX 2 a 4 a 5 XX -> 1
        TTL a -> -1
        GET a -> "5"
        MSETEX 2 a 6 {a}b 6 PXAT 1 -> 1
        EXISTS a {a}b -> 0
        MSETEX 0 a 1 -> ERR invalid numkeys value
        MSETEX 2 a 1 a -> ERR wrong number of key-value pairs
        MSETEX 1 a 1 GET -> ERR syntax error
        MSETEX 1 a 1 IFEQ 1 -> ERR syntax error
        MSETEX 1 a 1 EX 0 -> ERR invalid expire time in 'msetex' command
    "#
    hsetex_can_require_the_key_to_be_absent_or_present r#"
        HSETEX h XX FIELDS 1 a 1 -> 0
        HSETEX h NX FXX FIELDS 1 a 1 -> 0
        HSETEX h NX PX 10 FIELDS 1 a 1 -> 1
        HSETEX h NX FIELDS 1 b 1 -> 0
        HSETEX h PX 10 XX FNX FIELDS 1 b 1 -> 1
        HSETEX h NX XX FIELDS 1 a 1 -> ERR syntax error
        +10
        HSETEX h XX FIELDS 1 c 1 -> 0
    "#
}
