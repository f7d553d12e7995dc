//! Pure. Splits an inline command into arguments, following Redis' quoting rules.

use crate::error::ProtocolError;

/// Splits `line`, which must not include its terminator, into arguments.
pub(crate) fn split(line: &[u8]) -> Result<Vec<Vec<u8>>, ProtocolError> {
    let mut args = Vec::new();
    let mut rest = skip_spaces(line);
    while !rest.is_empty() {
        let mut arg = Vec::new();
        rest = skip_spaces(take_arg(rest, &mut arg)?);
        args.push(arg);
    }
    Ok(args)
}

fn skip_spaces(line: &[u8]) -> &[u8] {
    let spaces = line.iter().take_while(|byte| is_space(**byte)).count();
    line.get(spaces..).unwrap_or_default()
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | 0x0b | 0x0c | b'\r')
}

/// Appends one argument to `arg` and returns the remaining input. A quote may open in the middle of
/// an argument, but the closing quote ends the argument.
fn take_arg<'a>(mut rest: &'a [u8], arg: &mut Vec<u8>) -> Result<&'a [u8], ProtocolError> {
    loop {
        rest = match rest {
            [] | [b' ' | b'\t' | b'\n' | b'\r', ..] => return Ok(rest),
            [quote @ (b'"' | b'\''), quoted @ ..] => return take_quoted(*quote, quoted, arg),
            [byte, after @ ..] => {
                arg.push(*byte);
                after
            }
        }
    }
}

/// Appends everything up to the closing quote. Within double quotes, `\` starts an escape sequence.
/// Within single quotes, it only escapes a single quote.
fn take_quoted<'a>(
    quote: u8,
    mut rest: &'a [u8],
    arg: &mut Vec<u8>,
) -> Result<&'a [u8], ProtocolError> {
    let has_escapes = quote == b'"';
    loop {
        let (byte, after) = match rest {
            [] => return Err(ProtocolError::UnbalancedQuotes),
            [end, next, ..] if *end == quote && !is_space(*next) => {
                return Err(ProtocolError::UnbalancedQuotes);
            }
            [end, after @ ..] if *end == quote => return Ok(after),
            [b'\\', b'x', high, low, after @ ..]
                if has_escapes && high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (hex_digit(*high) << 4 | hex_digit(*low), after)
            }
            [b'\\', escaped, after @ ..] if has_escapes => (unescape(*escaped), after),
            [b'\\', b'\'', after @ ..] => (b'\'', after),
            [byte, after @ ..] => (*byte, after),
        };
        arg.push(byte);
        rest = after;
    }
}

fn unescape(byte: u8) -> u8 {
    match byte {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

fn hex_digit(byte: u8) -> u8 {
    char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok()).unwrap_or_default()
}
