use mlua::Lua;
use shell::rng::SplitMix64;

use super::check;

/// Patterns and texts are built from a small alphabet, so that many of them match.
const PARTS: [&str; 24] = [
    "a", "b", "ab", ".", "%a", "%d", "%W", "[ab]", "[^b]", "[a-c%d]", "*", "+", "-", "?", "(", ")",
    "()", "^", "$", "%1", "%b()", "%f[a]", "%", "[",
];
const LETTERS: &[u8] = b"aab1() c";

#[test]
fn patterns_match_like_the_builtin_matcher() {
    let lua = Lua::new();
    let mut scripts = super::scripts();
    let function = "local function describe(...) local s = '' for n = 1, select('#', ...) do \
        s = s .. ',' .. tostring((select(n, ...))) end return s end \
        local function all(text, pattern) local s = describe(pcall(string.find, text, pattern)) \
        s = s .. describe(pcall(string.match, text, pattern, 2)) \
        s = s .. describe(pcall(string.gsub, text, pattern, '<%0>')) \
        s = s .. describe(pcall(string.gsub, text, pattern, describe, 3)) \
        s = s .. describe(pcall(function() local s = '' \
        for a, b in string.gmatch(text, pattern) do \
        s = s .. describe(a, b) end return s end)) return s end ";
    let mut random = SplitMix64::new(1);
    let mut below = |bound: usize| random.below(bound as u64) as usize;
    for _ in 0..3_000 {
        let n_parts = 1 + below(5);
        let pattern: String = (0..n_parts).map(|_| PARTS[below(PARTS.len())]).collect();
        let n_letters = below(8);
        let letter = |_| char::from(LETTERS[below(LETTERS.len())]);
        let text: String = (0..n_letters).map(letter).collect();
        let call = format!("{function} return all('{text}', '{pattern}')");
        let expected: String = lua.load(&call).eval().expect("a result");
        let actual = super::run_in(&mut scripts, &call);
        // Errors are not compared, because their messages include different positions.
        let is_error = expected.contains("malformed")
            || expected.contains("capture")
            || expected.contains("pattern");
        assert!(is_error || actual == expected, "{pattern} in {text}: {actual}, {expected}");
    }
}

#[test]
fn gsub_takes_functions_and_tables() {
    check(&[
        ("return {string.gsub('hello world', 'o', {o = '0'})}", "[hell0 w0rld :2]"),
        ("return (string.gsub('abc', '%w', function(x) return x .. x end, 2))", "aabbc"),
        ("return (string.gsub('abc', '(a)(b)', '%2%1%%'))", "ba%c"),
        (
            "return (string.gsub('abc', 'b', false))",
            "-ERR user_script:1: bad argument #3 to 'gsub'...",
        ),
        (
            "return (string.gsub('abc', 'b', function() return {} end))",
            "-ERR user_script:1: invalid replacement value (a table)...",
        ),
        ("return ('a.b'):find('.', 1, true)", ":2"),
        ("return ('ab'):rep(3):upper()", "ABABAB"),
    ]);
}
