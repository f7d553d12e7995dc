//! Shell. Sends the requests of a case to one server.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::ops::Range;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};

use super::table::{Case, Work};
use super::template::Words;
use crate::redis_client::Connection;
use crate::redis_client::protocol::command;

/// Echoed after the commands, so that their replies need not be counted.
const DONE: &[u8] = b"<done>";
/// No reply tells a client that its command is waiting.
const TIME_TO_BLOCK: Duration = Duration::from_millis(2);
const INSTEAD_DEPTH: u64 = 16;
const LOAD_DEPTH: u64 = 20;

/// A connection on which templates are run.
pub(super) struct Client<'a> {
    port: u16,
    connection: Connection,
    words: &'a mut Words,
}

impl<'a> Client<'a> {
    pub(super) fn connect(port: u16, words: &'a mut Words) -> anyhow::Result<Self> {
        Ok(Self { port, connection: Connection::open(port)?, words })
    }

    /// Sends the repetitions as one pipeline. Returns the first two elements of the replies, where
    /// the length of an array counts as one. Any error reply is an error.
    pub(super) fn run(
        &mut self,
        template: &str,
        range: Range<u64>,
    ) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut bytes = Vec::new();
        for repetition in range {
            bytes.extend(self.words.encode(template, repetition)?);
        }
        bytes.extend(command(&[b"ECHO", DONE]));
        self.connection.send(&bytes)?;
        read_until(&mut self.connection, |element| element == DONE)
    }

    pub(super) fn load(&mut self, template: &str, n_repetitions: u64) -> anyhow::Result<()> {
        (0..n_repetitions).step_by(LOAD_DEPTH as usize).try_for_each(|first| {
            self.run(template, first..n_repetitions.min(first + LOAD_DEPTH)).map(drop)
        })
    }
}

fn read_until(
    connection: &mut Connection,
    is_last: impl Fn(&[u8]) -> bool,
) -> anyhow::Result<Vec<Vec<u8>>> {
    let mut first = Vec::new();
    loop {
        let element = connection.reply()?.map_err(|error| anyhow!(error))?.unwrap_or_default();
        if is_last(&element) {
            return Ok(first);
        }
        if first.len() < 2 {
            first.push(element);
        }
    }
}

/// The clients of a case that is being repeated.
pub(super) struct Clients<'a> {
    case: &'a Case<'a>,
    main: Client<'a>,
    listeners: Vec<Connection>,
    /// Only ringkv has one.
    http: Option<BufReader<TcpStream>>,
    n_repeated: u64,
}

impl<'a> Clients<'a> {
    pub(super) fn new(
        case: &'a Case<'a>,
        main: Client<'a>,
        http_port: Option<u16>,
    ) -> anyhow::Result<Self> {
        let mut listeners = Vec::new();
        if let Work::Listening(count, _) | Work::Blocked(count, _) = case.work {
            for _ in 0..count {
                listeners.push(Connection::open(main.port)?);
            }
        }
        if let Work::Listening(_, listen) = case.work {
            for listener in &mut listeners {
                listener.send(&main.words.encode(&format!("{listen}; PING"), 0)?)?;
                read_until(listener, |element| element.eq_ignore_ascii_case(b"pong"))?;
            }
        }
        let http = http_port.map(testkit::connect).transpose()?.map(BufReader::new);
        Ok(Self { case, main, listeners, http, n_repeated: 0 })
    }

    /// Sends the commands that precede a step without being timed. Returns whether there are any.
    pub(super) fn prepare(&mut self) -> anyhow::Result<bool> {
        let Work::After(commands) = self.case.work else { return Ok(false) };
        self.main.run(commands, self.n_repeated..self.n_repeated + 1).map(|_| true)
    }

    /// Does the next piece of work, and returns the number of its operations.
    pub(super) fn step(&mut self) -> anyhow::Result<u64> {
        let (commands, depth) = match self.case.work {
            Work::Pipeline(depth) => (self.case.commands, depth),
            Work::Instead(ours) if self.http.is_some() => (ours, INSTEAD_DEPTH),
            Work::Instead(_) => (self.case.commands, INSTEAD_DEPTH),
            _ => (self.case.commands, 1),
        };
        let range = self.n_repeated..self.n_repeated + depth;
        self.n_repeated = range.end;
        let main = &mut self.main;
        match (self.case.work, &mut self.http) {
            (Work::Scan(n_items), _) => loop {
                let cursor = main.run(commands, range.clone())?.pop().context("no cursor")?;
                let is_complete = cursor == b"0";
                main.words.set("=cursor", cursor);
                if is_complete {
                    return Ok(n_items);
                }
            },
            (Work::Http { method, path, body }, Some(http)) => {
                let body = match body.starts_with('=') {
                    true => main.words.resolve(body)?.to_vec(),
                    false => main.words.encode(body, range.start)?,
                };
                return request(http, method, path, &body).map(|()| 1);
            }
            (Work::Connect, _) => main.connection = Connection::open(main.port)?,
            (Work::Blocked(_, block), _) => {
                let bytes = main.words.encode(block, range.start)?;
                self.listeners.iter_mut().try_for_each(|listener| listener.send(&bytes))?;
                sleep(TIME_TO_BLOCK);
            }
            _ => {}
        }
        main.run(commands, range)?;
        for listener in &mut self.listeners {
            // MONITOR quotes the word.
            read_until(listener, |element| element == b"last" || element.ends_with(b"\"last\""))?;
        }
        Ok(depth)
    }
}

/// Sends an HTTP request, and discards the body of the response.
fn request(
    stream: &mut BufReader<TcpStream>,
    method: &str,
    path: &str,
    body: &[u8],
) -> anyhow::Result<()> {
    let length = body.len();
    let head =
        format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n");
    stream.get_mut().write_all(&[head.as_bytes(), body].concat())?;
    let lines = stream.lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    let head = lines.collect::<io::Result<Vec<_>>>()?;
    let status = head.first().and_then(|line| line.split(' ').nth(1)).context("no response")?;
    ensure!(status.starts_with('2') || (method, status) == ("DELETE", "404"), "status {status}");
    let skip =
        |stream: &mut BufReader<_>, n_bytes| io::copy(&mut stream.take(n_bytes), &mut io::sink());
    if let Some(length) = head.iter().find_map(|line| line.strip_prefix("content-length: ")) {
        skip(stream, length.parse()?)?;
    } else if head.iter().any(|line| line == "transfer-encoding: chunked") {
        loop {
            let line = stream.lines().next().context("the response is incomplete")??;
            let length = u64::from_str_radix(&line, 16)?;
            skip(stream, length + 2)?;
            if length == 0 {
                break;
            }
        }
    }
    Ok(())
}
