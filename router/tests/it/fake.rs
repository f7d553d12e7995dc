//! A scriptable fake shard that speaks the router protocol and keeps its keys in memory.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use handoff::{Incarnation, Shard};
use net::{Refused, Stream, Tls};
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::Reply;
use resp::{Command, CommandDecoder, Decoded, Limits, Protocol};
use ring::{Point, RangeMap, RangeSet, RingRange};
use shard_api::router_protocol::{
    self, BYE, Hello, LEAVING, Lookups, RangeRefusal, Replication, Stored, Welcome,
};
use shard_api::{Activity, RangeClaim, ShardView};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;

mod run;

use run::run;

pub(crate) type Records = BTreeMap<(Point, Bytes), Bytes>;
type Hook = Box<dyn FnOnce() + Send>;

/// A handle for controlling and inspecting a fake shard.
#[derive(Clone)]
pub(crate) struct FakeShard {
    pub(crate) name: String,
    pub(crate) incarnation: Incarnation,
    pub(crate) address: SocketAddr,
    background: Handle,
    state: Arc<Mutex<State>>,
    /// The current view number.
    changes: watch::Sender<u64>,
}

/// How the connection is cut when a given command arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The command is executed but gets no reply.
    Executed,
    /// The command is not executed.
    Unexecuted,
    /// The command is not executed, and the shard sends `BYE`.
    Bye,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) records: Records,
    pub(crate) ranges: RangeMap<RangeClaim>,
    /// The statistics in the shard's view.
    pub(crate) stored: Stored,
    pub(crate) activity: Activity,
    /// The token that routers must present.
    pub(crate) token: Option<&'static str>,
    /// Once it requires TLS, the shard sends `LEAVING` on its plaintext connections.
    pub(crate) tls: Tls,
    /// If set, every command is refused as loading, with this reason.
    pub(crate) loading: Option<&'static str>,
    /// While set, commands are read but not executed.
    pub(crate) holds: bool,
    /// Whether handshakes succeed even while commands are held.
    pub(crate) allows_handshake: bool,
    /// Whether the shard announces that it replies after fsync. It then holds only writes.
    pub(crate) replies_after_fsync: bool,
    /// While set, the shard sends `LEAVING` to routers and accepts no connections.
    pub(crate) leaves: bool,
    /// Whether another instance has taken over the data. This one then executes nothing more.
    pub(crate) is_replaced: bool,
    /// Simulates an older release that lacks the OLD option of RINGKV.PUT.
    pub(crate) is_old_release: bool,
    /// Queues of cuts and hooks. The first entry fires on the next command that has its prefix.
    pub(crate) cuts: VecDeque<(String, Cut)>,
    pub(crate) hooks: VecDeque<(String, Hook)>,
    /// The executed commands as text, excluding router protocol commands.
    pub(crate) executed: Vec<String>,
    /// Counts of accepted connections, completed handshakes and open connections. A router opens
    /// one connection for its watch and one per data thread.
    pub(crate) accepted: usize,
    pub(crate) handshakes: usize,
    pub(crate) connections: usize,
    /// Counts of held commands, refused commands and resumed ranges.
    pub(crate) held: usize,
    pub(crate) refusals: usize,
    pub(crate) resumes: usize,
}

impl FakeShard {
    /// Starts serving on the given runtime.
    pub(crate) fn start(
        background: &Handle,
        address: SocketAddr,
        (name, incarnation): (&str, Incarnation),
        state: State,
    ) -> Self {
        let listener = std::net::TcpListener::bind(address).expect("the port");
        listener.set_nonblocking(true).expect("a setting");
        let shard = Self {
            name: name.to_owned(),
            incarnation,
            address: listener.local_addr().expect("an address"),
            background: background.clone(),
            state: Arc::new(Mutex::new(state)),
            changes: watch::Sender::new(1),
        };
        let accepting = shard.clone();
        background.spawn(async move {
            let listener = TcpListener::from_std(listener).expect("a listener");
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(accepting.clone().serve(stream));
            }
        });
        shard
    }

    /// Starts a new instance with the same incarnation and data at `address`. A real shard locks
    /// its directory, so this instance answers any further read or write with `BYE`.
    pub(crate) fn restart_at(&self, address: SocketAddr) -> Self {
        let mut old = self.state();
        old.is_replaced = true;
        let state = State {
            records: old.records.clone(),
            ranges: old.ranges.clone(),
            token: old.token,
            replies_after_fsync: old.replies_after_fsync,
            ..State::default()
        };
        Self::start(&self.background, address, (&self.name, self.incarnation), state)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no test panicked with the lock")
    }

    /// Modifies the state and wakes the connections that are waiting for a change.
    pub(crate) fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changes.send_modify(|view| *view += 1);
    }

    /// Freezes or unfreezes the owned part of `range`.
    pub(crate) fn freeze(&self, range: RingRange, frozen: bool) {
        self.change(|state| {
            for (range, claim) in state.ranges.restrict(&range.into()).iter() {
                state.ranges.insert(range, RangeClaim { frozen, ..*claim });
            }
        });
    }

    /// Takes ownership of `range` and its records at `epoch`.
    pub(crate) fn own(&self, range: RingRange, epoch: u64, records: Records) {
        self.change(|state| {
            state.records.extend(records);
            state.ranges.insert(range, RangeClaim { epoch, frozen: false });
        });
    }

    /// Gives up `range` and deletes its records.
    pub(crate) fn give(&self, range: RingRange) {
        self.change(|state| {
            state.ranges.remove(&range.into());
            state.records.retain(|(point, _), _| !range.contains(*point));
        });
    }

    /// Returns a copy of the records in `range`.
    pub(crate) fn records(&self, range: RingRange) -> Records {
        let mut records = self.state().records.clone();
        records.retain(|(point, _), _| range.contains(*point));
        records
    }

    /// Cuts the connection at the next command that starts with this prefix.
    pub(crate) fn cut_at(&self, prefix: &str, cut: Cut) {
        self.state().cuts.push_back((prefix.to_owned(), cut));
    }

    /// Runs `hook` before the next command that starts with this prefix.
    pub(crate) fn hook(&self, prefix: &str, hook: impl FnOnce() + Send + 'static) {
        self.state().hooks.push_back((prefix.to_owned(), Box::new(hook)));
    }

    /// Starts or stops holding commands.
    pub(crate) fn hold(&self, holds: bool) {
        self.change(|state| state.holds = holds);
    }

    pub(crate) fn executed(&self) -> Vec<String> {
        self.state().executed.clone()
    }

    async fn serve(self, stream: TcpStream) {
        if self.state().leaves {
            return;
        }
        let tls = self.state().tls.clone();
        let mut stream = match tls.accept(stream.into()).await {
            Ok(stream) => stream,
            Err(Refused::Plaintext(stream)) => {
                return net::close(stream, b"-ERR this cluster requires TLS\r\n").await;
            }
            Err(Refused::Failed) => return,
        };
        self.state().accepted += 1;
        self.state().connections += 1;
        let marks = RangeSet::default();
        let mut connection =
            Connection { shard: &self, marks, is_router: false, sent_leaving: false };
        // Any error just means that one side closed the connection.
        let _ = connection.run(&mut stream).await;
        self.state().connections -= 1;
    }
}

struct Connection<'a> {
    shard: &'a FakeShard,
    /// The ranges refused on this connection until the router sends RINGKV.RESUME.
    marks: RangeSet,
    is_router: bool,
    /// Whether `LEAVING` has been sent.
    sent_leaving: bool,
}

impl Connection<'_> {
    async fn run(&mut self, stream: &mut Stream) -> io::Result<()> {
        let mut decoder = CommandDecoder::new(Limits::default());
        let mut input = BytesMut::new();
        loop {
            let mut output = BytesMut::new();
            while let Some(decoded) = decoder.decode(&mut input).map_err(io::Error::other)? {
                let Decoded::Command(command) = decoded else { continue };
                match self.handle(&command).await {
                    Ok(reply) => reply.encode(&mut output, Protocol::Resp2),
                    Err(final_bytes) => {
                        output.extend_from_slice(&final_bytes);
                        stream.write_all(&output).await?;
                        stream.shutdown().await?;
                        while stream.read_buf(&mut input).await? > 0 {}
                        return Ok(());
                    }
                }
            }
            stream.write_all(&output).await?;
            let mut changes = self.shard.changes.subscribe();
            let needs_tls =
                stream.is_plaintext_tcp() && !self.shard.state().tls.mode().accepts_plaintext();
            if self.is_router && !self.sent_leaving && (needs_tls || self.shard.state().leaves) {
                self.sent_leaving = true;
                stream.write_all(LEAVING).await?;
            }
            stream.flush().await?;
            tokio::select! {
                read = stream.read_buf(&mut input) => if read? == 0 {
                    return Ok(());
                },
                _ = changes.changed() => {}
            }
        }
    }

    /// Returns the reply, or `Err` with the final bytes to send before cutting the connection.
    async fn handle(&mut self, command: &Command) -> Result<Reply, Vec<u8>> {
        let spec = lookup(command.name()).expect("a known command");
        let mut changes = self.shard.changes.subscribe();
        if spec.id == Id::RingkvWatch {
            let known = router_protocol::parse_watch(command).expect("a view");
            let changed = changes.wait_for(|view| *view != known);
            let _ = tokio::time::timeout(Duration::from_secs(1), changed).await;
            return Ok(self.view());
        }
        let holds = |state: &State| {
            let allows_handshake = state.allows_handshake && spec.id == Id::RingkvHello;
            state.holds
                && !allows_handshake
                && (!state.replies_after_fsync || spec.kind == Kind::Write)
        };
        if holds(&self.shard.state()) {
            self.shard.state().held += 1;
            let released = changes.wait_for(|_| !self.shard.state().holds);
            let _ = released.await;
        }
        let args: Vec<_> = command.args().map(String::from_utf8_lossy).collect();
        let text = args.join(" ");
        let hook = take_next(&mut self.shard.state().hooks, &text);
        if let Some(hook) = hook {
            hook();
        }
        self.execute(spec, command, text)
    }

    fn view(&self) -> Reply {
        let FakeShard { name, incarnation, changes, .. } = self.shard;
        let shard = Shard { name: name.clone(), incarnation: *incarnation };
        let view = *changes.borrow();
        let state = self.shard.state();
        let view = ShardView {
            abandoned_renames: Vec::new(),
            shard,
            view,
            ring_epoch: 1,
            admitted: true,
            ranges: state.ranges.clone(),
            supports_databases: true,
            colocated: ring::DatabaseSet::EMPTY,
            stored: state.stored.clone(),
            lookups: Lookups::default(),
            activity: state.activity.clone(),
            large_keys: Vec::new(),
            replication: Replication::default(),
        };
        Reply::text(serde_json::to_string(&view).expect("JSON"))
    }

    fn execute(
        &mut self,
        spec: &CommandSpec,
        command: &Command,
        text: String,
    ) -> Result<Reply, Vec<u8>> {
        let mut state = self.shard.state();
        if state.is_replaced {
            return Err([LEAVING, BYE].concat());
        }
        if spec.id == Id::RingkvHello {
            let hello = Hello::parse(command).expect("a handshake");
            self.is_router = hello.incarnation == self.shard.incarnation.to_string().as_bytes()
                && state.token.is_none_or(|token| hello.token == Some(token.as_bytes()));
            if !self.is_router {
                return Ok(Reply::Error("WRONGNODE another volume".into()));
            }
            state.handshakes += 1;
            return Ok(Welcome { replies_after_fsync: state.replies_after_fsync }.reply());
        }
        if spec.id == Id::RingkvResume {
            let range = router_protocol::parse_range(command).expect("a range");
            self.marks = self.marks.subtract(&range.into());
            state.resumes += 1;
            return Ok(Reply::Ok);
        }
        assert!(self.is_router, "a command before the handshake: {text}");
        // The overview reads the record of the last backup, and there is none.
        if router_protocol::parse_in(command).is_some_and(|(_, inner)| inner.name_is("GET")) {
            return Ok(Reply::Null);
        }
        if let Some(refusal) = refuse(&state, &self.marks, spec, command) {
            state.refusals += 1;
            self.marks = self.marks.union(&refusal.range().into());
            return Ok(Reply::Error(refusal.text_for_router()));
        }
        let cut = take_next(&mut state.cuts, &text);
        match cut {
            Some(Cut::Bye) => return Err([LEAVING, BYE].concat()),
            Some(Cut::Unexecuted) => return Err(Vec::new()),
            Some(Cut::Executed) | None => {}
        }
        state.executed.push(text);
        let reply = run(&mut state, spec, command);
        if cut.is_some() { Err(Vec::new()) } else { Ok(reply) }
    }
}

/// Pops the first entry of `script` if its prefix matches the command.
fn take_next<T>(script: &mut VecDeque<(String, T)>, text: &str) -> Option<T> {
    let is_next = script.front().is_some_and(|(prefix, _)| text.starts_with(prefix));
    if is_next { script.pop_front().map(|(_, next)| next) } else { None }
}

fn refuse(
    state: &State,
    marks: &RangeSet,
    spec: &CommandSpec,
    command: &Command,
) -> Option<RangeRefusal> {
    if let Some(why) = state.loading {
        return Some(RangeRefusal::Loading(why.to_owned()));
    }
    let moved = |range| Some(RangeRefusal::Moved { range, epoch: 1, owner: None });
    let check = |first: Point, last: Point| match state.ranges.entry(first) {
        Some((range, claim)) if claim.frozen => Some(RangeRefusal::Frozen(range)),
        Some((range, _)) if !range.contains(last) => moved(range),
        Some(_) => marks.range_of(first).map(RangeRefusal::Frozen),
        None => moved(state.ranges.ranges().complement().range_of(first)?),
    };
    if spec.id == Id::RingkvExec {
        let transaction = router_protocol::parse_exec(command).expect("a transaction");
        let refused = |part: &Command| refuse(state, marks, lookup(part.name())?, part);
        return transaction.commands.iter().find_map(refused);
    }
    if spec.kind == Kind::Internal {
        let range = router_protocol::parse_range(command).expect("a range");
        return check(range.start(), range.last());
    }
    let mut keys = spec.key_positions(command).filter_map(|position| command.arg(position));
    keys.find_map(|key| check(Point::of(key), Point::of(key)))
}
