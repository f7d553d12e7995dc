//! Shell. A RESP client that shares no code with the product. Every operation has a timeout.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::transport::{self, Stream, Tls};

/// Timeout for a reply. It exceeds every timeout in routers and shards.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum nesting depth of a reply.
const MAX_DEPTH: u32 = 16;
/// The maximum number of pages in one scan.
const MAX_SCAN_PAGES: usize = 10_000;

/// A RESP reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// `+OK`, or the raw line of a RESP3 scalar such as `#t`.
    Simple(String),
    /// `-ERR …`
    Error(String),
    /// `:1`
    Integer(i64),
    /// `$…`, or nil.
    Bulk(Option<Vec<u8>>),
    /// `*…`
    Array(Vec<Reply>),
    /// A RESP3 map, set or push: its type marker and its flattened elements.
    Other(char, Vec<Reply>),
}

impl Reply {
    /// Parses `bytes` as exactly one reply.
    ///
    /// # Errors
    /// Fails if the reply is malformed, incomplete or followed by more bytes.
    pub fn parse(bytes: &[u8]) -> anyhow::Result<Self> {
        match read(bytes, 0)? {
            Some((reply, end)) if end == bytes.len() => Ok(reply),
            _ => bail!("not exactly one reply: {}", bytes.escape_ascii()),
        }
    }

    /// Formats the reply for messages and comparisons.
    #[must_use]
    pub fn text(&self) -> String {
        match self {
            Self::Simple(text) => text.clone(),
            Self::Error(text) => format!("-{text}"),
            Self::Integer(number) => number.to_string(),
            Self::Bulk(None) => "(nil)".to_owned(),
            Self::Bulk(Some(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
            Self::Array(items) | Self::Other(_, items) => {
                format!("[{}]", items.iter().map(Self::text).collect::<Vec<_>>().join(" "))
            }
        }
    }

    /// Rewrites every number that may have been rounded or has an exponent in one notation. Redis
    /// 7.0 and ringkv 0.3.0 print scores with 17 digits, and later versions with as few as needed.
    #[must_use]
    pub fn with_canonical_scores(&self) -> Self {
        let canonical = |text: &str| {
            let number = text.parse::<f64>().ok()?;
            (text.contains(['.', 'e']) || number.abs() >= 1e17).then(|| format!("{number:?}"))
        };
        let items = || self.items().iter().map(Self::with_canonical_scores).collect();
        let rewritten = match self {
            Self::Array(_) => Some(Self::Array(items())),
            Self::Other(kind, _) => Some(Self::Other(*kind, items())),
            Self::Bulk(Some(_)) => canonical(&self.text()).map(|it| Self::Bulk(Some(it.into()))),
            Self::Simple(line) => {
                line.strip_prefix(',').and_then(canonical).map(|it| Self::Simple(format!(",{it}")))
            }
            _ => None,
        };
        rewritten.unwrap_or_else(|| self.clone())
    }

    /// The elements of an aggregate reply. Other replies have none.
    #[must_use]
    pub fn items(&self) -> &[Self] {
        match self {
            Self::Array(items) | Self::Other(_, items) => items,
            _ => &[],
        }
    }

    /// The contents of a simple or bulk string.
    #[must_use]
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Simple(text) => Some(text.as_bytes()),
            Self::Bulk(bytes) => bytes.as_deref(),
            _ => None,
        }
    }
}

/// A connection to a RESP server.
pub struct Client {
    stream: Box<dyn Stream>,
    /// The read buffer. Unparsed bytes start at `used`.
    received: Vec<u8>,
    used: usize,
}

/// What a client needs besides an address.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The TLS settings, unless the connection is in plaintext.
    pub tls: Option<Tls>,
    /// The password of the default user, if the cluster has one.
    pub password: Option<String>,
}

impl Access {
    /// Connects to `address`, and logs in.
    ///
    /// # Errors
    /// Fails if the connection or the password is refused.
    pub async fn connect(&self, address: &str) -> anyhow::Result<Client> {
        let mut client = Client::connect_with(address, self.tls.as_ref()).await?;
        if let Some(password) = &self.password {
            client.require(&format!("AUTH {password}"), "OK").await?;
        }
        Ok(client)
    }
}

impl Client {
    /// Connects to `address`.
    ///
    /// # Errors
    /// Fails if the connection is refused or times out.
    pub async fn connect(address: &str) -> anyhow::Result<Self> {
        Self::connect_with(address, None).await
    }

    /// Connects to `address`, with TLS if there are settings for it.
    ///
    /// # Errors
    /// Fails if [`transport::connect`] fails.
    pub async fn connect_with(address: &str, tls: Option<&Tls>) -> anyhow::Result<Self> {
        let stream = transport::connect(address, tls).await?;
        Ok(Self { stream, received: Vec::with_capacity(64 * 1024), used: 0 })
    }

    /// Sends one command and reads its reply.
    ///
    /// # Errors
    /// Fails on a connection error, a timeout or a malformed reply.
    pub async fn call(&mut self, arguments: &[&[u8]]) -> anyhow::Result<Reply> {
        self.send(&frame(arguments)).await?;
        self.read_reply().await
    }

    /// Sends a space-separated command and returns its reply as text.
    ///
    /// # Errors
    /// Fails if [`Self::call`] fails.
    pub async fn words(&mut self, command: &str) -> anyhow::Result<String> {
        let arguments: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        Ok(self.call(&arguments).await?.text())
    }

    /// Sends a space-separated command and checks its reply.
    ///
    /// # Errors
    /// Fails if [`Self::call`] fails or the reply is not `expected`.
    pub async fn require(&mut self, command: &str, expected: &str) -> anyhow::Result<()> {
        let reply = self.words(command).await?;
        ensure!(reply == expected, "{command}: {reply}");
        Ok(())
    }

    /// Sends raw bytes.
    ///
    /// # Errors
    /// Fails on a connection error or a timeout.
    pub async fn send(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        timeout(REPLY_TIMEOUT, send(&mut self.stream, bytes)).await.context("timed out sending")?
    }

    /// Reads the next reply.
    ///
    /// # Errors
    /// Fails on a connection error, a timeout or a malformed reply.
    pub async fn read_reply(&mut self) -> anyhow::Result<Reply> {
        let next = next(&mut self.stream, &mut self.received, &mut self.used);
        Ok(timeout(REPLY_TIMEOUT, next).await.context("timed out reading")??.0)
    }

    /// Runs a full SCAN with the given options and returns the keys. If the server replies with an
    /// error, the set contains only that error.
    ///
    /// # Errors
    /// Fails if [`Self::call`] fails or the scan does not terminate.
    pub async fn scan(&mut self, words: &[impl AsRef<[u8]>]) -> anyhow::Result<BTreeSet<Vec<u8>>> {
        let (mut found, mut cursor) = (BTreeSet::new(), b"0".to_vec());
        for _ in 0..MAX_SCAN_PAGES {
            let start = [&b"SCAN"[..], &cursor].into_iter();
            let words: Vec<&[u8]> = start.chain(words.iter().map(AsRef::as_ref)).collect();
            let page = self.call(&words).await?;
            let [next, keys] = page.items() else {
                return Ok(BTreeSet::from([page.text().into_bytes()]));
            };
            found.extend(keys.items().iter().filter_map(Reply::bytes).map(<[u8]>::to_vec));
            cursor = next.bytes().context("the cursor is not a string")?.to_vec();
            if cursor == b"0" {
                return Ok(found);
            }
        }
        bail!("SCAN exceeded {MAX_SCAN_PAGES} pages")
    }

    /// Pipelines `commands` and returns each reply with its raw bytes. Sends and receives
    /// concurrently, so that full socket buffers cannot cause a deadlock.
    ///
    /// # Errors
    /// Fails on a connection error, a timeout or a malformed reply.
    pub async fn exchange(
        &mut self,
        commands: &[Vec<u8>],
    ) -> anyhow::Result<Vec<(Reply, Vec<u8>)>> {
        let bytes = commands.concat();
        let (mut reads, mut writes) = tokio::io::split(&mut self.stream);
        let take = async {
            let mut replies = Vec::with_capacity(commands.len());
            for _ in commands {
                replies.push(next(&mut reads, &mut self.received, &mut self.used).await?);
            }
            Ok(replies)
        };
        let both = async { tokio::try_join!(send(&mut writes, &bytes), take) };
        Ok(timeout(REPLY_TIMEOUT, both).await.context("the pipeline timed out")??.1)
    }
}

async fn send(writes: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> anyhow::Result<()> {
    writes.write_all(bytes).await.context("cannot send")?;
    writes.flush().await.context("cannot send")
}

/// Reads the next reply and returns it with its raw bytes.
async fn next(
    reads: &mut (impl AsyncRead + Unpin),
    received: &mut Vec<u8>,
    used: &mut usize,
) -> anyhow::Result<(Reply, Vec<u8>)> {
    loop {
        let unused = received.get(*used..).unwrap_or_default();
        if let Some((reply, length)) = read(unused, 0)? {
            let bytes = unused[..length].to_vec();
            *used += length;
            if *used == received.len() {
                received.clear();
                *used = 0;
            }
            return Ok((reply, bytes));
        }
        ensure!(reads.read_buf(received).await? > 0, "the server closed the connection");
    }
}

/// Encodes a command.
#[must_use]
pub fn frame(arguments: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments {
        bytes.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        bytes.extend_from_slice(argument);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// Parses the first reply and returns it with its length, or `None` if it is incomplete.
pub(crate) fn read(bytes: &[u8], depth: u32) -> anyhow::Result<Option<(Reply, usize)>> {
    ensure!(depth <= MAX_DEPTH, "nested deeper than {MAX_DEPTH}");
    let Some(length) = bytes.windows(2).position(|pair| pair == b"\r\n") else { return Ok(None) };
    let (line, mut end) = (&bytes[..length], length + 2);
    let Some((kind, rest)) = line.split_first() else { bail!("an empty line") };
    let text = || String::from_utf8_lossy(rest).into_owned();
    let number = || -> anyhow::Result<i64> {
        text().parse().with_context(|| format!("not a number: {}", line.escape_ascii()))
    };
    let reply = match kind {
        b'+' => Reply::Simple(text()),
        b'-' => Reply::Error(text()),
        b':' => Reply::Integer(number()?),
        b'_' | b',' | b'#' | b'(' => Reply::Simple(String::from_utf8_lossy(line).into_owned()),
        b'$' | b'=' | b'!' => match usize::try_from(number()?) {
            Err(_) => Reply::Bulk(None),
            Ok(length) => {
                let Some(content) = bytes.get(end..end + length + 2) else { return Ok(None) };
                let Some(content) = content.strip_suffix(b"\r\n") else { bail!("no CRLF") };
                end += length + 2;
                Reply::Bulk(Some(content.to_vec()))
            }
        },
        b'*' | b'~' | b'%' | b'>' => {
            let Ok(count) = usize::try_from(number()?) else {
                return Ok(Some((Reply::Bulk(None), end)));
            };
            let mut items = Vec::new();
            for _ in 0..if *kind == b'%' { 2 * count } else { count } {
                let Some((item, length)) = read(&bytes[end..], depth + 1)? else { return Ok(None) };
                items.push(item);
                end += length;
            }
            if *kind == b'*' { Reply::Array(items) } else { Reply::Other((*kind).into(), items) }
        }
        _ => bail!("not RESP: {}", line.escape_ascii()),
    };
    Ok(Some((reply, end)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_ends_after_its_last_element() {
        for frame in [
            &b"+OK\r\n"[..],
            b"-ERR no\r\n",
            b":-5\r\n",
            b"$-1\r\n",
            b"$4\r\na\r\nb\r\n",
            b"*2\r\n$1\r\na\r\n*1\r\n:1\r\n",
            b"%1\r\n+a\r\n_\r\n",
            b"=7\r\ntxt:abc\r\n",
            b"*-1\r\n",
        ] {
            let more = [frame, b"+OK\r\n"].concat();
            assert_eq!(read(&more, 0).expect("RESP").map(|(_, end)| end), Some(frame.len()));
            for cut in 0..frame.len() {
                assert_eq!(read(&frame[..cut], 0).expect("RESP so far"), None);
            }
            assert!(Reply::parse(frame).is_ok());
            assert!(Reply::parse(&more).is_err());
        }
        assert!(Reply::parse(b"what\r\n").is_err());
    }
}
