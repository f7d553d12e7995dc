//! Shell. Reads RESP2 from a source in bounded memory.
//!
//! The decoders of [`resp`] give up on a frame that is too large. A source may hold values of any
//! size, so this reader discards such a value as it arrives, and keeps the rest of the frame.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use resp::redis::ErrorKind;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::timeout;

/// The memory that one reply may take, in addition to the longest string that its caller accepts.
const MAX_REPLY_BYTES: usize = 16 << 20;
const MAX_LINE_BYTES: usize = 64 << 10;
const MAX_DEPTH: usize = 32;
/// The default `repl-timeout` of Redis. An idle replication stream has a PING every 10 s.
const MAX_SILENCE: Duration = Duration::from_secs(60);
const READ_BYTES: usize = 64 << 10;

/// A reply, or a command of the replication stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// A simple or bulk string.
    Text(Bytes),
    Error(String),
    Integer(i64),
    Null,
    Array(Vec<Reply>),
    /// A string or a whole reply that was discarded because of its size.
    Oversized,
}

impl Reply {
    pub(crate) const fn text(&self) -> Option<&Bytes> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    pub(crate) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    pub(crate) fn is_error(&self, kind: ErrorKind) -> bool {
        matches!(self, Self::Error(message) if ErrorKind::of(message) == kind)
    }
}

/// The receiving half of a connection. After an error, it must not be used again.
pub(crate) struct Reader<R> {
    input: R,
    buffer: BytesMut,
    received: u64,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { input, buffer: BytesMut::new(), received: 0 }
    }

    /// The number of bytes consumed so far.
    pub(crate) fn position(&self) -> u64 {
        self.received - self.buffer.len() as u64
    }

    /// Reads one reply, and discards its strings that are longer than `max_string_bytes`.
    pub(crate) async fn reply(&mut self, max_string_bytes: usize) -> io::Result<Reply> {
        // The enclosing arrays, each with the number of elements that it still expects.
        let mut open: Vec<(usize, Vec<Reply>)> = Vec::new();
        let mut room = max_string_bytes.saturating_add(MAX_REPLY_BYTES);
        loop {
            room = room.saturating_sub(size_of::<Reply>());
            let line = self.line().await?;
            let mut value = match &line[..] {
                [b'+', text @ ..] => Reply::Text(Bytes::copy_from_slice(text)),
                [b'-', text @ ..] => Reply::Error(String::from_utf8_lossy(text).into_owned()),
                [b':', digits @ ..] => Reply::Integer(number(digits)?),
                b"$-1" | b"*-1" => Reply::Null,
                [b'$', digits @ ..] => {
                    self.string(number(digits)?, max_string_bytes.min(room)).await?
                }
                b"*0" => Reply::Array(Vec::new()),
                [b'*', digits @ ..] if open.len() < MAX_DEPTH => {
                    open.push((number(digits)?, Vec::new()));
                    continue;
                }
                _ => return Err(malformed()),
            };
            room = room.saturating_sub(line.len() + value.text().map_or(0, Bytes::len));
            loop {
                let Some((missing, mut items)) = open.pop() else {
                    return Ok(if room == 0 { Reply::Oversized } else { value });
                };
                if room > 0 {
                    items.push(value);
                }
                if missing > 1 {
                    open.push((missing - 1, items));
                    break;
                }
                value = Reply::Array(items);
            }
        }
    }

    /// Discards the RDB file of a full resynchronization. Its header has either its length or, if
    /// the source streams it without a file, the random mark that ends it.
    pub(crate) async fn skip_rdb(&mut self) -> io::Result<()> {
        let header = self.line().await?;
        let Some(mark) = header.strip_prefix(b"$EOF:") else {
            return self.skip(number(header.strip_prefix(b"$").ok_or_else(malformed)?)?).await;
        };
        loop {
            if let Some(start) = memchr::memmem::find(&self.buffer, mark) {
                self.buffer.advance(start + mark.len());
                return Ok(());
            }
            self.buffer.advance(self.buffer.len().saturating_sub(mark.len()));
            self.fill().await?;
        }
    }

    async fn string(&mut self, length: usize, max_bytes: usize) -> io::Result<Reply> {
        let value = if length > max_bytes {
            self.skip(length).await?;
            Reply::Oversized
        } else {
            self.require(length).await?;
            // A slice would keep the whole read buffer alive for as long as a key is queued.
            Reply::Text(Bytes::copy_from_slice(&self.buffer.split_to(length)))
        };
        self.require(2).await?;
        if self.buffer.split_to(2) == b"\r\n"[..] { Ok(value) } else { Err(malformed()) }
    }

    /// Reads the next line that is not empty. A source sends empty lines as keep-alives while it
    /// prepares a full resynchronization.
    async fn line(&mut self) -> io::Result<BytesMut> {
        loop {
            match memchr::memchr(b'\n', &self.buffer) {
                Some(end) => {
                    let mut line = self.buffer.split_to(end + 1);
                    line.truncate(line.trim_ascii_end().len());
                    if !line.is_empty() {
                        return Ok(line);
                    }
                }
                None if self.buffer.len() > MAX_LINE_BYTES => return Err(malformed()),
                None => self.fill().await?,
            }
        }
    }

    async fn skip(&mut self, mut length: usize) -> io::Result<()> {
        while length > self.buffer.len() {
            length -= self.buffer.len();
            self.buffer.clear();
            self.fill().await?;
        }
        self.buffer.advance(length);
        Ok(())
    }

    async fn require(&mut self, length: usize) -> io::Result<()> {
        while self.buffer.len() < length {
            self.fill().await?;
        }
        Ok(())
    }

    async fn fill(&mut self) -> io::Result<()> {
        self.buffer.reserve(READ_BYTES);
        match timeout(MAX_SILENCE, self.input.read_buf(&mut self.buffer)).await?? {
            0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed")),
            count => {
                self.received += count as u64;
                Ok(())
            }
        }
    }
}

fn number<T: TryFrom<i64>>(digits: &[u8]) -> io::Result<T> {
    let number = std::str::from_utf8(digits).ok().and_then(|text| text.parse::<i64>().ok());
    number.and_then(|number| T::try_from(number).ok()).ok_or_else(malformed)
}

#[derive(Debug, thiserror::Error)]
#[error("it sent something other than RESP")]
struct Malformed;

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, Malformed)
}

/// Whether the error is about the RESP syntax. TLS errors have the same kind.
pub(crate) fn is_malformed(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<Malformed>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &'static str) -> Reply {
        Reply::Text(text.into())
    }

    #[tokio::test]
    async fn a_long_string_is_discarded_and_the_rest_of_its_command_kept() {
        let input = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\nlong\r\n*2\r\n*0\r\n:-2\r\n";
        for cut in 0..input.len() {
            let mut reader = Reader::new(AsyncReadExt::chain(&input[..cut], &input[cut..]));
            let command = Reply::Array(vec![text("SET"), text("k"), Reply::Oversized]);
            assert_eq!((reader.reply(3).await.unwrap(), reader.position()), (command, 30));
            let nested = Reply::Array(vec![Reply::Array(Vec::new()), Reply::Integer(-2)]);
            assert_eq!(reader.reply(3).await.unwrap(), nested);
        }
    }

    #[tokio::test]
    async fn a_reply_above_the_limit_is_discarded() {
        let line = format!("+{}\r\n", "x".repeat(MAX_LINE_BYTES / 2));
        let count = MAX_REPLY_BYTES / (MAX_LINE_BYTES / 2) + 1;
        let input = format!("*{count}\r\n{}+OK\r\n", line.repeat(count));
        let (mut sender, receiver) = tokio::io::duplex(READ_BYTES);
        let send = tokio::io::AsyncWriteExt::write_all(&mut sender, input.as_bytes());
        let mut reader = Reader::new(receiver);
        let receive = async { Ok((reader.reply(0).await?, reader.reply(0).await?)) };
        assert_eq!(tokio::try_join!(send, receive).unwrap().1, (Reply::Oversized, text("OK")));
    }

    #[tokio::test]
    async fn both_kinds_of_rdb_transfer_are_skipped_after_keep_alives() {
        for input in [&b"\n\n$5\r\nRE\nIS+OK\r\n"[..], b"\n$EOF:0123\r\nREDIS0120123+OK\r\n"] {
            for cut in 0..input.len() {
                let mut reader = Reader::new(AsyncReadExt::chain(&input[..cut], &input[cut..]));
                reader.skip_rdb().await.unwrap();
                assert_eq!(reader.reply(0).await.unwrap(), text("OK"));
            }
        }
    }

    #[tokio::test]
    async fn malformed_input_is_an_error() {
        let (deep, long) = ("*1\r\n".repeat(MAX_DEPTH + 1), "+".repeat(MAX_LINE_BYTES + 1));
        for input in ["HTTP/1.1 400\r\n", "$-2\r\n", "*x\r\n", "$1\r\nabc\r\n", &deep, &long] {
            let error = Reader::new(input.as_bytes()).reply(10).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{input:.20}");
        }
        let huge = b"*9223372036854775807\r\n$9223372036854775807\r\nabc";
        let error = Reader::new(&huge[..]).reply(10).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
