//! Pure. Turns a command's syntax string into the argument list of COMMAND DOCS, from which
//! redis-cli builds its hints.

use super::Reply;

/// Argument names that denote keys. [`NUMBERS`] lists those that denote integers.
const KEYS: [&str; 6] = ["key", "newkey", "source", "destination", "key1", "key2"];
const NUMBERS: [&str; 17] = [
    "count",
    "cursor",
    "database",
    "decrement",
    "end",
    "increment",
    "milliseconds",
    "minimum",
    "number-of-keys",
    "numreplicas",
    "offset",
    "protocol",
    "samples",
    "seconds",
    "start",
    "timeout",
    "ttl",
];

/// Describes the arguments in `syntax` in the format of COMMAND DOCS.
pub(super) fn arguments(syntax: &str) -> Vec<Reply> {
    split(syntax, ' ').map(argument).collect()
}

/// Splits `text` at a separator, except inside brackets and parentheses.
fn split(text: &str, between: char) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let parts = text.split(move |letter| {
        match letter {
            '[' | '(' => depth += 1,
            ']' | ')' => depth -= 1,
            _ => {}
        }
        depth == 0 && letter == between
    });
    parts.filter(|part| !part.is_empty())
}

fn argument(text: &str) -> Reply {
    let single = text.strip_suffix("...");
    let body = single.unwrap_or(text);
    let inside = |open, close| body.strip_prefix(open)?.strip_suffix(close);
    let optional = inside('[', ']');
    let flags = [("optional", optional.is_some()), ("multiple", single.is_some())];
    let flags: Vec<_> = flags.into_iter().filter(|(_, is_set)| *is_set).collect();
    let body = optional.or_else(|| inside('(', ')')).unwrap_or(body);
    let mut fields = match split(body, '|').collect::<Vec<_>>().as_slice() {
        [_] | [] => words(body),
        choices => {
            let choices = choices.iter().map(|choice| Reply::Map(words(choice))).collect();
            vec![field("name", "choice"), field("type", "oneof"), nested(choices)]
        }
    };
    if !flags.is_empty() {
        let flags = flags.into_iter().map(|(flag, _)| Reply::Simple(flag)).collect();
        fields.push((Reply::text("flags"), Reply::Array(flags)));
    }
    Reply::Map(fields)
}

type Field = (Reply, Reply);

fn field(name: &str, value: &str) -> Field {
    (Reply::text(name), Reply::text(value))
}

fn nested(arguments: Vec<Reply>) -> Field {
    (Reply::text("arguments"), Reply::Array(arguments))
}

/// Describes a sequence of words that form one argument. The first may be a literal token.
fn words(text: &str) -> Vec<Field> {
    let mut parts: Vec<&str> = split(text, ' ').collect();
    let is_token = |word: &&str| word.bytes().all(|byte| byte.is_ascii_uppercase());
    let token = parts.first().copied().filter(is_token);
    if token.is_some() {
        parts.remove(0);
    }
    let lower = token.unwrap_or_default().to_ascii_lowercase();
    let mut fields = match parts.as_slice() {
        [] => vec![field("name", &lower), field("type", "pure-token")],
        [name] if !name.contains(['[', '(']) => {
            vec![field("name", name), field("type", kind(name))]
        }
        several => {
            let name = if token.is_some() { lower.as_str() } else { "group" };
            let several = several.iter().map(|part| argument(part)).collect();
            vec![field("name", name), field("type", "block"), nested(several)]
        }
    };
    fields.extend(token.map(|token| field("token", token)));
    fields
}

fn kind(name: &str) -> &'static str {
    match name {
        "pattern" => "pattern",
        name if name.starts_with("unix-time") => "unix-time",
        name if KEYS.contains(&name) => "key",
        name if NUMBERS.contains(&name) => "integer",
        _ => "string",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::{COMMANDS, CommandSpec, Id, Kind};

    /// The minimum number of arguments that `syntax` allows.
    fn min_args(syntax: &str) -> usize {
        let parts = split(syntax, ' ').filter(|part| !part.starts_with('['));
        let words = |part: &str| {
            let group = part.trim_end_matches("...").strip_prefix('(');
            let choices = group.and_then(|group| group.strip_suffix(')'));
            choices.and_then(|choices| split(choices, '|').map(min_args).min()).unwrap_or(1)
        };
        parts.map(words).sum()
    }

    #[test]
    fn each_syntax_matches_the_arity_of_its_command() {
        // QUIT accepts any arguments.
        let public = |spec: &&CommandSpec| spec.kind != Kind::Internal && spec.id != Id::Quit;
        for spec in COMMANDS.iter().filter(public) {
            let syntax = spec.syntax;
            assert_eq!(1 + min_args(syntax), spec.arity.unsigned_abs() as usize, "{}", spec.name);
            let is_open = syntax.contains(['[']) || syntax.contains("...");
            assert_eq!(is_open, spec.arity < 0, "{}", spec.name);
        }
    }

    #[test]
    fn arguments_are_described_as_in_redis() {
        let text =
            |reply: &Reply| format!("{reply:?}").replace("Bulk(b", "(").replace(['"', ' '], "");
        let shown: Vec<String> = arguments("key [start end [BYTE|BIT]]").iter().map(text).collect();
        let key = "Map([((name),(key)),((type),(key))])";
        let range = "Map([((name),(group)),((type),(block)),((arguments),Array([\
            Map([((name),(start)),((type),(integer))]),Map([((name),(end)),((type),(integer))]),\
            Map([((name),(choice)),((type),(oneof)),((arguments),Array([\
            Map([((name),(byte)),((type),(pure-token)),((token),(BYTE))]),\
            Map([((name),(bit)),((type),(pure-token)),((token),(BIT))])])),\
            ((flags),Array([Simple(optional)]))])])),((flags),Array([Simple(optional)]))])";
        assert_eq!(shown, [key, range]);
    }
}
