scripts! {
    counters r#"
        INCR n -> 1
        INCRBY n 41 -> 42
        DECR n -> 41
        DECRBY n -9 -> 50
        GET n -> "50"
        SET n 9223372036854775806 EX 10 -> OK
        INCR n -> 9223372036854775807
        TTL n -> 10
        INCR n -> ERR increment or decrement would overflow
        DECRBY n -9223372036854775808 -> ERR decrement would overflow
        INCRBY n x -> ERR value is not an integer or out of range
        SET s text -> OK
        INCR s -> ERR value is not an integer or out of range
        SET s 01 -> OK
        INCR s -> ERR value is not an integer or out of range
        INCRBYFLOAT f 1.5 -> "1.5"
        INCRBYFLOAT f 1.6 -> "3.1"
        INCRBYFLOAT f -3.1 -> "0"
        INCRBYFLOAT f x -> ERR value is not a valid float
        INCRBYFLOAT f inf -> ERR increment would produce NaN or Infinity
        SET s text -> OK
        INCRBYFLOAT s 1 -> ERR value is not a valid float
    "#
}
