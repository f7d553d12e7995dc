//! JSON commands. Replies that differ by protocol are shown as `RESP2 | RESP3`.

use super::{Fixture, check};

scripts! {
    the_replies_are_those_of_redis r#"
        JSON.SET d $ {"b":1.0,"a":[1e3,1.10,-0,1e21],"s":"\u00e9\/","b":2} -> OK
        JSON.GET d -> "{\"b\":2,\"a\":[1000.0,1.1,-0.0,1e21],\"s\":\"\xc3\xa9/\"}"
        JSON.GET d $.b $.none -> "{\"$.b\":[2],\"$.none\":[]}"
        JSON.GET d .none -> ERR Path does not exist
        JSON.GET none $ -> (nil)
        HSET h f v -> 1
        JSON.SET {d}2 . 1 -> OK
        JSON.MGET d {d}2 {d}none $.b -> ["[2]", "[]", (nil)]
        JSON.MGET h $ -> [(nil)]
        JSON.TYPE d $.b -> ["integer"] | [["integer"]]
        JSON.TYPE d .b -> "integer" | ["integer"]
        JSON.TYPE none -> (nil) | [(nil)]
        JSON.NUMINCRBY d $.b 1 -> "[3]" | [3]
        JSON.NUMINCRBY d .b 0.5 -> "3.5" | [3.5]
        JSON.STRLEN d $.s -> [3]
        JSON.ARRAPPEND d $.* 1 -> [(nil), 5, (nil)]
        JSON.ARRPOP d $.a -> ["1"]
        JSON.OBJKEYS d $ -> [["b", "a", "s"]]
        JSON.SET d $.p.q 1 -> (nil)
        JSON.SET none $.p 1 -> ERR new objects must be created at the root
        JSON.SET d .first-write 0 -> OK
        JSON.SET d $ { -> EOF while parsing an object at line 1 column 1
        JSON.GET h -> Existing key has wrong Redis type
        JSON.SET h $ 1 -> Existing key has wrong Redis type
        EXPIRE d 900 -> 1
        JSON.SET d $ {"a":1} -> OK
        JSON.SET d $.b 2 -> OK
        JSON.MSET d $ [] -> OK
        TTL d -> 900
        TYPE d -> ReJSON-RL
    "#
    values_are_set_merged_and_removed r#"
        JSON.SET d $ 1 XX -> (nil)
        JSON.MERGE d $ {"a":{"a":1},"l":[1]} -> OK
        JSON.SET d $ 1 NX -> (nil)
        JSON.SET d $ 1 NX XX -> ERR syntax error
        JSON.SET d a 1 NX -> (nil)
        JSON.SET d b 1 XX -> (nil)
        JSON.SET d $..b 1 -> Err wrong static path
        JSON.SET d $.l[1] 1 -> ERR array index out of range
        JSON.MERGE d $.a {"a":null,"b":{"c":null}} -> OK
        JSON.GET d INDENT _ NEWLINE / SPACE ~ a -> "{/_\"b\":~{}/}"
        JSON.MSET d $.n 1 {d}2 $ {} {d}2 $.x true -> OK
        JSON.MSET d $.n 2 {d}3 $.x 1 -> ERR new objects must be created at the root
        JSON.MSET d $.n 2 {d}3 $.x 1 d $.l[5] 1 -> ERR new objects must be created at the root
        JSON.MSET d $.n 2 d $.l[5] 1 {d}3 $.x 1 -> ERR array index out of range
        JSON.MSET {d}4 $ {} d $.p.q 1 {d}4 $.y [1] {d}4 $..y[0] 2 {d}4 $.z 3 -> OK
        JSON.GET {d}4 -> "{\"y\":[2],\"z\":3}"
        JSON.GET d n l -> "{\"n\":1,\"l\":[1]}"
        JSON.RESP {d}2 -> [{, "x", true]
        JSON.DEBUG MEMORY d $.l -> [3]
        JSON.CLEAR d $.* -> 3
        JSON.CLEAR d $.* -> 0
        JSON.DEL d $..* -> 3
        JSON.OBJLEN d -> 0
        JSON.FORGET d -> 1
        JSON.DEL d -> 0
        JSON.CLEAR d -> ERR could not perform this operation on a key that doesn't exist
    "#
    what_differs_between_versions_is_as_in_the_reported_one r#"
        JSON.SET d $ {"n":3,"l":[{"t":[1,2]},{"t":[3]}]} -> OK
        JSON.GET d $.n[?(@==3)] -> "[]"
        JSON.SET d $.n[?(@==3)] 4 -> Err wrong static path
        JSON.SET d $.n[?(@==3)] 4 XX -> (nil)
        JSON.SET d $[?(@==3)] 4 XX -> OK
        JSON.GET d $.l[?(@.t[*]==2)].t -> "[[1,2]]"
        JSON.SET d $.n 1x -> trailing characters at line 1 column 2
        JSON.DEL d $.* -> 2
        JSON.GET d -> "{}"
    "#
    the_last_member_takes_the_place_of_a_removed_one r#"
        JSON.SET d $ {"a":1,"b":2,"c":3,"d":{"a":4}} -> OK
        JSON.DEL d $..a -> 2
        JSON.GET d -> "{\"d\":{},\"b\":2,\"c\":3}"
        JSON.MERGE d $ {"d":null} -> OK
        JSON.OBJKEYS d -> ["c", "b"]
    "#
    values_of_one_type_change_together_or_not_at_all r#"
        JSON.SET d $ {"a":[1,2],"b":[],"s":"x","t":true,"n":3,"m":9223372036854775807} -> OK
        JSON.ARRINSERT d $.* 1 0 -> ERR index out of bounds
        JSON.ARRINSERT d a -1 7 8 -> 4
        JSON.ARRINDEX d $.a 8 -> [2]
        JSON.ARRINDEX d s 8 -> WRONGTYPE wrong type of path value - expected array
        JSON.ARRTRIM d a 1 -2 -> 2
        JSON.ARRPOP d a 0 -> "7"
        JSON.ARRPOP d b -> (nil)
        JSON.ARRLEN d .* -> 1
        JSON.ARRAPPEND d .s 1 -> ERR Path does not exist or not an array
        JSON.STRAPPEND d s "\n" -> 2
        JSON.STRAPPEND d s 1 -> WRONGTYPE wrong type of path value - expected string
        JSON.TOGGLE d t -> "false"
        JSON.TOGGLE d $.t -> [1]
        JSON.NUMINCRBY d $.* 1 -> ERR numeric overflow; use a floating-point operand, such as 1.0
        JSON.NUMPOWBY d n 2 -> "9" | [9]
        JSON.NUMMULTBY d n 1e308 -> result is not a number
        JSON.NUMINCRBY d x 1 -> ERR Path does not exist or does not contains a number | []
    "#
}

#[test]
fn a_command_that_changes_nothing_writes_nothing() {
    let mut shard = Fixture::new();
    assert_eq!(shard.call(r#"JSON.SET d $ {"a":1,"l":[]}"#), "OK");
    let version = shard.call_as_router("WATCH d");
    let lines =
        "SET d $.a 1|NUMINCRBY d a 0|ARRPOP d l|CLEAR d l|DEL d b|MERGE d $ {}|MSET d b.c 1";
    for line in lines.split('|') {
        shard.call(&format!("JSON.{line}"));
        assert_eq!(shard.call_as_router("WATCH d"), version, "{line}");
    }
    shard.call("JSON.NUMINCRBY d a 1");
    assert_ne!(shard.call_as_router("WATCH d"), version);
}

#[test]
fn documents_and_replies_are_limited() {
    let mut shard = Fixture::new();
    let deep = "[".repeat(25) + &"]".repeat(25);
    check(&mut shard, &format!("JSON.SET deep $ {deep} -> OK"));
    assert!(shard.call("JSON.RESP deep").contains("at most 24 levels"));
    shard.limits().max_value_bytes = 20;
    shard.limits().max_reply_bytes = 30;
    check(&mut shard, "JSON.SET d $ [[1,2,3,4,5]] -> OK");
    for line in
        ["JSON.SET d $ [1e15,1e15]", "JSON.SET d $[0][*] 1000", "JSON.ARRAPPEND d $ 12345678"]
    {
        assert!(shard.call(line).contains("raise --max-value-bytes"), "{line}");
    }
    for line in
        ["JSON.GET d $[0,0,0]", "JSON.GET d INDENT ____", "JSON.MGET d d d .", "JSON.ARRPOP d"]
    {
        assert!(shard.call(line).starts_with("ERR reply is over the limit"), "{line}");
    }
    check(&mut shard, r#"JSON.GET d -> "[[1,2,3,4,5]]""#);
}
