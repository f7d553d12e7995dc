//! Shell. Client IDs, and the requests that a worker sends to the other workers of the cluster.
//!
//! A request goes to the mailbox of a worker of this router, or through a shard to another router
//! ([`link`]). Requests from one worker to one client arrive in order, and at most once.
//!
//! A client that moves to another worker travels through that worker's mailbox, so that every
//! request finds it exactly once ([`Peers::move_client`]).

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

use self::message::{ClientMessage, Request, Response};
use self::roster::Attendance;
pub(crate) use self::roster::LEASE;

mod absence;
pub(crate) mod filter;
pub(crate) mod link;
pub(crate) mod mail;
pub(crate) mod message;
mod roster;

/// Connections have IDs from this one on. The lower ones are for commands that arrive over HTTP or
/// that a router sends itself, and mean nothing to other routers.
const MIN_CONNECTION_ID: u64 = 1 << 51;
/// A router's first ID is below `MIN_CONNECTION_ID` plus this. That keeps all IDs below 2^53, so
/// JavaScript and Lua can represent them.
const FIRST_ID_RANGE: u64 = 1 << 52;
/// A request fails at once if its mailbox would hold more than this many bytes.
const MAX_MAILBOX_BYTES: usize = 16 << 20;
/// Together, a router's mailboxes also hold at most its memory budget divided by this.
const BUDGET_DIVISOR: usize = 8;

/// A client on its way to another worker. Only the workers know its type.
pub(crate) type Parcel = Box<dyn Any + Send>;

/// A request in a mailbox.
pub(crate) struct Envelope {
    pub(crate) request: Arc<Request>,
    pub(crate) respond_to: oneshot::Sender<Response>,
    /// A client that the worker must take over before it executes the request.
    pub(crate) parcel: Option<Parcel>,
    /// In the relay's mailbox, the ID of the router or of one of its clients.
    address: u64,
    deadline: Instant,
    _room: OwnedSemaphorePermit,
}

/// The receiving end of a mailbox.
pub(crate) type Inbox = mpsc::UnboundedReceiver<Envelope>;

/// A queue of requests that is limited by their size.
#[derive(Debug)]
struct Mailbox {
    sender: mpsc::UnboundedSender<Envelope>,
    inbox: Mutex<Option<Inbox>>,
    capacity: usize,
    room: Arc<Semaphore>,
}

impl Mailbox {
    fn new(capacity: usize) -> Self {
        let (sender, inbox) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(capacity));
        Self { sender, inbox: Mutex::new(Some(inbox)), capacity, room }
    }

    /// Queues a request. If the mailbox is full or closed, the returned channel is closed.
    fn post(&self, address: u64, request: &Arc<Request>, deadline: Instant) -> PendingResponse {
        // A request that exceeds the capacity is accepted when the mailbox is empty.
        let n_bytes = u32::try_from(request.n_bytes().min(self.capacity)).unwrap_or(u32::MAX);
        self.send(address, Arc::clone(request), None, n_bytes, deadline)
    }

    /// Queues a request that has no effect. It takes no room, because the client limit bounds the
    /// number of parcels.
    fn post_probe(&self, client: u64, parcel: Option<Parcel>) -> PendingResponse {
        let probe = Request::Deliver { client, message: ClientMessage::Probe };
        self.send(client, Arc::new(probe), parcel, 0, Instant::now())
    }

    fn send(
        &self,
        address: u64,
        request: Arc<Request>,
        parcel: Option<Parcel>,
        n_bytes: u32,
        deadline: Instant,
    ) -> PendingResponse {
        let (respond_to, response) = oneshot::channel();
        if let Ok(_room) = Arc::clone(&self.room).try_acquire_many_owned(n_bytes) {
            let envelope = Envelope { request, respond_to, parcel, address, deadline, _room };
            let _ = self.sender.send(envelope);
        }
        response
    }

    /// Whether all requests that take room have been executed.
    fn is_empty(&self) -> bool {
        self.room.available_permits() == self.capacity
    }
}

type PendingResponse = oneshot::Receiver<Response>;

/// What a router knows about the other routers.
#[derive(Clone, Debug, PartialEq, Eq)]
enum OtherRouters {
    /// The router does not join the relay.
    Unsupported,
    /// The relay is not connected, or routers may still be on their way to it.
    Unknown,
    Known(Vec<u64>),
}

/// Where the clients are that have left the worker that accepted them.
#[derive(Debug, Default)]
struct Moves {
    workers: BTreeMap<u64, usize>,
    have_ended: bool,
}

/// The mailboxes of one router, which all its threads share.
#[derive(Debug)]
pub(crate) struct Peers {
    /// The ID of the router, which is also that of its first connection. A connection therefore
    /// belongs to the router with the greatest ID that does not exceed its own.
    id: u64,
    /// For each worker, its mailbox and the number of IDs that it has given to connections.
    workers: Vec<(Mailbox, AtomicU64)>,
    /// Locked while a request is posted to the workers, so that no client moves meanwhile.
    moves: Mutex<Moves>,
    relay: Mailbox,
    other_routers: watch::Sender<OtherRouters>,
    attendance: watch::Sender<Attendance>,
    /// When the router sent the latest message that the relay has answered on this connection.
    confirmed_at: Mutex<Option<Instant>>,
}

impl Peers {
    /// `random` determines the router's ID, and `budget_bytes` the size of its mailboxes.
    pub(crate) fn new(n_workers: usize, random: u64, budget_bytes: usize) -> Self {
        let capacity = MAX_MAILBOX_BYTES.min(budget_bytes / BUDGET_DIVISOR / (n_workers + 1));
        Self {
            id: MIN_CONNECTION_ID + random % FIRST_ID_RANGE,
            workers: (0..n_workers).map(|_| (Mailbox::new(capacity), AtomicU64::new(0))).collect(),
            moves: Mutex::default(),
            relay: Mailbox::new(capacity),
            other_routers: watch::Sender::new(OtherRouters::Unknown),
            attendance: watch::Sender::default(),
            confirmed_at: Mutex::default(),
        }
    }

    /// The ID for a new connection of this worker.
    pub(crate) fn next_connection_id(&self, worker: usize) -> u64 {
        let n_issued = self.workers.get(worker).map_or(0, |(_, count)| count.fetch_add(1, Relaxed));
        self.id + n_issued * self.workers.len() as u64 + worker as u64
    }

    /// The worker that has accepted one of this router's connections.
    pub(crate) fn home_of(&self, client: u64) -> usize {
        (client.wrapping_sub(self.id) % self.workers.len() as u64) as usize
    }

    /// Where one of this router's connections belongs while `n_active` workers are active: at home
    /// if possible. The connections of each other worker are dealt out evenly.
    pub(crate) fn worker_for(&self, client: u64, n_active: usize) -> usize {
        let home = self.home_of(client);
        if home < n_active {
            return home;
        }
        let serial = client.wrapping_sub(self.id) / self.workers.len() as u64;
        ((serial + home as u64) % n_active.max(1) as u64) as usize
    }

    /// Sends a client from the calling worker `from` to the worker `to`. Returns false, without
    /// calling `pack`, if requests are waiting for `from` or the router is stopping.
    ///
    /// Every earlier request has thus found the client at `from`, and is ahead of it in the mailbox
    /// of `to`. Every later one is behind it.
    pub(crate) fn move_client(
        &self,
        client: u64,
        from: usize,
        to: usize,
        pack: impl FnOnce() -> Parcel,
    ) -> bool {
        let Some(((source, _), (target, _))) = self.workers.get(from).zip(self.workers.get(to))
        else {
            return false;
        };
        let mut moves = self.moves.lock();
        if moves.have_ended || !source.is_empty() || target.sender.is_closed() {
            return false;
        }
        moves.workers.insert(client, to);
        drop(target.post_probe(client, Some(pack())));
        true
    }

    /// Forgets where a client was, because it has disconnected.
    pub(crate) fn forget_client(&self, client: u64) {
        self.moves.lock().workers.remove(&client);
    }

    /// Forbids all further moves, and waits until `worker` has the clients that were on their way.
    pub(crate) async fn end_moves(&self, worker: usize) {
        self.moves.lock().have_ended = true;
        if let Some((mailbox, _)) = self.workers.get(worker) {
            // An error means that the worker has stopped already.
            let _ = mailbox.post_probe(0, None).await;
        }
    }

    /// Takes the requests for a worker. Only the first call returns them.
    pub(crate) fn take_inbox(&self, worker: usize) -> Option<Inbox> {
        self.workers.get(worker)?.0.inbox.lock().take()
    }

    /// Sends a request to the worker of the client that it names, or else to all workers of all
    /// routers, and merges the responses that arrive by `deadline`. A request for one client is
    /// queued before this returns, whether or not the result is awaited.
    pub(crate) fn request(
        self: &Arc<Self>,
        request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Response> + use<> {
        self.send(Arc::new(request), deadline)
    }

    fn send(
        self: &Arc<Self>,
        request: Arc<Request>,
        deadline: Instant,
    ) -> impl Future<Output = Response> + use<> {
        let mut pending = self.post_locally(&request, deadline);
        let mut is_partial = false;
        if let Some(client @ MIN_CONNECTION_ID..) = request.client().filter(|_| pending.is_empty())
        {
            is_partial = *self.other_routers.borrow() == OtherRouters::Unsupported;
            pending.extend((!is_partial).then(|| self.relay.post(client, &request, deadline)));
        }
        let peers = Arc::clone(self);
        async move {
            if request.client().is_none() {
                let routers = peers.wait_for_routers(deadline).await;
                is_partial = routers.is_none();
                let post = |router| peers.relay.post(router, &request, deadline);
                pending.extend(routers.into_iter().flatten().map(post));
            }
            merge(pending, deadline).await.merge(&Response { is_partial, ..Response::default() })
        }
    }

    /// Queues a request for those of this router's workers that it concerns.
    fn post_locally(&self, request: &Arc<Request>, deadline: Instant) -> Vec<PendingResponse> {
        let post = |mailbox: &Mailbox| mailbox.post(self.id, request, deadline);
        let moves = self.moves.lock();
        match request.client() {
            Some(client) => {
                let moved_to = moves.workers.get(&client).and_then(|to| self.workers.get(*to));
                let mailbox = moved_to.map(|(mailbox, _)| mailbox);
                mailbox.or_else(|| self.mailbox_of(client)).map(post).into_iter().collect()
            }
            None => self.workers.iter().map(|(mailbox, _)| post(mailbox)).collect(),
        }
    }

    /// The mailbox of the worker that has issued this ID, if one of this router has.
    fn mailbox_of(&self, client: u64) -> Option<&Mailbox> {
        let offset = client.checked_sub(self.id)?;
        let n_workers = self.workers.len() as u64;
        let (mailbox, n_issued) = self.workers.get(offset.checked_rem(n_workers)? as usize)?;
        (offset / n_workers < n_issued.load(Relaxed)).then_some(mailbox)
    }

    async fn wait_for_routers(&self, deadline: Instant) -> Option<Vec<u64>> {
        let mut changes = self.other_routers.subscribe();
        let settled = changes.wait_for(|routers| *routers != OtherRouters::Unknown);
        let routers = timeout_at(deadline, settled).await.ok()?.ok()?;
        if let OtherRouters::Known(routers) = &*routers { Some(routers.clone()) } else { None }
    }
}

/// Merges responses as they arrive. One that is missing at `deadline` makes the result partial.
async fn merge(pending: Vec<PendingResponse>, deadline: Instant) -> Response {
    let pending = pending.into_iter().map(|response| timeout_at(deadline, response));
    let mut pending: FuturesUnordered<_> = pending.collect();
    let mut merged = Response::default();
    while let Some(result) = pending.next().await {
        merged = merged.merge(&result.ok().and_then(Result::ok).unwrap_or_else(Response::missing));
    }
    merged
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::message::Receipt;
    use super::*;

    fn receipt(peers: &Arc<Peers>, client: u64, text: String) -> impl Future<Output = Receipt> {
        let request = Request::Deliver { client, message: ClientMessage::MonitorLines(text) };
        let response = peers.request(request, Instant::now() + Duration::from_secs(3_600));
        async { response.await.receipt() }
    }

    #[test]
    fn ids_are_distinct_and_fit_into_a_double() {
        let peers = Peers::new(3, u64::MAX, usize::MAX);
        let ids = [0, 2, 0, 1].map(|worker| peers.next_connection_id(worker));
        assert_eq!(ids.map(|id| id - peers.id), [0, 2, 3, 1]);
        assert!(ids.iter().all(|id| *id < 1 << 53 && peers.mailbox_of(*id).is_some()));
        assert!(peers.mailbox_of(peers.id - 1).is_none());
        assert!(peers.mailbox_of(peers.id + 4).is_none(), "this ID may be another router's");
    }

    #[tokio::test]
    async fn a_request_is_delivered_or_reported_as_undelivered() {
        let peers = Arc::new(Peers::new(1, 7, usize::MAX));
        let client = peers.next_connection_id(0);
        let mut inbox = peers.take_inbox(0).unwrap();
        let half = || "x".repeat(MAX_MAILBOX_BYTES / 2);
        let first = receipt(&peers, client, half());
        assert_eq!(receipt(&peers, client, half()).await, Receipt::Unknown, "the mailbox is full");
        inbox.recv().await.unwrap().respond_to.send(Response::count(1)).unwrap();
        assert_eq!(first.await, Receipt::Delivered);
        assert_eq!(receipt(&peers, 5, String::new()).await, Receipt::NoSuchClient);
        peers.other_routers.send_replace(OtherRouters::Unsupported);
        assert_eq!(receipt(&peers, client + 1, String::new()).await, Receipt::Unknown);
    }

    #[test]
    fn the_clients_of_inactive_workers_are_dealt_out_evenly() {
        let peers = Peers::new(4, 7, usize::MAX);
        let ids = [1, 1, 3, 3, 3, 3].map(|worker| peers.next_connection_id(worker));
        let workers = |n_active| ids.map(|id| peers.worker_for(id, n_active));
        assert_eq!(workers(1), [0; 6]);
        assert_eq!(workers(2), [1, 1, 1, 0, 1, 0]);
        assert_eq!(workers(4), [1, 1, 3, 3, 3, 3]);
    }

    #[tokio::test]
    async fn a_client_moves_behind_earlier_requests_and_ahead_of_later_ones() {
        let peers = Arc::new(Peers::new(2, 7, usize::MAX));
        let client = peers.next_connection_id(0);
        let mut inboxes = [0, 1].map(|worker| peers.take_inbox(worker).unwrap());
        let try_move = |from, to| peers.move_client(client, from, to, || Box::new(()));
        drop(receipt(&peers, client, String::new()));
        assert!(!try_move(0, 1), "the message would miss the client");
        drop(inboxes[0].try_recv().unwrap());
        assert!(try_move(0, 1));
        drop(receipt(&peers, client, String::new()));
        assert!(inboxes[1].try_recv().unwrap().parcel.is_some());
        assert!(inboxes[1].try_recv().unwrap().parcel.is_none());
        assert!(inboxes[0].is_empty());
        tokio::join!(peers.end_moves(0), async { drop(inboxes[0].recv().await) });
        assert!(!try_move(1, 0));
    }

    #[tokio::test]
    async fn mailboxes_shrink_with_the_memory_budget() {
        let peers = Arc::new(Peers::new(3, 7, 32 << 20));
        let client = peers.next_connection_id(0);
        let mut inbox = peers.take_inbox(0).unwrap();
        let oversized = receipt(&peers, client, "x".repeat(2 << 20));
        assert_eq!(receipt(&peers, client, String::new()).await, Receipt::Unknown);
        inbox.recv().await.unwrap().respond_to.send(Response::count(1)).unwrap();
        assert_eq!(oversized.await, Receipt::Delivered);
    }

    #[tokio::test]
    async fn a_silent_router_makes_the_response_partial() {
        let peers = Arc::new(Peers::new(1, 7, usize::MAX));
        peers.other_routers.send_replace(OtherRouters::Known(vec![MIN_CONNECTION_ID]));
        let response = peers.request(Request::Monitor { client: 1 }, Instant::now());
        let envelope = peers.take_inbox(0).unwrap().recv().await.unwrap();
        envelope.respond_to.send(Response::count(2)).unwrap();
        assert_eq!(response.await, Response { count: 2, ..Response::missing() });
    }
}
