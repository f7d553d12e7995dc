//! A scripted server: it speaks what servers speak to routers, keeps its keys in memory, and does
//! as the test says.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use handoff::{Incarnation, Server};
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::Reply;
use resp::{Command, CommandDecoder, Decoded, Limits, Protocol};
use ring::{Point, RangeMap, RangeSet, RingRange};
use shard_api::router_protocol::{
    self, BYE, Hello, LEAVING, Lookups, Refusal, Replication, Stored, Welcome,
};
use shard_api::{Claim, NodeView};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;

mod run;

use run::run;

pub(crate) type Records = BTreeMap<(Point, Bytes), Bytes>;
type Hook = Box<dyn FnOnce() + Send>;

/// What the test does to a server, and sees of it.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) incarnation: Incarnation,
    pub(crate) address: SocketAddr,
    outside: Handle,
    state: Arc<Mutex<State>>,
    /// The number of the view.
    changes: watch::Sender<u64>,
}

/// How a connection is cut at a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The command is executed and not answered.
    Executed,
    /// It is not executed.
    Unexecuted,
    /// It is not executed, and the router is told that nothing more was taken.
    Bye,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) records: Records,
    pub(crate) ranges: RangeMap<Claim>,
    /// What routers have to show.
    pub(crate) token: Option<&'static str>,
    /// Everything is refused so.
    pub(crate) loading: Option<&'static str>,
    /// Commands are taken in but neither executed nor answered.
    pub(crate) holds: bool,
    /// Greetings are answered all the same.
    pub(crate) greets: bool,
    /// It says that it answers writes after their fsync, and holds nothing else.
    pub(crate) is_late: bool,
    /// Routers are told to send nothing more, and no more connections are taken.
    pub(crate) leaves: bool,
    /// It does not know the word OLD of RINGKV.PUT.
    pub(crate) is_former: bool,
    /// For the next command whose text begins so.
    pub(crate) cuts: VecDeque<(String, Cut)>,
    pub(crate) hooks: VecDeque<(String, Hook)>,
    /// Commands executed, as text, without those of the protocol.
    pub(crate) executed: Vec<String>,
    /// Connections so far, those of them that routers greeted on, and those that are open. A router
    /// has one for the watch and one for each data thread.
    pub(crate) accepted: usize,
    pub(crate) greetings: usize,
    pub(crate) connections: usize,
    /// Commands that were held or refused, and ranges that were resumed.
    pub(crate) held: usize,
    pub(crate) refusals: usize,
    pub(crate) resumes: usize,
}

impl Node {
    /// Serves on this runtime.
    pub(crate) fn start(
        outside: &Handle,
        address: SocketAddr,
        (name, incarnation): (&str, Incarnation),
        state: State,
    ) -> Self {
        let listener = std::net::TcpListener::bind(address).expect("the port");
        listener.set_nonblocking(true).expect("a setting");
        let node = Self {
            name: name.to_owned(),
            incarnation,
            address: listener.local_addr().expect("an address"),
            outside: outside.clone(),
            state: Arc::new(Mutex::new(state)),
            changes: watch::Sender::new(1),
        };
        let accepting = node.clone();
        outside.spawn(async move {
            let listener = TcpListener::from_std(listener).expect("a listener");
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(accepting.clone().serve(stream));
            }
        });
        node
    }

    /// Another process on the same volume, at this address.
    pub(crate) fn start_again_at(&self, address: SocketAddr) -> Self {
        let records = self.records(RingRange::FULL);
        let State { ranges, is_late, .. } = &*self.state();
        let (ranges, is_late) = (ranges.clone(), *is_late);
        let state = State { ranges, records, is_late, ..State::default() };
        Self::start(&self.outside, address, (&self.name, self.incarnation), state)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no test panicked with the lock")
    }

    /// Changes something that connections wait for.
    pub(crate) fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changes.send_modify(|view| *view += 1);
    }

    /// Holds, or releases, its part of the range.
    pub(crate) fn freeze(&self, range: RingRange, frozen: bool) {
        self.change(|state| {
            for (range, claim) in state.ranges.restrict(&range.into()).iter() {
                state.ranges.insert(range, Claim { frozen, ..*claim });
            }
        });
    }

    /// Serves the range from this epoch on, with these records.
    pub(crate) fn own(&self, range: RingRange, epoch: u64, records: Records) {
        self.change(|state| {
            state.records.extend(records);
            state.ranges.insert(range, Claim { epoch, frozen: false });
        });
    }

    /// Serves the range no longer.
    pub(crate) fn give(&self, range: RingRange) {
        self.change(|state| {
            state.ranges.remove(&range.into());
            state.records.retain(|(point, _), _| !range.contains(*point));
        });
    }

    /// A copy of the records in the range.
    pub(crate) fn records(&self, range: RingRange) -> Records {
        let mut records = self.state().records.clone();
        records.retain(|(point, _), _| range.contains(*point));
        records
    }

    /// Cuts the connection instead of answering the next command that begins so.
    pub(crate) fn cut_at(&self, beginning: &str, cut: Cut) {
        self.state().cuts.push_back((beginning.to_owned(), cut));
    }

    /// Runs something before the next command that begins so.
    pub(crate) fn hook(&self, beginning: &str, hook: impl FnOnce() + Send + 'static) {
        self.state().hooks.push_back((beginning.to_owned(), Box::new(hook)));
    }

    /// Takes commands without answering them, from now on or no longer.
    pub(crate) fn hold(&self, holds: bool) {
        self.change(|state| state.holds = holds);
    }

    pub(crate) fn executed(&self) -> Vec<String> {
        self.state().executed.clone()
    }

    async fn serve(self, mut stream: TcpStream) {
        if self.state().leaves {
            return;
        }
        self.state().accepted += 1;
        self.state().connections += 1;
        let marks = RangeSet::default();
        let mut connection = Connection { node: &self, marks, is_router: false, is_told: false };
        // An error is the end of the connection, whoever ended it.
        let _ = connection.run(&mut stream).await;
        self.state().connections -= 1;
    }
}

struct Connection<'a> {
    node: &'a Node,
    /// What is refused on this connection until it is resumed.
    marks: RangeSet,
    is_router: bool,
    /// Whether the router knows that the server leaves.
    is_told: bool,
}

impl Connection<'_> {
    async fn run(&mut self, stream: &mut TcpStream) -> io::Result<()> {
        let mut decoder = CommandDecoder::new(Limits::default());
        let mut input = BytesMut::new();
        loop {
            let mut output = BytesMut::new();
            while let Some(decoded) = decoder.decode(&mut input).map_err(io::Error::other)? {
                let Decoded::Command(command) = decoded else { continue };
                match self.answer(&command).await {
                    Ok(reply) => reply.encode(&mut output, Protocol::Resp2),
                    Err(last_words) => {
                        output.extend_from_slice(&last_words);
                        stream.write_all(&output).await?;
                        stream.shutdown().await?;
                        while stream.read_buf(&mut input).await? > 0 {}
                        return Ok(());
                    }
                }
            }
            stream.write_all(&output).await?;
            let mut changes = self.node.changes.subscribe();
            if self.is_router && !self.is_told && self.node.state().leaves {
                self.is_told = true;
                stream.write_all(LEAVING).await?;
            }
            tokio::select! {
                read = stream.read_buf(&mut input) => if read? == 0 {
                    return Ok(());
                },
                _ = changes.changed() => {}
            }
        }
    }

    /// The reply, or the last words before the connection is cut.
    async fn answer(&mut self, command: &Command) -> Result<Reply, Vec<u8>> {
        let spec = lookup(command.name()).expect("a known command");
        let mut changes = self.node.changes.subscribe();
        if spec.id == Id::RingkvWatch {
            let known = router_protocol::parse_watch(command).expect("a view");
            let news = changes.wait_for(|view| *view != known);
            let _ = tokio::time::timeout(Duration::from_secs(1), news).await;
            return Ok(self.view());
        }
        let holds = |state: &State| {
            let greets = state.greets && spec.id == Id::RingkvHello;
            state.holds && !greets && (!state.is_late || spec.kind == Kind::Write)
        };
        if holds(&self.node.state()) {
            self.node.state().held += 1;
            let released = changes.wait_for(|_| !self.node.state().holds);
            let _ = released.await;
        }
        let words: Vec<_> = command.args().map(String::from_utf8_lossy).collect();
        let text = words.join(" ");
        let hook = take_next(&mut self.node.state().hooks, &text);
        if let Some(hook) = hook {
            hook();
        }
        self.execute(spec, command, text)
    }

    fn view(&self) -> Reply {
        let Node { name, incarnation, changes, .. } = self.node;
        let server = Server { name: name.clone(), incarnation: *incarnation };
        let (view, ranges) = (*changes.borrow(), self.node.state().ranges.clone());
        let view = NodeView {
            abandoned_renames: Vec::new(),
            server,
            view,
            ring_epoch: 1,
            admitted: true,
            ranges,
            takes_databases: true,
            stored: Stored::default(),
            lookups: Lookups::default(),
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
        let mut state = self.node.state();
        if spec.id == Id::RingkvHello {
            let hello = Hello::parse(command).expect("a greeting");
            self.is_router = hello.incarnation == self.node.incarnation.to_string().as_bytes()
                && state.token.is_none_or(|token| hello.token == Some(token.as_bytes()));
            if !self.is_router {
                return Ok(Reply::Error("WRONGNODE another volume".into()));
            }
            state.greetings += 1;
            return Ok(Welcome { answers_after_fsync: state.is_late }.reply());
        }
        if spec.id == Id::RingkvResume {
            let range = router_protocol::parse_range(command).expect("a range");
            self.marks = self.marks.subtract(&range.into());
            state.resumes += 1;
            return Ok(Reply::Ok);
        }
        assert!(self.is_router, "a command before the greeting: {text}");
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

/// What is meant for this command, if it is the next one in the script.
fn take_next<T>(script: &mut VecDeque<(String, T)>, text: &str) -> Option<T> {
    let is_next = script.front().is_some_and(|(beginning, _)| text.starts_with(beginning));
    if is_next { script.pop_front().map(|(_, next)| next) } else { None }
}

fn refuse(
    state: &State,
    marks: &RangeSet,
    spec: &CommandSpec,
    command: &Command,
) -> Option<Refusal> {
    if let Some(why) = state.loading {
        return Some(Refusal::Loading(why.to_owned()));
    }
    let moved = |range| Some(Refusal::Moved { range, epoch: 1, owner: None });
    let check = |first: Point, last: Point| match state.ranges.entry(first) {
        Some((range, claim)) if claim.frozen => Some(Refusal::Frozen(range)),
        Some((range, _)) if !range.contains(last) => moved(range),
        Some(_) => marks.range_of(first).map(Refusal::Frozen),
        None => moved(state.ranges.ranges().complement().range_of(first)?),
    };
    if spec.id == Id::RingkvExec {
        let transaction = router_protocol::parse_exec(command).expect("a transaction");
        let refused = |part: &Command| refuse(state, marks, lookup(part.name())?, part);
        return transaction.commands.iter().find_map(refused);
    }
    if spec.kind == Kind::Node {
        let range = router_protocol::parse_range(command).expect("a range");
        return check(range.start(), range.last());
    }
    let mut keys = spec.key_places(command).filter_map(|place| command.arg(place));
    keys.find_map(|key| check(Point::of(key), Point::of(key)))
}
