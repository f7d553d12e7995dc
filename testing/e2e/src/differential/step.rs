//! Pure. The steps of a differential test, and the shrinking of a failing sequence of steps.

use std::fmt;
use std::fmt::Write as _;
use std::time::Duration;

use crate::resp::frame;

/// Arguments are truncated to this length when printed.
const WORD_BYTES_SHOWN: usize = 120;
/// Reads keys that never exist, and enough of them to reach every shard.
const READ_ALL_SHARDS: &str = "EXISTS no:1 no:2 no:3 no:4 no:5 no:6 no:7 no:8";

/// A command's name followed by its arguments.
pub(super) type Args = Vec<Vec<u8>>;

/// One command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) args: Args,
    pub(super) form: Form,
}

/// How a command is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Array,
    /// As an inline command, quoted as needed.
    Inline,
    /// In a transaction that starts with [`READ_ALL_SHARDS`], so that a router has to run it.
    Transaction,
}

/// A unit of the test, whose replies are compared before the next step is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Pipelined commands.
    Pipeline(Vec<Request>),
    /// Commands that set short TTLs, followed by commands sent after those have expired.
    Expiring { before: Vec<Request>, wait: Duration, after: Vec<Request> },
    /// A full `SCAN` iteration with these arguments after the cursor.
    Scan(Args),
    /// Raw bytes sent on a dedicated connection, which is then closed.
    Raw(Vec<u8>),
}

/// Shrinks a failing stream: splits its pipelines and removes steps as long as `replay` still
/// reports a failure. Returns the remaining steps and their failure.
pub(super) async fn shrink<T>(
    mut steps: Vec<Step>,
    mut found: T,
    max_tries: usize,
    replay: impl AsyncFn(&[Step]) -> Option<T>,
) -> (Vec<Step>, T) {
    let split: Vec<Step> = steps.iter().flat_map(Step::split).collect();
    if let Some(same) = replay(&split).await {
        (steps, found) = (split, same);
    }
    let (mut length, mut start) = (steps.len().div_ceil(2), 0);
    for _ in 0..max_tries {
        if start >= steps.len() {
            if length <= 1 {
                break;
            }
            (length, start) = (length.div_ceil(2), 0);
        }
        let end = (start + length).min(steps.len());
        let fewer = [&steps[..start], &steps[end..]].concat();
        match replay(&fewer).await {
            Some(same) => (steps, found) = (fewer, same),
            None => start = end,
        }
    }
    (steps, found)
}

impl Step {
    /// Splits a pipeline into one step per command.
    fn split(&self) -> Vec<Self> {
        match self {
            Self::Pipeline(requests) => {
                requests.iter().map(|request| Self::Pipeline(vec![request.clone()])).collect()
            }
            other => vec![other.clone()],
        }
    }
}

impl Request {
    /// Creates a request in array form.
    pub(super) fn new(args: Args) -> Self {
        Self { args, form: Form::Array }
    }

    /// Encodes the command for the wire.
    pub(super) fn encode(&self) -> Vec<u8> {
        if self.form == Form::Inline {
            let args: Vec<String> = self.args.iter().map(|word| quoted(word)).collect();
            return format!("{} \r\n", args.join(" ")).into_bytes();
        }
        let args: Vec<&[u8]> = self.args.iter().map(Vec::as_slice).collect();
        frame(&args)
    }

    /// Encodes the command, with its transaction if it has one.
    pub(super) fn frames(&self) -> Vec<Vec<u8>> {
        if self.form != Form::Transaction {
            return vec![self.encode()];
        }
        let inline = |line: &str| format!("{line}\r\n").into_bytes();
        vec![inline("MULTI"), inline(READ_ALL_SHARDS), self.encode(), inline("EXEC")]
    }

    /// Consumes the replies to [`Self::frames`], and returns that of the command itself.
    pub(super) fn take_reply(
        &self,
        replies: &mut impl Iterator<Item = Vec<u8>>,
    ) -> Option<Vec<u8>> {
        if self.form != Form::Transaction {
            return replies.next();
        }
        let exec = replies.nth(3)?;
        Some(exec.strip_prefix(b"*2\r\n:0\r\n").unwrap_or(&exec).to_vec())
    }

    /// Returns the command name in upper case.
    pub(super) fn name(&self) -> Vec<u8> {
        self.args.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default()
    }
}

/// Quotes an argument for redis-cli or an inline command.
fn quoted(word: &[u8]) -> String {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.:*+{}[]^?".contains(byte);
    if !word.is_empty() && word.iter().all(plain) {
        return String::from_utf8_lossy(word).into_owned();
    }
    let mut text = String::from("\"");
    for byte in word {
        match byte {
            b'"' | b'\\' => text.extend(['\\', char::from(*byte)]),
            b' '..=b'~' => text.push(char::from(*byte)),
            _ => {
                let _ = write!(text, "\\x{byte:02x}");
            }
        }
    }
    text.push('"');
    text
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, word) in self.args.iter().enumerate() {
            let gap = if index == 0 { "" } else { " " };
            match word.get(..WORD_BYTES_SHOWN) {
                Some(shown) => write!(f, "{gap}{}...({} bytes)", quoted(shown), word.len())?,
                None => write!(f, "{gap}{}", quoted(word))?,
            }
        }
        match self.form {
            Form::Array => Ok(()),
            Form::Inline => write!(f, "   (inline)"),
            Form::Transaction => write!(f, "   (in a transaction across shards)"),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, when: &str, requests: &[Request]| {
            writeln!(f, "  {when}:")?;
            requests.iter().try_for_each(|request| writeln!(f, "    {request}"))
        };
        match self {
            Self::Pipeline(requests) => list(f, "pipeline", requests),
            Self::Expiring { before, wait, after } => {
                list(f, "pipeline", before)?;
                list(f, &format!("pipeline after {wait:?}"), after)
            }
            Self::Scan(args) => {
                let args = [vec![b"SCAN".to_vec(), b"0".to_vec()], args.clone()].concat();
                writeln!(f, "  full scan: {}", Request::new(args))
            }
            Self::Raw(bytes) => writeln!(f, "  bytes: {}", bytes.escape_ascii()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pipeline(names: &[&str]) -> Step {
        let request = |name: &&str| Request::new(vec![name.as_bytes().to_vec()]);
        Step::Pipeline(names.iter().map(request).collect())
    }

    #[test]
    fn shrinking_keeps_only_the_steps_that_cause_the_failure() -> anyhow::Result<()> {
        let mut steps: Vec<Step> = (0..50).map(|_| pipeline(&["PING", "ECHO"])).collect();
        steps[7] = pipeline(&["A", "SET", "B"]);
        steps[31] = pipeline(&["C", "D", "GET", "E"]);
        let replay = async |steps: &[Step]| {
            let text: String = steps.iter().map(ToString::to_string).collect();
            (text.contains("SET") && text.contains("GET")).then_some(())
        };
        crate::scenario(async {
            let (left, ()) = shrink(steps, (), 500, replay).await;
            assert_eq!(left, [pipeline(&["SET"]), pipeline(&["GET"])]);
            Ok(())
        })
    }
}
