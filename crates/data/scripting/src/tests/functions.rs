use resp::redis::{Library, MAX_LIBRARY_BYTES};

use super::{RecordingHost, scripts, show};
use crate::{FunctionCall, Interpreter, load_libraries};

fn load(id: u64, code: &str) -> Result<Library, String> {
    Ok(load_libraries(vec![format!("#!lua name=l\n{code}").into()], || id)?.remove(0))
}

fn call(interpreter: &mut Interpreter, library: &Library) -> String {
    let function = library.function(b"f").unwrap();
    let call = FunctionCall { library, function, keys: vec![b"k"], arguments: vec![b"a"] };
    let outcome = interpreter.call_function(&call, 1_000, &mut RecordingHost::default());
    outcome.map_or_else(|error| format!("aborted: {error}"), |reply| show(&reply))
}

#[test]
fn a_function_sees_its_parameters_and_the_usual_globals() {
    for (body, expected) in [
        ("return #(keys[1] .. args[1] .. string.rep('x', 3))", "5"),
        ("return KEYS", "nonexistent global variable 'KEYS' script: f, on @user_function:2."),
        ("x = 1", "user_function:2: Attempt to modify a readonly table"),
        ("loading.register_function('g', load)", "can only be called on FUNCTION LOAD command"),
    ] {
        let code = format!(
            "local loading = redis; redis.register_function('f', function(keys, args) {body} end)"
        );
        let reply = call(&mut scripts(), &load(1, &code).unwrap());
        assert!(reply.contains(expected), "{body}: {reply}");
    }
}

#[test]
fn a_large_library_stays_loaded_until_its_version_changes() {
    let filler = "do local function g(a) return a .. 'text' end end\n".repeat(20_000);
    let code = "local n = 0; redis.register_function('f', function() n = n + 1; return n end)";
    let [old, new] = [1, 2].map(|id| load(id, &format!("{filler}{code}")).unwrap());
    let mut interpreter = scripts();
    let counts = [&old, &old, &old, &new, &new].map(|library| call(&mut interpreter, library));
    assert_eq!(counts, [":1", ":2", ":3", ":1", ":2"]);
}

#[test]
fn invalid_libraries_are_refused() {
    let too_long = " ".repeat(MAX_LIBRARY_BYTES);
    let descriptions = "local text = ('x'):rep(2^20) for n = 1, 5 do redis.register_function{
        function_name = n, callback = function() end, description = text } end";
    for (code, expected) in [
        ("x(", "ERR Error compiling function: user_function:2: unexpected symbol near '<eof>'"),
        ("return 1", "ERR No functions registered"),
        (
            "redis.call('PING')",
            "ERR user_function:2: Script attempted to access nonexistent global",
        ),
        ("redis.register_function('a b', function() end)", "ERR Library names can only contain"),
        ("redis.register_function{flags = {'x'}}", "registering functions: ERR unknown flag given"),
        ("while true do end", "ERR FUNCTION LOAD timeout"),
        ("local text = ('x'):rep(2^27)", "not enough memory"),
        (descriptions, "descriptions of the functions are too long"),
        (too_long.as_str(), "a library is limited to 2097152 bytes"),
    ] {
        let error = load(1, code).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_shebang_names_the_library() {
    for (line, expected) in [
        ("#!LUA  NAME=\"a_1\"\r", Ok("a_1")),
        ("", Err("ERR Missing library metadata")),
        ("#!lua name=\"", Err("ERR Invalid library metadata")),
        ("#!lua", Err("ERR Library name was not given")),
        ("#! name=a", Err("ERR Engine '' not found")),
        ("#!lua name=a x", Err("ERR Invalid metadata value given: x")),
    ] {
        let text = format!("{line}\n");
        let name = crate::source::split_library(text.as_bytes()).map(|(name, _)| name);
        assert_eq!(name.as_deref().map_err(String::as_str), expected);
    }
}

#[test]
fn a_library_may_use_the_alias_server() {
    let source = "#!lua name=a\nserver.register_function('f', function() end)";
    let libraries = crate::load_libraries(vec![source.into()], || 1).unwrap();
    assert!(libraries[0].function(b"f").is_some());
}
