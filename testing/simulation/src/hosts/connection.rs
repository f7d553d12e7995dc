//! Shell. A simulated client's connection to a router.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use net::TcpStream;
use resp::{Command, Limits, ReplyDecoder, Value};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout};

use super::{RESP_PORT, below};
use crate::collection::{Words, words};
use crate::shared::Shared;
use crate::true_replies::TrueReplies;

const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
const ABSENT_KEYS: usize = 100;

/// A RESP connection.
pub(super) struct Connection {
    stream: TcpStream,
    decoder: ReplyDecoder,
    input: BytesMut,
    true_replies: Rc<TrueReplies>,
    /// When each unanswered request was sent. A published message has `None`.
    sent_at: VecDeque<Option<Instant>>,
}

impl Connection {
    pub(super) async fn open(shared: &Shared, address: &str) -> anyhow::Result<Self> {
        let stream = timeout(REPLY_TIMEOUT, TcpStream::connect(address)).await??;
        let decoder = ReplyDecoder::new(Limits::default());
        let true_replies = Rc::clone(&shared.true_replies);
        Ok(Self { stream, decoder, input: BytesMut::new(), true_replies, sent_at: VecDeque::new() })
    }

    pub(super) async fn to_any_router(shared: &Shared) -> anyhow::Result<Self> {
        Self::open(shared, &format!("router-{}:{RESP_PORT}", below(shared.plan.routers))).await
    }

    pub(super) async fn call(&mut self, words: &[&str]) -> anyhow::Result<Value> {
        self.send([&words.iter().map(|word| (*word).to_owned()).collect()]).await?;
        self.receive().await
    }

    /// Like [`Self::call`], but often pipelines a write without effect behind the request. That is
    /// usually for another shard, so both run as a unit.
    pub(super) async fn call_in_run(&mut self, request: &[&str]) -> anyhow::Result<Value> {
        if below(3) > 0 {
            return self.call(request).await;
        }
        let request = request.iter().map(|word| (*word).to_owned()).collect();
        self.send([&request, &words(&format!("DEL absent-{}", below(ABSENT_KEYS)))]).await?;
        let reply = self.receive().await?;
        self.receive().await.and(Ok(reply))
    }

    /// Sends requests in one write, without waiting for their replies.
    pub(super) async fn send(
        &mut self,
        requests: impl IntoIterator<Item = &Words>,
    ) -> anyhow::Result<()> {
        let mut output = Vec::new();
        for words in requests {
            let command = Command::new(words);
            output.extend_from_slice(command.raw());
            let is_message = command.name_is("PUBLISH") || command.name_is("SPUBLISH");
            self.sent_at.push_back((!is_message).then(Instant::now));
        }
        Ok(timeout(REPLY_TIMEOUT, self.stream.write_all(&output)).await??)
    }

    /// Reads the next reply or message.
    pub(super) async fn receive(&mut self) -> anyhow::Result<Value> {
        loop {
            if let Some(reply) = self.decoder.decode(&mut self.input)? {
                let value = Value::parse(&reply)?;
                if let Some(Some(sent_at)) = self.sent_at.pop_front() {
                    self.true_replies.observe(&value, sent_at.elapsed());
                }
                return Ok(value);
            }
            if timeout(REPLY_TIMEOUT, self.stream.read_buf(&mut self.input)).await?? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }
}
