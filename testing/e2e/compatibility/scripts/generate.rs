//! Pure. Generates random Lua scripts from `grammar.txt`.

use std::collections::HashMap;
use std::sync::LazyLock;

use e2e::random::Random;

/// From this depth on, every rule expands to its first alternative.
const MAX_DEPTH: u32 = 7;

/// A Lua function that prints values exactly, including the order of table keys.
const SHOW: &str = "local function show(...) local text = '' for n = 1, select('#', ...) do \
    local v = select(n, ...) \
    if type(v) == 'table' then text = text .. '{#' .. #v \
    for k, x in pairs(v) do text = text .. ' ' .. show(k, x) end text = text .. '}' \
    elseif type(v) == 'number' then text = text .. string.format('%.17g', v) \
    elseif type(v) == 'string' then text = text .. '\"' .. v .. '\"' \
    elseif type(v) == 'boolean' then text = text .. tostring(v) \
    else text = text .. type(v) end text = text .. ',' end return text end\n";

/// The alternatives of each rule, by its letter.
static RULES: LazyLock<HashMap<char, Vec<&str>>> = LazyLock::new(|| {
    let rules = include_str!("grammar.txt").split("\n\n").skip(1);
    let rule = |paragraph: &'static str| {
        let (_comment, rule) = paragraph.split_once('\n')?;
        let (name, alternatives) = rule.split_once(':')?;
        Some((name.parse().ok()?, alternatives.split('|').map(str::trim).collect()))
    };
    rules.map(|paragraph| rule(paragraph).expect("a comment and a rule")).collect()
});

/// Generates a script. Some write first, to show which writes survive a later error.
pub(super) fn script(random: &mut Random) -> String {
    let start = random.one_of(&["", "", "redis.setresp(3)\n", "$d\n", "redis.setresp(3) $d\n"]);
    expand(random, &format!("math.randomseed($z)\n{start}$e"), 0)
}

fn expand(random: &mut Random, template: &str, depth: u32) -> String {
    let (mut text, mut characters) = (String::new(), template.chars().peekable());
    while let Some(character) = characters.next() {
        let Some(name) = characters.next_if(|name| character == '$' && name.is_alphabetic()) else {
            text.push(character);
            continue;
        };
        let is_wrong = name.is_uppercase() && random.once_in(10);
        text += &choose(random, if is_wrong { 'x' } else { name.to_ascii_lowercase() }, depth);
    }
    text
}

fn choose(random: &mut Random, name: char, depth: u32) -> String {
    match name {
        'w' => SHOW.to_owned(),
        'z' => number(random),
        'b' => {
            let length = 1 + random.below(6) as usize;
            let escapes: String = random.bytes(length).iter().map(|it| format!("\\{it}")).collect();
            format!("'{escapes}'")
        }
        _ => {
            let alternatives = if depth < MAX_DEPTH { &RULES[&name] } else { &RULES[&name][..1] };
            let alternative = *random.one_of(alternatives);
            expand(random, alternative, depth + 1)
        }
    }
}

/// Generates a number with up to 19 digits, of any magnitude.
fn number(random: &mut Random) -> String {
    let digits = random.next().cast_signed() >> random.below(64);
    match random.below(4) {
        0 => digits.to_string(),
        1 => format!("{digits}e{}", i64::from(random.below(600)) - 320),
        _ => format!("{digits}e-{}", random.below(20)),
    }
}
