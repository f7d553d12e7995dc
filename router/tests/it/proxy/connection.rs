//! One connection from the router, through the proxy, to the shard.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use net::{Refused, Stream, Tls};
use resp::commands::{Id, lookup};
use resp::{Command, CommandDecoder, Decoded, Limits, Protocol, ReplyDecoder, Value, encode};
use ring::{Point, RangeSet, RingRange};
use router_protocol::{BYE, Header, Hello, LEAVING, RangeRefusal, Welcome, legacy, read_header};
use shard_api::{RangeClaim, ShardView};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use transactions::Request;
use transactions::units::Step;

use super::{Cut, Proxy};

/// How long a watch waits for a change, and how often it reads the shard's view meanwhile.
const WATCH_DURATION: Duration = Duration::from_secs(1);
const WATCH_INTERVAL: Duration = Duration::from_millis(50);

struct Connection<'a> {
    proxy: &'a Proxy,
    shard: Stream,
    decoder: ReplyDecoder,
    from_shard: BytesMut,
    to_router: BytesMut,
    /// The ranges that the script has refused, until the router sends RINGKV.RESUME.
    refused: RangeSet,
    /// Whether the handshake has succeeded, and `LEAVING` has not been sent yet.
    is_established: bool,
}

pub(super) async fn serve(proxy: Proxy, stream: TcpStream) -> io::Result<()> {
    if proxy.state().leaves {
        return Ok(());
    }
    stream.set_nodelay(true)?;
    // Plaintext is forwarded as plaintext, so that the shard decides whether to accept it.
    let mut router = match proxy.shard.tls.accept(stream.into()).await {
        Ok(stream) | Err(Refused::Plaintext(stream)) => stream,
        Err(Refused::Failed) => return Ok(()),
    };
    let tls = if router.is_plaintext_tcp() { Tls::default() } else { proxy.shard.tls.clone() };
    let mut connection = Connection {
        proxy: &proxy,
        shard: tls.connect(&proxy.shard.addresses.resp.to_string()).await?,
        decoder: ReplyDecoder::new(Limits::default()),
        from_shard: BytesMut::new(),
        to_router: BytesMut::new(),
        refused: RangeSet::default(),
        is_established: false,
    };
    proxy.state().connections += 1;
    connection.run(&mut router).await;
    proxy.state().connections -= 1;
    router.write_all(&connection.to_router).await?;
    router.shutdown().await?;
    // Closing with unread input would reset the connection, and discard the last replies.
    tokio::io::copy(&mut router, &mut tokio::io::sink()).await.map(drop)
}

/// These methods return `None` once either side or the script has ended the connection.
impl Connection<'_> {
    async fn run(&mut self, router: &mut Stream) -> Option<()> {
        let mut decoder = CommandDecoder::new(Limits::default());
        let mut input = BytesMut::new();
        let mut changes = self.proxy.changes.subscribe();
        let mut header = None;
        loop {
            while read_header(&mut input, &decoder, &mut header)
                && let Some(decoded) = decoder.decode(&mut input).expect("valid RESP")
            {
                if let (header, Decoded::Command(command)) = (header.take(), decoded) {
                    self.handle(header, &command).await?;
                }
            }
            if self.proxy.state().leaves && std::mem::take(&mut self.is_established) {
                self.to_router.extend_from_slice(LEAVING);
            }
            router.write_all_buf(&mut self.to_router).await.ok()?;
            router.flush().await.ok()?;
            tokio::select! {
                read = read_more(router, &mut input) => read?,
                push = self.receive() => self.to_router.extend_from_slice(&push?),
                _ = changes.changed() => {}
            }
        }
    }

    async fn handle(&mut self, header: Option<Header>, sent: &Command) -> Option<()> {
        let command = &header.map_or_else(|| sent.clone(), |header| wrapped(&header, sent));
        let proxy = self.proxy;
        let spec = lookup(command.name()).expect("a known command");
        if spec.id == Id::RingkvSession {
            let reply = self.forward(command).await?;
            self.to_router.extend_from_slice(&reply);
            let acknowledgement = receipts::Acknowledgement::parse(command).expect("well-formed");
            proxy.state().sessions += usize::from(acknowledgement.number == 1);
            return Some(());
        }
        if spec.id == Id::RingkvWatch {
            proxy.changes.subscribe().wait_for(|_| !proxy.state().holds_watches).await.ok()?;
            return self.watch(shard_api::view::parse_watch(command).expect("a view")).await;
        }
        if spec.id == Id::RingkvHello {
            proxy.state().offered_terms.extend(Hello::parse(command).map(|hello| hello.term));
        }
        let is_held = || proxy.state().holds.is_some_and(|selects| selects(spec));
        if is_held() {
            proxy.state().held += 1;
            proxy.changes.subscribe().wait_for(|_| !is_held()).await.ok()?;
        }
        let text = describe(spec.id, command);
        let hook = take_next(&mut proxy.state().hooks, &text);
        if let Some(hook) = hook {
            tokio::task::spawn_blocking(hook).await.expect("the hook succeeds");
        }
        let cut = take_next(&mut proxy.state().cuts, &text);
        if cut == Some(Cut::Bye) || proxy.state().is_replaced {
            self.to_router.extend_from_slice(&[LEAVING, BYE].concat());
            return None;
        }
        if cut == Some(Cut::Unexecuted) {
            return None;
        }
        if let Some(refusal) = self.scripted_refusal(spec.id, command) {
            proxy.state().refusals += 1;
            self.refused = self.refused.union(&refusal.range().into());
            self.refuse(&refusal.text_for_router()).await?;
        } else if spec.id == Id::RingkvSettle && proxy.state().loses_receipts {
            // The number below which receipts may be missing, and no receipt.
            self.forward(sent).await?;
            encode::bulk(&mut self.to_router, &u64::MAX.to_be_bytes());
        } else {
            if let Some(header) = header {
                let encoded =
                    header.encode().into_iter().chain(header.suffix().into_iter().flatten());
                let _ = self.shard.write_all(&Vec::from_iter(encoded)).await;
            }
            let reply = self.forward(sent).await?;
            self.record(spec.id, command, text, &reply);
            if cut == Some(Cut::Executed) {
                return None;
            }
            self.pass_on(spec.id, &reply);
        }
        Some(())
    }

    /// Passes a reply on to the router. That of a handshake gets the scripted term.
    fn pass_on(&mut self, id: Id, reply: &[u8]) {
        let term = self.proxy.state().term;
        match (id == Id::RingkvHello).then(|| Welcome::parse(reply)).flatten() {
            Some(welcome) => {
                Welcome { term, ..welcome }.reply().encode(&mut self.to_router, Protocol::Resp2);
            }
            None => self.to_router.extend_from_slice(reply),
        }
    }

    /// Answers in place of the shard, which must still count the request.
    async fn refuse(&mut self, error: &str) -> Option<()> {
        self.forward(&Command::new(&["PING"])).await?;
        encode::error(&mut self.to_router, error);
        Some(())
    }

    fn scripted_refusal(&self, id: Id, command: &Command) -> Option<RangeRefusal> {
        let state = self.proxy.state();
        if state.is_loading && !matches!(id, Id::RingkvHello | Id::RingkvResume) {
            return Some(RangeRefusal::Loading("recovering".to_owned()));
        }
        range_with_key(&state.frozen.union(&self.refused), command).map(RangeRefusal::Frozen)
    }

    fn record(&mut self, id: Id, command: &Command, text: String, reply: &[u8]) {
        let mut state = self.proxy.state();
        let database = legacy::unwrap(command).map(|(header, _)| header.context.database);
        match id {
            Id::RingkvHello => {
                self.is_established = Welcome::parse(reply).is_some();
                state.handshakes += usize::from(self.is_established);
            }
            Id::RingkvResume => {
                let range = router_protocol::parse_range(command).expect("a range");
                self.refused = self.refused.subtract(&range.into());
                state.resumes += 1;
            }
            Id::RingkvSettle => state.settlements += 1,
            // The overview reads the record of the last backup.
            _ if database == Some(router_protocol::MARKER_DATABASE) => {}
            _ if RangeRefusal::parse(reply).is_some() => state.refusals += 1,
            _ => state.executed.push(text),
        }
    }

    /// Replies when the shard's view or the script changes. It polls the shard, because a forwarded
    /// watch would not return for a change to the script.
    async fn watch(&mut self, known: u64) -> Option<()> {
        let started = Instant::now();
        let mut changes = self.proxy.changes.subscribe();
        let mut view = loop {
            let reply = Value::parse(&self.forward(&shard_api::view::watch(0)).await?).ok()?;
            let mut view: ShardView = serde_json::from_slice(reply.as_bytes()?).ok()?;
            view.view += *changes.borrow_and_update();
            if view.view != known || started.elapsed() >= WATCH_DURATION {
                break view;
            }
            let _ = tokio::time::timeout(WATCH_INTERVAL, changes.changed()).await;
        };
        let state = self.proxy.state();
        for (range, claim) in view.ranges.restrict(&state.frozen).iter() {
            view.ranges.insert(range, RangeClaim { frozen: true, ..*claim });
        }
        if let Some(edit) = state.edit_view {
            edit(&mut view);
        }
        encode::bulk(&mut self.to_router, &serde_json::to_vec(&view).expect("JSON"));
        Some(())
    }

    /// Returns the shard's reply, and passes on the push messages before it.
    async fn forward(&mut self, command: &Command) -> Option<Bytes> {
        // If the shard has closed the connection, its last messages still have to be read.
        let _ = self.shard.write_all(command.raw()).await;
        let _ = self.shard.flush().await;
        loop {
            let frame = self.receive().await?;
            if !frame.starts_with(b">") {
                return Some(frame);
            }
            self.to_router.extend_from_slice(&frame);
        }
    }

    async fn receive(&mut self) -> Option<Bytes> {
        loop {
            if let Some(frame) = self.decoder.decode(&mut self.from_shard).expect("valid RESP") {
                return Some(frame);
            }
            read_more(&mut self.shard, &mut self.from_shard).await?;
        }
    }
}

/// The text by which tests refer to a command. A step of a transaction shows only its name.
fn describe(id: Id, command: &Command) -> String {
    let payload = command.arg_bytes(1).filter(|_| id == Id::RingkvTxn);
    if let Some((_, step)) = payload.as_ref().and_then(Step::decode) {
        let step = match step {
            Step::Run(_) => "RUN",
            // The FINISH and FORGET of a unit.
            Step::Finish { .. } => "END",
            Step::Forget(_) => "DROP",
            Step::Retract(_) => "RETRACT",
            Step::Query(_) => "QUERY",
            Step::Collect => "COLLECT",
            Step::Vote(_) => "VOTE",
            Step::Commit { .. } => "COMMIT",
            Step::Settle { .. } => "SETTLE",
            Step::Snapshot { .. } => "SNAPSHOT",
            Step::List(_) => "LIST",
        };
        return format!("RINGKV.TXN {step}");
    }
    let Some((_, request)) = payload.as_ref().and_then(Request::decode) else {
        return command.args().map(String::from_utf8_lossy).collect::<Vec<_>>().join(" ");
    };
    let step = match request {
        Request::Lock(_) => "LOCK",
        Request::List(_) => "LIST",
        Request::Prepare { .. } => "PREPARE",
        Request::Commit { .. } => "COMMIT",
        Request::Finish { slots, .. } if slots.is_empty() => "RELEASE",
        Request::Finish { .. } => "FINISH",
        Request::Forget { .. } => "FORGET",
        Request::Resolve { .. } => "RESOLVE",
    };
    format!("RINGKV.TXN {step}")
}

async fn read_more(stream: &mut Stream, buffer: &mut BytesMut) -> Option<()> {
    buffer.reserve(16 << 10);
    (stream.read_buf(buffer).await.ok()? > 0).then_some(())
}

/// Pops the first entry of `script` if its prefix matches the command.
fn take_next<T>(script: &mut VecDeque<(String, T)>, text: &str) -> Option<T> {
    script.pop_front_if(|(prefix, _)| text.starts_with(&**prefix)).map(|(_, next)| next)
}

/// Finds the range that contains one of the command's keys. Hash tags are not considered.
fn range_with_key(ranges: &RangeSet, command: &Command) -> Option<RingRange> {
    if ranges.is_empty() {
        return None;
    }
    let spec = lookup(command.name())?;
    if spec.id == Id::RingkvExec {
        let transaction = router_protocol::parse_exec(command)?;
        return transaction.commands.iter().find_map(|part| range_with_key(ranges, part));
    }
    spec.key_positions(command).find_map(|at| ranges.range_of(Point::of(command.arg(at)?)))
}

/// Shows a request's database, and whether it runs alone or has digests, as text to match.
fn wrapped(header: &Header, request: &Command) -> Command {
    let name = if header.is_alone { "RINGKV.ALONE" } else { "RINGKV.IN" };
    let database = header.context.database.to_string();
    let scripts = ["RINGKV.SCRIPTS", "digests"].into_iter().filter(|_| header.has_digests);
    let inner =
        [name, &database].into_iter().filter(|_| header.is_alone || header.context.database != 0);
    Command::new(&Vec::from_iter(scripts.chain(inner).map(str::as_bytes).chain(request.args())))
}
