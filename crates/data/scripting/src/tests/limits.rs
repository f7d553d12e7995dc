use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use resp::Command;
use resp::redis::Reply;

use super::{RecordingHost, check, run, run_in, scripts};
use crate::failure::Abort;
use crate::limits::MAX_NESTING;
use crate::meter::{Meter, Timer};
use crate::{Host, MAX_MEMORY_BYTES, Script};

/// Lua code that sets `s` to an 8 MiB string in a few instructions.
const LONG: &str = "local s = string.rep('1', 2^23)";

fn aborted(abort: Abort) -> String {
    format!("aborted: {}", abort.into_text())
}

/// Checks that each script is aborted with `abort` despite `pcall`, and that the next one runs.
#[track_caller]
fn check_aborts(abort: Abort, bodies: &[&str]) {
    let mut scripts = scripts();
    if abort == Abort::Time {
        scripts.set_time_limit(Duration::from_millis(200));
    }
    let expected = aborted(abort);
    for body in bodies {
        let text = format!("pcall(function() {body} end) return 'went on'");
        assert_eq!(run_in(&mut scripts, &text), expected, "{body}");
        assert_eq!(run_in(&mut scripts, "return 1"), ":1");
    }
}

#[test]
fn nothing_catches_an_abort() {
    let hog = format!("function() {LONG} return s .. s .. s .. s .. s .. s .. s .. s end");
    let refused = "function() redis.pcall('ABORT') end";
    for (body, abort) in
        [(hog.as_str(), Abort::Memory), (refused, Abort::Host("ERR the host refuses".into()))]
    {
        let expected = aborted(abort);
        for catcher in [
            "f()",
            "pcall(f)",
            "pcall(pcall, f)",
            "xpcall(f, function() return 1 end)",
            "xpcall(error, f)",
            "load(f)",
            "pcall(string.gsub, 'a', 'a', f)",
            "pcall(table.sort, {1, 2}, f)",
            "pcall(tostring, setmetatable({}, {__tostring = f}))",
        ] {
            assert_eq!(run(&format!("local f = {body} {catcher} return 1")), expected, "{catcher}");
        }
    }
}

#[test]
fn errors_that_redis_also_raises_do_not_abort() {
    check(&[
        ("return {pcall(error, 'not enough memory', 0)}", "[nil not enough memory]"),
        ("return type(select(2, pcall(error, cjson.null)))", "userdata"),
        (
            "local function f() return 1 + f() end return f()",
            "-ERR user_script:1: stack overflow...",
        ),
        ("return unpack({}, 0, 2147483647)", "-ERR user_script:1: too many results..."),
        ("return unpack({}, -2147483648, 2147483647)", "-ERR user_script:1: too many results..."),
        ("return redis.call('ECHO', unpack({}, 1, 7000))", "-ERR Lua redis lib command arg..."),
        ("local t = {} for n = 1, 9000 do t[n] = string.gmatch('a', 'a') end return #t", ":9000"),
        ("return #{pcall(unpack, {}, 1, 7000)}", ":1"),
    ]);
}

#[test]
fn memory_is_limited_inside_and_outside_of_lua() {
    let many = format!("{LONG} local t = {{}} for n = 1, 1000 do t[n] = s end");
    let uses = [
        "redis.call('SET', unpack(t))",
        "redis.call('SET', s, s, s, s, s)",
        "table.concat(t)",
        "cmsgpack.pack(t)",
        "struct.pack(string.rep('c0', 1000), unpack(t))",
        "string.format(string.rep('%d', 1000), unpack(t))",
        "math.max(unpack(t))",
        "redis.log(0, unpack(t))",
        "string.gsub('aaaaaaaaaaaa', 'a', s)",
        "string.gsub('aaaaaaaaaaaa', '()', function(n) return s .. n end)",
        "string.rep(s, 1000)",
    ];
    let bodies = uses.map(|body| format!("{many} {body}"));
    check_aborts(Abort::Memory, &bodies.each_ref().map(String::as_str));
    check_aborts(
        Abort::Memory,
        &[
            "string.gsub(string.rep('a', 30000), '.*', string.rep('%0', 30000))",
            "local s = 'x' while true do s = s .. s end",
        ],
    );
}

#[test]
fn the_memory_limit_holds_during_and_after_conversions() {
    const LIMIT: usize = 2 << 20;
    let mut scripts = scripts();
    scripts.set_memory_limit(LIMIT);
    let grow = "local s = 'x' for n = 1, 22 do s = s .. s end";
    for text in [
        format!("redis.call('MANY') {grow}"),
        format!(r"pcall(cmsgpack.unpack, '\145') {grow}"),
        format!("pcall(cjson.decode, '[') {grow}"),
        "local t = {} for n = 1, 20000 do t[n] = redis.call('MANY') end".to_owned(),
        r"cmsgpack.unpack('\220\255\255' .. string.rep('\144', 65535))".to_owned(),
        "cjson.decode('[' .. string.rep('[],', 65535) .. '1]')".to_owned(),
    ] {
        assert_eq!(run_in(&mut scripts, &text), aborted(Abort::ShardMemory(LIMIT)), "{text}");
    }
}

#[test]
fn conversions_stay_protected_where_a_finalizer_could_overflow_the_stack() {
    let lua = mlua::Lua::new();
    let limit = lua.create_function(|lua, ()| {
        lua.set_memory_limit(MAX_MEMORY_BYTES)?;
        Meter::new(Default::default()).allocate(lua, 0, || lua.set_memory_limit(0))
    });
    let text = "local limit = ... \
        local function at(depth) return depth == 0 and limit() or at(depth - 1) end \
        return at(90), at(110)";
    let limits: (usize, usize) = lua.load(text).call(limit.unwrap()).unwrap();
    assert_eq!(limits, (0, MAX_MEMORY_BYTES));
}

#[test]
fn garbage_does_not_count_as_memory() {
    let text = format!("{LONG} for n = 1, 12 do local copy = n .. s end return 1");
    assert_eq!(run(&text), ":1");
}

#[test]
fn keys_arguments_and_replies_count_as_memory() {
    let long = b"abcd".map(|byte| vec![byte; MAX_MEMORY_BYTES / 4]);
    let long: Vec<&[u8]> = long.iter().map(Vec::as_slice).collect();
    let run = |text: &'static str, keys: &[&[u8]], arguments: &[&[u8]]| {
        let script =
            Script { text: &text.into(), keys: keys.to_vec(), arguments: arguments.to_vec() };
        scripts().run(&script, usize::MAX, &mut RecordingHost::default())
    };
    assert_eq!(run("return 1", &long[..2], &long[2..]), Err(Abort::Memory.into_text()));
    assert_eq!(run("return #ARGV[1] / 2^20", &[], &long[..1]), Ok(Reply::Integer(16)));
    let reply = run("local s = ARGV[1] return {s, s, s, s, s}", &[], &long[..1]);
    assert!(reply == Err(Abort::ReplySize.into_text()));
}

#[test]
fn endless_loops_are_aborted() {
    check_aborts(
        Abort::Time,
        &[
            "while true do pcall(function() while true do end end) end",
            "while true do table.sort({3, 2, 1}) end",
            "xpcall(error, function() while true do end end)",
            "while true do string.rep('x', 1000000) end",
        ],
    );
}

#[test]
fn long_library_calls_are_aborted() {
    let pattern = "string.rep('a', 30000), string.rep('a-', 20) .. 'b'";
    let holes = "local t = {} for n = 1, 40 do t['k' .. n] = 1 end \
        for n = 29, 0, -1 do t[2^n] = 1 end";
    check_aborts(
        Abort::Time,
        &[
            &format!("string.find({pattern})"),
            &format!("string.gsub({pattern}, 'x')"),
            &format!("for _ in string.gmatch({pattern}) do end"),
            &format!("{holes} table.remove(t, 1)"),
            "table.insert({}, -2^31, 1)",
            "local t, a, b = {}, string.rep('x', 2^21), string.rep('x', 2^21 + 1) \
             for n = 1, 8000, 2 do t[n], t[n + 1] = a, b end table.sort(t)",
            // The hash part is full, so each element that moves causes a rehash.
            "local t = {} for n = 1, 2^15 - 18 do t[-n] = 1 end \
             for n = 16, 0, -1 do t[2^n] = 1 end table.insert(t, 1, 1)",
        ],
    );
}

#[test]
fn table_insert_and_remove_work_on_long_lists() {
    for list in ["{}", "setmetatable({}, {__newindex = error, __index = error})"] {
        let text = format!(
            "local t = {list} for n = 1, 2000 do table.insert(t, n) end table.insert(t, 2.5, 'x') \
             return {{table.remove(t, '1'), t[1], t[2], t[2000], #t}}"
        );
        assert_eq!(run(&text), "[:1 x :2 :2000 :2000]", "{list}");
    }
}

#[test]
fn table_sort_orders_lists_on_both_sides_of_its_limits() {
    for (length, element) in [(8_192, "-n"), (8_193, "-n"), (9, "-n .. ''"), (9, "-n .. long")] {
        let text = format!(
            "local t, long = {{}}, string.rep('x', 64) for n = 1, {length} do t[n] = {element} end \
             table.sort(t) for n = 2, #t do assert(t[n - 1] < t[n]) end return #t"
        );
        assert_eq!(run(&text), format!(":{length}"));
    }
}

#[test]
fn the_hook_runs_more_often_while_memory_is_large() {
    /// A host that replies with the current hook interval, in instructions.
    struct Probe(Rc<Meter>);

    impl Host for Probe {
        fn call(&mut self, _: Command) -> Result<Reply, String> {
            Ok(Reply::count(self.0.hook_interval()))
        }
    }

    let mut scripts = scripts();
    let mut interval_after = |code: &str| {
        let text = Bytes::from(format!("{code} return redis.call('PROBE')"));
        let script = Script { text: &text, keys: Vec::new(), arguments: Vec::new() };
        let mut probe = Probe(Rc::clone(&scripts.meter));
        match scripts.run(&script, 100, &mut probe) {
            Ok(Reply::Integer(interval)) => interval,
            other => panic!("{other:?}"),
        }
    };
    // This builds 16 MiB in 25 instructions, too few for the hook to run in between.
    let grow = format!("local s = '{}' {}", "x".repeat(1 << 14), "s = s..s..s..s ".repeat(5));
    assert!(interval_after(&grow) <= 64);
    assert_eq!(interval_after(""), 256);
}

#[test]
fn a_process_pause_does_not_exhaust_the_time_limit() {
    let ms = Duration::from_millis;
    // Counts the steps until the timer expires, given the elapsed and CPU time per step.
    let steps = |elapsed: Duration, cpu: Duration| {
        let start = Instant::now();
        let mut timer = Timer::new(ms(500), start);
        (1..).find(|n| timer.is_expired(start + elapsed * *n, || cpu * *n)).unwrap()
    };
    assert_eq!(steps(ms(10), ms(10)), 52, "computing");
    assert_eq!(steps(ms(10), ms(0)), 201, "waiting for the disk");
    assert_eq!(steps(ms(3_600_000), ms(1)), 21, "paused for an hour each time");
}

#[test]
fn replies_are_limited() {
    let nested = |depth| format!("local t = 1 for n = 1, {depth} do t = {{t}} end return t");
    let text = Bytes::from(nested(25));
    let script = Script { text: &text, keys: Vec::new(), arguments: Vec::new() };
    let reply = scripts().run(&script, usize::MAX, &mut RecordingHost::default());
    assert_eq!(reply, Err(Abort::ReplyDepth.into_text()));
    assert_eq!(run(&nested(24)), format!("{}:1{}", "[".repeat(24), "]".repeat(24)));
    for reply in [
        "return s",
        "return {ok = s}",
        "return {err = s}",
        "return {big_number = s}",
        "return {set = {[s] = true}}",
        "return {verbatim_string = {format = '', string = s}}",
        "error(s)",
    ] {
        let text = format!("local s = string.rep('x', 2000) {reply}");
        assert_eq!(run(&text), aborted(Abort::ReplySize), "{reply}");
    }
}

#[test]
fn ringkv_specific_limits_abort_the_script() {
    check_aborts(
        Abort::Values,
        &[
            r"cmsgpack.unpack(string.rep('\161a', 9000))",
            "struct.unpack(string.rep('b', 9000), string.rep('a', 9000))",
            "cmsgpack.pack(unpack({}, 1, 7000))",
        ],
    );
    check_aborts(
        Abort::Nesting,
        &[
            r"cmsgpack.unpack(string.rep('\145', 100000))",
            "cjson.decode_max_depth(5000) cjson.decode(string.rep('[', 100000))",
            "cjson.encode_max_depth(5000) local t = {} t[1] = t cjson.encode(t)",
            "string.find(string.rep('a', 300), string.rep('a?', 300))",
        ],
    );
    check_aborts(Abort::Stack, &["local function f() pcall(f) end f()"]);
    check_aborts(Abort::TextSize, &["loadstring(string.rep(' ', 70000))"]);
    check_aborts(Abort::ScriptSize, &[&" ".repeat(resp::redis::MAX_SCRIPT_BYTES + 1)]);
    for (feature, body) in [
        ("coroutine.wrap", "coroutine.wrap(type)"),
        ("string.dump", "string.dump(type)"),
        ("cjson.new", "cjson.new()"),
        ("serializing a library", "cjson.encode(bit)"),
        ("an error in the handler of xpcall", "xpcall(error, error)"),
        ("an index beyond 32 bits", "unpack({}, 2^32 + 1)"),
    ] {
        check_aborts(Abort::Unsupported(feature.into()), &[body]);
    }
}

/// This test is conservative: its thread has the default stack size, and stack frames are larger
/// than in a release build.
#[test]
fn the_deepest_values_fit_on_the_stack() {
    let text = format!(
        r#"local function nested(depth)
            if depth > 0 then return select(2, assert(pcall(nested, depth - 1))) end
            local json = string.rep('{{"a":', {MAX_NESTING}) .. 1 .. string.rep('}}', {MAX_NESTING})
            cmsgpack.unpack(string.rep('\145', {MAX_NESTING}) .. '\1')
            return cjson.encode(cjson.decode(json)) == json
        end
        return nested(180)"#
    );
    assert_eq!(run(&text), ":1");
}

#[test]
fn a_script_cannot_tune_the_collector_with_an_option_that_ends_in_nul() {
    let script = r"collectgarbage('setstepmul\0', 7) return collectgarbage('setstepmul', 200)";
    assert_eq!(run(script), run("return 7"), "the script sees only the emulated setting");
}
