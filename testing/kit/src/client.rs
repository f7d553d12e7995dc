//! Shell. A blocking RESP client.

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};

use bytes::{Bytes, BytesMut};
use resp::{Command, Limits, ReplyDecoder, Value};

use crate::wait::TIMEOUT;

/// Connects to a port on 127.0.0.1. Reads and writes fail after [`TIMEOUT`].
///
/// # Errors
/// Fails if nothing listens there.
pub fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// A connection to ringkv or Redis. The `try_` methods return I/O and protocol errors, on which the
/// others panic. An error reply is an ordinary [`Value`].
#[derive(Debug)]
pub struct Client<S = TcpStream> {
    stream: BufReader<S>,
    decoder: ReplyDecoder,
    input: BytesMut,
}

impl Client {
    /// Connects to a port on 127.0.0.1.
    pub fn try_connect(port: u16) -> io::Result<Self> {
        connect(port).map(Self::new)
    }

    /// Connects to a port on 127.0.0.1.
    #[track_caller]
    pub fn connect(port: u16) -> Self {
        Self::try_connect(port).expect("the server accepts connections")
    }

    /// Shuts down the write half. Replies can still arrive.
    #[track_caller]
    pub fn end(&mut self) {
        self.stream().shutdown(Shutdown::Write).expect("the connection is open");
    }
}

impl<S: Read + Write> Client<S> {
    /// Uses an open connection, such as a TLS stream.
    pub fn new(stream: S) -> Self {
        let decoder = ReplyDecoder::new(Limits::default());
        Self { stream: BufReader::new(stream), decoder, input: BytesMut::new() }
    }

    /// The underlying connection.
    pub fn stream(&self) -> &S {
        self.stream.get_ref()
    }

    /// Sends bytes as they are.
    pub fn try_send_raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)?;
        self.stream.get_mut().flush()
    }

    /// Reads the next reply without parsing it. Returns `None` at the end of the stream.
    pub fn try_frame(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            if let Some(frame) = self.decoder.decode(&mut self.input).map_err(io::Error::other)? {
                return Ok(Some(frame));
            }
            let chunk = match self.stream.fill_buf() {
                Ok([]) => return Ok(None),
                Ok(chunk) => chunk,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            let length = chunk.len();
            self.input.extend_from_slice(chunk);
            self.stream.consume(length);
        }
    }

    /// Reads the next reply. The end of the stream is an error.
    pub fn try_value(&mut self) -> io::Result<Value> {
        let frame = self.try_frame()?.ok_or(io::ErrorKind::UnexpectedEof)?;
        Value::parse(&frame).map_err(io::Error::other)
    }

    /// Sends one command, and reads its reply.
    pub fn try_request(&mut self, arguments: &[impl AsRef<[u8]>]) -> io::Result<Value> {
        self.try_send_raw(Command::new(arguments).raw())?;
        self.try_value()
    }

    /// Sends bytes as they are.
    #[track_caller]
    pub fn send_raw(&mut self, bytes: &[u8]) {
        self.try_send_raw(bytes).expect("the connection is open");
    }

    /// Sends all commands in one write. Arguments are separated by single spaces.
    #[track_caller]
    pub fn send_all(&mut self, commands: impl IntoIterator<Item = impl AsRef<str>>) {
        let mut bytes = Vec::new();
        for command in commands {
            let arguments: Vec<&str> = command.as_ref().split(' ').collect();
            bytes.extend_from_slice(Command::new(&arguments).raw());
        }
        self.send_raw(&bytes);
    }

    /// Reads the next reply.
    #[track_caller]
    pub fn value(&mut self) -> Value {
        self.try_value().expect("a reply")
    }

    /// Reads the next reply, and formats it with [`show`].
    #[track_caller]
    pub fn reply(&mut self) -> String {
        show(&self.value())
    }

    /// Sends a command whose arguments are separated by single spaces, and returns its formatted
    /// reply.
    #[track_caller]
    pub fn call(&mut self, command: &str) -> String {
        self.send_all([command]);
        self.reply()
    }

    /// Like [`Self::call`], for arguments that are binary or contain spaces.
    #[track_caller]
    pub fn call_with(&mut self, arguments: &[impl AsRef<[u8]>]) -> String {
        show(&self.try_request(arguments).expect("a reply"))
    }

    /// Asserts the next formatted replies.
    #[track_caller]
    pub fn expect(&mut self, replies: impl IntoIterator<Item = impl AsRef<str>>) {
        for expected in replies {
            assert_eq!(self.reply(), expected.as_ref());
        }
    }

    /// Asserts that the server closes the connection without another reply.
    #[track_caller]
    pub fn expect_closed(&mut self) {
        assert_eq!(self.try_frame().expect("an orderly close"), None);
    }
}

/// Formats a reply compactly: strings and numbers verbatim, errors after a `-`, arrays in brackets,
/// and null as `nil` in RESP2 and `null` in RESP3.
pub fn show(value: &Value) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match value {
        Value::Simple(line) => text(line),
        Value::Error(line) => format!("-{}", text(line)),
        Value::Integer(n) => n.to_string(),
        Value::Bulk(Some(bytes)) => text(bytes),
        Value::Bulk(None) | Value::Array(None) => "nil".to_owned(),
        Value::Null => "null".to_owned(),
        Value::Array(Some(values)) => {
            format!("[{}]", values.iter().map(show).collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}
