//! Shell. The RESP client of the load generators, which must be faster than the servers they
//! measure. [`testkit::Client`] is not used, because its decoder is built without optimization.

pub(crate) mod protocol;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread;

use anyhow::{Context, anyhow, bail, ensure};

use protocol::{Owners, command, key, value};

/// Connections per server, and their pipeline depth, for bulk reads and writes.
const CONNECTIONS: usize = 4;
const PIPELINE_DEPTH: usize = 200;

/// A RESP reply. `Some` holds a status, an integer, a bulk string, or the length of an array whose
/// elements follow. `None` is a null reply, and `Err` an error reply.
pub(crate) type Reply = Result<Option<Vec<u8>>, String>;

/// A connection to Redis or ringkv.
pub(crate) struct Connection {
    port: u16,
    stream: BufReader<TcpStream>,
}

impl Connection {
    /// Connects to a loopback port.
    pub(crate) fn open(port: u16) -> anyhow::Result<Self> {
        let stream = testkit::connect(port);
        let stream = stream.with_context(|| format!("cannot connect to port {port}"))?;
        Ok(Self::new(port, stream))
    }

    /// Uses an open connection to `port`.
    pub(crate) fn new(port: u16, stream: TcpStream) -> Self {
        Self { port, stream: BufReader::new(stream) }
    }

    /// Sends commands encoded by [`command`]. Call [`Self::reply`] once for each.
    pub(crate) fn send(&mut self, commands: &[u8]) -> anyhow::Result<()> {
        let sent = self.stream.get_mut().write_all(commands);
        sent.with_context(|| format!("cannot write to port {}", self.port))
    }

    /// Reads the next reply.
    pub(crate) fn reply(&mut self) -> anyhow::Result<Reply> {
        let mut line = String::new();
        let read = self.stream.read_line(&mut line);
        read.with_context(|| format!("no reply from port {}", self.port))?;
        let line = line.trim_end();
        Ok(match line.split_at_checked(1) {
            Some(("+" | ":" | "*", text)) => Ok(Some(text.into())),
            Some(("-", error)) => Err(error.to_owned()),
            Some(("$", "-1")) => Ok(None),
            Some(("$", length)) => {
                let length: usize = length.parse()?;
                let mut value = Vec::new();
                (&mut self.stream).take(length as u64 + 2).read_to_end(&mut value)?;
                value.truncate(length);
                Ok(Some(value))
            }
            _ => bail!("invalid reply from port {}: {line:?}", self.port),
        })
    }

    /// Runs a space-separated command and returns its reply as text.
    pub(crate) fn run(&mut self, args: &str) -> anyhow::Result<String> {
        self.send(&command(&args.split(' ').map(str::as_bytes).collect::<Vec<_>>()))?;
        match self.reply()? {
            Ok(Some(text)) => Ok(String::from_utf8_lossy(&text).into_owned()),
            other => bail!("unexpected reply to {args}: {other:?}"),
        }
    }
}

/// Whether the server on `port` replies to PING.
pub(crate) fn is_responding(port: u16) -> bool {
    Connection::open(port).and_then(|mut connection| connection.run("PING")).is_ok()
}

/// Sets every key to a value derived from its number.
pub(crate) fn write_all(owners: &Owners, keys: u64, value_bytes: u32) -> anyhow::Result<()> {
    let set = |number| {
        let value = value(number, value_bytes);
        (command(&[b"SET", key(number).as_bytes(), &value]), Ok(Some(b"OK".to_vec())))
    };
    each(owners, &(0..keys), &set).context("cannot write the keys")
}

/// Reads keys and verifies that they hold the values from [`write_all`].
pub(crate) fn read(
    owners: &Owners,
    numbers: &(impl Iterator<Item = u64> + Clone + Send),
    value_bytes: u32,
) -> anyhow::Result<()> {
    let get = |number| {
        let expected = Ok(Some(value(number, value_bytes)));
        (command(&[b"GET", key(number).as_bytes()]), expected)
    };
    each(owners, numbers, &get).context("cannot read back the written keys")
}

/// Sends one command per key to the key's owner and checks the expected reply.
fn each(
    owners: &Owners,
    numbers: &(impl Iterator<Item = u64> + Clone + Send),
    exchange: &(impl Fn(u64) -> (Vec<u8>, Reply) + Sync),
) -> anyhow::Result<()> {
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for port in owners.ports() {
            for n in 0..CONNECTIONS {
                let own = numbers.clone().skip(n).step_by(CONNECTIONS);
                let own = own.filter(move |number| owners.port(&key(*number)) == port);
                threads.push(scope.spawn(move || pipeline(port, own, exchange)));
            }
        }
        let mut ends = threads.into_iter().map(|thread| thread.join());
        ends.try_for_each(|end| end.map_err(|_| anyhow!("a thread panicked"))?)
    })
}

fn pipeline(
    port: u16,
    mut numbers: impl Iterator<Item = u64>,
    exchange: &impl Fn(u64) -> (Vec<u8>, Reply),
) -> anyhow::Result<()> {
    let mut connection = Connection::open(port)?;
    loop {
        let batch: Vec<u64> = numbers.by_ref().take(PIPELINE_DEPTH).collect();
        if batch.is_empty() {
            return Ok(());
        }
        let (commands, expected): (Vec<_>, Vec<_>) = batch.iter().map(|n| exchange(*n)).unzip();
        connection.send(&commands.concat())?;
        for (number, expected) in batch.iter().zip(expected) {
            let reply = connection.reply()?;
            ensure!(reply == expected, "unexpected reply for {}: {reply:?}", key(*number));
        }
    }
}
