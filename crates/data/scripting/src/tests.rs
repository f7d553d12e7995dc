mod functions;
mod libraries;
mod limits;
mod patterns;

use std::time::Duration;

use bytes::Bytes;
use resp::Command;
use resp::redis::Reply;

use crate::{Host, Interpreter, Script};

/// A host that returns canned replies and records every command.
#[derive(Debug, Default)]
struct RecordingHost(Vec<String>);

impl Host for RecordingHost {
    fn call(&mut self, command: Command) -> Result<Reply, String> {
        let shown = |word: &[u8]| word[..word.len().min(100)].escape_ascii().to_string();
        let words: Vec<_> = command.args().map(shown).collect();
        self.0.push(words.join(" "));
        Ok(match command.name() {
            b"ECHO" => Reply::value(command.arg_bytes(1)),
            b"NULL" => Reply::Null,
            b"MANY" => Reply::Array(vec![Reply::Integer(1), Reply::Null, Reply::Ok]),
            b"LONG" => {
                Reply::Array((1..=3_000).map(|n| Reply::Bulk(format!("{n:040}").into())).collect())
            }
            b"FAIL" => Reply::Error("WRONG on purpose".into()),
            b"MAP" => Reply::Map(vec![(Reply::text("f"), Reply::text("v"))]),
            b"ABORT" => return Err("ERR the host refuses".to_owned()),
            _ => Reply::Ok,
        })
    }
}

/// An interpreter with ample time, so that a slow machine reaches the other limits first.
fn scripts() -> Interpreter {
    let mut scripts = Interpreter::new().expect("an interpreter");
    scripts.set_time_limit(Duration::from_secs(60));
    scripts
}

/// Runs a script with the keys `k1` and `k2` and the arguments `a1` and 7. Formats the result.
fn run_in(scripts: &mut Interpreter, text: &str) -> String {
    let text = Bytes::copy_from_slice(text.as_bytes());
    let script = Script { text: &text, keys: vec![b"k1", b"k2"], arguments: vec![b"a1", b"7"] };
    let mut host = RecordingHost::default();
    match scripts.run(&script, 1_000, &mut host) {
        Ok(reply) if host.0.is_empty() => show(&reply),
        Ok(reply) => format!("{} after {}", show(&reply), host.0.join(", ")),
        Err(error) => format!("aborted: {error}"),
    }
}

fn run(text: &str) -> String {
    run_in(&mut scripts(), text)
}

#[track_caller]
fn check(cases: &[(&str, &str)]) {
    let mut scripts = scripts();
    let mut wrong = Vec::new();
    for (text, expected) in cases {
        let reply = run_in(&mut scripts, text);
        let is_match = expected
            .strip_suffix("...")
            .map_or(reply == *expected, |beginning| reply.starts_with(beginning));
        if !is_match {
            wrong.push(format!("{text}: {reply} instead of {expected}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn show(reply: &Reply) -> String {
    match reply {
        Reply::Status(text) | Reply::Bulk(text) => text.escape_ascii().to_string(),
        Reply::Error(text) => format!("-{text}"),
        Reply::Integer(number) => format!(":{number}"),
        Reply::Null => "nil".to_owned(),
        Reply::Array(values) => {
            format!("[{}]", values.iter().map(show).collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn values_convert_to_and_from_replies() {
    check(&[
        ("return {KEYS[1], KEYS[2], ARGV[1], ARGV[2], #KEYS}", "[k1 k2 a1 7 :2]"),
        ("local t = {} for n = 1, 99 do t[n] = n end return unpack(t)", ":1"),
        ("return {pcall(unpack, {1, nil, 3}, 1, 30)}", "[:1 :1]"),
        (
            "return {xpcall(function() error('x') end, function(e) return e .. '!' end)}",
            "[nil user_script:1: x!]",
        ),
        ("#!lua flags=no-writes\nreturn 2", ":2"),
        ("#!python\nreturn 2", "-ERR Unexpected engine in script shebang: #!python"),
        ("#!lua no-writes\nreturn 2", "-ERR Unknown lua shebang option: no-writes"),
        ("return 3.99", ":3"),
        ("return {1, 'a', true, false, {2}}", "[:1 a :1 nil [:2]]"),
        ("return {1, nil, 2}", "[:1]"),
        ("return", "nil"),
        ("return {ok = 'fine'}", "fine"),
        ("return {err = 'MY wrong'}", "-MY wrong"),
        ("return redis.error_reply('-MY wrong')", "-MY wrong"),
        ("return redis.error_reply('wrong')", "-ERR wrong"),
        ("return redis.error_reply()", "-ERR wrong number or type of arguments"),
        ("return redis.status_reply('fine')", "fine"),
        ("return {ok = 'a\\r\\255\\0b'}", r"a \xff"),
        ("return redis.call('ECHO', 'x')", "x after ECHO x"),
        ("return redis.call('NULL') == false", ":1 after NULL"),
        ("return redis.call('MANY')", "[:1 nil OK] after MANY"),
        (
            "redis.call('SET', 1, 0.1, 1e15, 12345678901, -3, 1e17, tonumber('-0'))",
            "nil after SET 1 0.1 1000000000000000 12345678901 -3 100000000000000000 0",
        ),
        (
            "return redis.call()",
            "-ERR Please specify at least one argument for this redis lib call...",
        ),
        (
            "return redis.pcall('SET', {})",
            "-ERR Lua redis lib command arguments must be strings or integers",
        ),
    ]);
}

#[test]
fn resp3_and_typed_tables() {
    check(&[
        ("redis.setresp(3) return {true, false}", "[Boolean(true) Boolean(false)]"),
        ("return {true, false}", "[:1 nil]"),
        ("redis.setresp(3) return type(redis.call('NULL'))", "nil after NULL"),
        ("redis.setresp(3) return redis.call('MAP').map.f", "v after MAP"),
        ("return redis.call('MAP')", "[f v] after MAP"),
        ("redis.setresp(4)", "-ERR RESP version must be 2 or 3. script: ..."),
        ("return {map = {a = 1}}", r#"Map([(Bulk(b"a"), Integer(1))])"#),
        ("return {set = {a = false}}", r#"Set([Bulk(b"a")])"#),
        ("return {double = 0.1}", r#"Double(b"0.1")"#),
        ("return {big_number = '1\\n2'}", r#"BigNumber(b"1 2")"#),
        (
            "return {verbatim_string = {format = 'md', string = 'x'}}",
            r#"VerbatimAs([109, 100, 32], b"x")"#,
        ),
        ("return {7, double = '1', map = 1}", "[:7]"),
    ]);
}

#[test]
fn errors_name_the_call_in_the_script() {
    let with_pcall = |call: &str| format!("return select(2, pcall(function()\n{call} end))");
    for (call, expected) in [
        ("bit.band(1, {})", "bad argument #2 to 'band' (number expected, got table)"),
        ("local f = bit.bnot f()", "bad argument #1 to 'f' (number expected, got no value)"),
        (
            "local s = '%d' s:format('x')",
            "bad argument #1 to 'format' (number expected, got string)",
        ),
        ("table.insert({}, 1, 2, 3)", "wrong number of arguments to 'insert'"),
        ("cjson.decode('[1')", "Expected comma or array end but found T_END at character 3"),
    ] {
        let expected = format!("user_script:2: {expected}");
        assert_eq!(run(&with_pcall(call)), expected.as_bytes().escape_ascii().to_string());
    }
    for (text, end) in [
        ("local x = 1\nreturn redis.call('FAIL')", "on @user_script:2. after FAIL"),
        ("local x = 1\nerror({err = 'MY error'})", "on @user_script:2."),
        ("if true then return bit.bnot() end\nreturn bit.bnot(1)", "on @user_script:?."),
        ("return select(2, pcall(cjson.decode, '')):sub(1, 8)", "Expected"),
        ("return select(2, xpcall(redis.call, type))", "table"),
        ("return select(2, pcall(string.gsub, 'a', 'a', function() error({7}) end))[1]", ":7"),
    ] {
        assert!(run(text).ends_with(end), "{text}: {}", run(text));
    }
}

#[test]
fn random_numbers_differ_unless_they_are_seeded() {
    let draw = "return {math.random(1e9), math.random(1e9), math.random(1e9)}";
    let mut scripts = scripts();
    assert_ne!(run_in(&mut scripts, draw), run_in(&mut scripts, draw));
    assert_ne!(run(draw), run(draw));
    assert_eq!(run(&format!("math.randomseed(5) {draw}")), "[:524839580 :272854302 :788599469]");
}

#[test]
fn read_only_libraries_behave_like_ordinary_tables() {
    check(&[
        ("return {type(redis), type(_G), type(rawget(redis, 'call'))}", "[table table function]"),
        ("local n = 0 for _ in pairs(bit) do n = n + 1 end return n", ":12"),
        ("return {type(next(struct)), getmetatable(bit) == nil}", "[string :1]"),
        ("return getmetatable('').__index == string", ":1"),
    ]);
}

#[test]
fn only_the_no_writes_flag_makes_a_script_read_only() {
    assert!(crate::is_read_only(b"#!lua flags=allow-oom,no-writes\nreturn 1"));
    assert!(!crate::is_read_only(b"#!lua flags=\nreturn 'no-writes'"));
}

#[test]
fn an_uncaught_error_ends_the_script() {
    let sha = resp::redis::script_sha(b"redis.call('FAIL') return 1");
    check(&[
        ("return redis.pcall('FAIL')", "-WRONG on purpose after FAIL"),
        ("return redis.pcall('FAIL').err", "WRONG on purpose after FAIL"),
        (
            "local ok, e = pcall(redis.call, 'FAIL') return {ok, e}",
            "[nil WRONG on purpose] after FAIL",
        ),
        (
            "redis.call('FAIL') return 1",
            &format!("-WRONG on purpose script: {sha}, on @user_script:1. after FAIL"),
        ),
        (
            "\n\nreturn nothing",
            "-ERR user_script:3: Script attempted to access nonexistent global variable \
                'nothing' script: ...",
        ),
        ("error('told')", "-ERR user_script:1: told script: ..."),
        (
            "return 1 +",
            "-ERR Error compiling script (new function): user_script:1: unexpected symbol \
                near...",
        ),
    ]);
}

#[test]
fn scripts_leave_no_state_behind() {
    check(&[
        ("x = 1", "-ERR user_script:1: Attempt to modify a readonly table..."),
        ("_G.x = 1", "-ERR user_script:1: Attempt to modify a readonly table..."),
        ("rawset(_G, 'x', 1)", "-ERR Attempt to modify a readonly table..."),
        ("string.x = 1", "-ERR user_script:1: Attempt to modify a readonly table..."),
        ("table.insert(math, 1)", "-ERR Attempt to modify a readonly table..."),
        (
            "getmetatable('').__index = {}",
            "-ERR user_script:1: Attempt to modify a readonly table...",
        ),
        ("setmetatable(_G, {})", "-ERR Attempt to modify a readonly table..."),
        ("redis.call = nil", "-ERR user_script:1: Attempt to modify a readonly table..."),
        ("KEYS[1] = 'x' return KEYS[1]", "x"),
        ("return KEYS[1]", "k1"),
        (
            "return loadstring('x = 1 return 2')()",
            "-ERR [string \"x = 1 return 2\"]:1: Attempt to modify...",
        ),
        ("return loadstring('return 2')()", ":2"),
        ("select(2, pairs(bit)).band = nil", "-ERR user_script:1: Attempt to modify..."),
        ("cjson.encode_number_precision(2) return cjson.encode(1.234)", "1.2"),
        ("return cjson.encode(1.234)", "1.234"),
    ]);
    let text = "local s = '' for _, name in ipairs({'io', 'os', 'debug', 'package', 'require', \
        'dofile', 'loadfile', 'print', 'getfenv', 'setfenv', 'newproxy', 'module'}) \
        do if pcall(loadstring('return ' .. name)) then s = s .. name end end return s";
    assert_eq!(run(text), "");
    assert_eq!(run("return loadstring('\\27Lua') == nil"), ":1");
}

#[test]
fn many_different_scripts_run_one_after_another() {
    let mut scripts = scripts();
    for number in 0..9_000 {
        assert_eq!(run_in(&mut scripts, &format!("return {number}")), format!(":{number}"));
    }
}

#[test]
fn a_reply_with_many_long_strings_keeps_its_order() {
    let text = "local all = redis.call('LONG') \
        for n = 1, #all do assert(tonumber(all[n]) == n) end return #all";
    assert_eq!(run(text), ":3000 after LONG");
}

#[test]
fn a_reply_with_a_hole_is_as_long_as_a_table_that_has_grown() {
    let text = "local reply, grown = redis.call('MANY'), {} for n = 1, 3 do grown[n] = n end \
        reply[2], grown[2] = nil, nil return #reply == #grown";
    assert_eq!(run(text), ":1 after MANY");
}

/// Keys with one hash take neighbouring free nodes of a table, so `pairs` visits them in a row.
#[test]
fn strings_that_differ_in_any_position_rarely_collide() {
    for position in 500..540 {
        let text = format!(
            "local keys, n_collisions, last = {{}}, 0, 0 \
             for n = 1, 200 do \
               keys[('x'):rep({position}) .. string.char(n) .. ('x'):rep(999 - {position})] = n \
             end \
             for _, n in pairs(keys) do \
               n_collisions = n_collisions + (math.abs(n - last) == 1 and 1 or 0) \
               last = n \
             end \
             return n_collisions"
        );
        let n_collisions: usize = run(&text)[1..].parse().unwrap();
        assert!(n_collisions < 50, "{n_collisions} collisions at {position}");
    }
}

#[test]
fn a_long_script_behaves_like_a_short_one() {
    let padding = " ".repeat(resp::redis::MAX_SCRIPT_BYTES - 100);
    // The digest in an error differs.
    let outcome = |text: &str| run(text).split(" script: ").next().map(str::to_owned);
    for text in [
        "return redis.call('ECHO', KEYS[1])",
        "#!lua flags=no-writes\nreturn 1",
        "#!python\nreturn 1",
        "\nreturn +",
        "\nerror('x')",
        "x = 1",
        "return os",
        "return getfenv",
    ] {
        let long = format!("{text}{padding}");
        assert_eq!(outcome(&long), outcome(text), "{text}");
        assert_eq!(crate::check(long.as_bytes()), crate::check(text.as_bytes()), "{text}");
    }
    let bytecode = crate::check(format!("\x1bLuaQ{padding}").as_bytes()).unwrap_err();
    assert!(bytecode.contains("unexpected symbol"), "{bytecode}");
}
