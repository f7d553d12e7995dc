use super::check;

#[test]
fn json() {
    check(&[
        (
            "return cjson.encode({1, 2.5, 'a/\"\\n', true, {}, {a = 1}, cjson.null})",
            r#"[1,2.5,\"a\\/\\\"\\n\",true,{},{\"a\":1},null]"#,
        ),
        (
            "return cjson.encode({[1] = 1, [30] = 2})",
            "-ERR user_script:1: Cannot serialise table: excessively sparse array...",
        ),
        (
            "return cjson.encode(0/0)",
            "-ERR user_script:1: Cannot serialise number: must not be NaN or Inf...",
        ),
        (
            "local t = {} t.t = t return cjson.encode(t)",
            "-ERR user_script:1: Cannot serialise, excessive nesting (1001)...",
        ),
        (
            r#"local v = cjson.decode('{"a":[1,null,"\\u00e9"],"b":{"c":1e3}}')
               return {v.a[1], v.a[2] == cjson.null, v.a[3], v.b.c}"#,
            r"[:1 :1 \xc3\xa9 :1000]",
        ),
        ("return cjson.decode('[1')", "-ERR user_script:1: Expected comma or array end..."),
        ("return cjson.decode('1700000000.0009997') == 1700000000.0009997", ":1"),
        ("return cjson.decode('[0x10, +1, 010, 1.e1]')", "[:16 :1 :10 :10]"),
        (r#"return cjson.decode('"\255\\ud83d\\ude00"')"#, r"\xff\xf0\x9f\x98\x80"),
        ("return cjson.encode({1e15, 123456789012345})", "[1e+15,1.2345678901234e+14]"),
        (
            "return cjson.decode(string.rep('[', 100000))",
            "-ERR user_script:1: Found too many nested data structures (1001)...",
        ),
    ]);
}

#[test]
fn message_pack() {
    check(&[
        (
            "return cmsgpack.pack(1, -1, 300, -300, 1.5, 'ab', true, nil, {1, 2}, {a = 1})",
            r"\x01\xff\xcd\x01,\xd1\xfe\xd4\xca?\xc0\x00\x00\xa2ab\xc3\xc0\x92\x01\x02\x81...",
        ),
        (
            "local t = {1, {a = 'b'}, 70000, -70000, 5000000000, string.rep('x', 40)} \
             local u = \
             cmsgpack.unpack(cmsgpack.pack(t)) return {u[2].a, u[3], u[4], u[5], #u[6]}",
            "[b :70000 :-70000 :5000000000 :40]",
        ),
        (
            "local t, sums = {}, {} for n = 1, 33 do t['k' .. n] = n sums[n] = 0 \
             for _, it in pairs(cmsgpack.unpack(cmsgpack.pack(t))) do sums[n] = sums[n] + it end \
             end return {sums[32], sums[33]}",
            "[:528 :561]",
        ),
        ("return {cmsgpack.unpack_one(cmsgpack.pack(1, 2, 3), 1)}", "[:2 :2]"),
        ("return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 5)}", "[:-1 :1 :2 :3]"),
        (
            "return cmsgpack.unpack('\\222\\255\\255')",
            "-ERR user_script:1: Missing bytes in input....",
        ),
        ("return cmsgpack.unpack('\\193')", "-ERR user_script:1: Bad data format in input..."),
    ]);
}

#[test]
fn structs() {
    check(&[
        (
            "return struct.pack('>IhBc2s', 1, -2, 255, 'abc', 'z')",
            r"\x00\x00\x00\x01\xff\xfe\xffabz\x00",
        ),
        (
            "return {struct.unpack('<i2i8dfxs', struct.pack('<i2i8dfxs', -5, -6, 2, 3, 'hi'))}",
            "[:-5 :-6 :2 :3 hi :27]",
        ),
        ("return {struct.unpack('Bc0', '\\3abcd')}", "[abc :5]"),
        ("return struct.size('!4BI!8d')", ":16"),
        (
            "return struct.unpack('I', 'abc')",
            "-ERR user_script:1: bad argument #2 to 'unpack' (data...",
        ),
        ("return struct.pack('i99', 1)", "-ERR user_script:1: integral size 99 is larger..."),
        ("return struct.pack('?', 1)", "-ERR user_script:1: bad argument #1 to 'pack' (invalid..."),
    ]);
}

#[test]
fn bits() {
    check(&[
        (
            "return {bit.band(255, 15, 9), bit.bor(1, 6), bit.bxor(5, 1), bit.bnot(0)}",
            "[:9 :7 :4 :-1]",
        ),
        (
            "return {bit.lshift(1, 31), bit.rshift(-1, 28), bit.arshift(-16, 2), \
             bit.tobit(4294967295)}",
            "[:-2147483648 :15 :-4 :-1]",
        ),
        (
            "return {bit.tohex(255), bit.tohex(255, 2), bit.tohex(255, -4), \
             bit.rol(1, 33), bit.bswap(1)}",
            "[000000ff ff 00FF :2 :16777216]",
        ),
    ]);
}
