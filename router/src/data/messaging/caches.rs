//! Shell. A worker's tracking clients, and the invalidations that keep their caches fresh (ADR 46).

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use resp::Protocol;
use resp::commands::KeyPermission;
use tokio::sync::watch;
use tokio::time::timeout;

use super::interests::{ENTRY_BYTES, Interests};
use crate::commands::tracking::{Mode, invalidation, redirect_broken};
use crate::data::client::Client;
use crate::data::thread::Thread;
use crate::memory::{Account, Usage};
use crate::peers::message::{ClientMessage, Receipt};

/// The tracked keys and prefixes of all workers take at most the memory budget divided by this.
const BUDGET_DIVISOR: usize = 8;
/// How long a writer waits for a redirected invalidation. Its target's router may be down, which
/// must not cost this worker its feeds.
const MAX_REDIRECTION_WAIT: Duration = Duration::from_millis(500);

/// One tracking client.
struct Cache {
    client: Rc<Client>,
    is_broadcast: bool,
    /// False until the client has been told that tracking is on. It has cached nothing before that.
    is_confirmed: Cell<bool>,
    /// Whether the client may hold a key that it would not hear of.
    must_flush: Cell<bool>,
    /// The sequence numbers of the commands whose replies a redirected flush has overtaken.
    overtaken: Cell<Range<u64>>,
}

impl Cache {
    /// Whether the client may have received an untracked key since the previous call. A redirected
    /// flush does not wait for the pending replies, so another one is due after them.
    fn take_due_flush(&self) -> bool {
        let is_redirected = redirect_of(&self.client).is_some();
        let state = &mut *self.client.state.borrow_mut();
        let is_new = self.must_flush.take() | std::mem::take(&mut state.has_untracked_reply);
        let pending = state.pipeline.sequences();
        let overtaken = self.overtaken.take();
        let end = if is_new && is_redirected { pending.end } else { overtaken.end };
        self.overtaken.set(pending.start..end);
        is_new || !overtaken.is_empty() && overtaken.start < pending.start
    }
}

/// The methods that take a client's ID are called while that client is borrowed, and so touch no
/// client.
pub(crate) struct Caches {
    thread: Rc<Thread>,
    /// By the ID of the client.
    caches: RefCell<BTreeMap<u64, Rc<Cache>>>,
    interests: RefCell<Interests>,
    account: RefCell<Account>,
    /// The numbers of the redirected invalidations that have no receipt yet.
    redirections: watch::Sender<BTreeSet<u64>>,
    last_redirection: Cell<u64>,
}

impl Caches {
    pub(super) fn new(thread: Rc<Thread>) -> Self {
        let account = RefCell::new(thread.router.budget.account());
        Self {
            thread,
            caches: RefCell::default(),
            interests: RefCell::default(),
            account,
            redirections: watch::Sender::default(),
            last_redirection: Cell::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.caches.borrow().is_empty()
    }

    /// Whether a client may change to this mode. Prefixes leave half of the memory to keys.
    pub(crate) fn has_room_for(&self, id: u64, mode: &Mode) -> bool {
        let Mode::Broadcast(prefixes) = mode else { return true };
        self.interests.borrow().n_prefix_bytes_with(id, prefixes) <= self.max_bytes() / 2
    }

    /// Adds a client or changes its mode. Without a mode, removes it.
    pub(super) fn set(&self, id: u64, client: &Rc<Client>, mode: Option<&Mode>) {
        let none = BTreeSet::new();
        let prefixes = if let Some(Mode::Broadcast(prefixes)) = mode { prefixes } else { &none };
        self.interests.borrow_mut().set_prefixes(id, prefixes);
        if mode.is_none() {
            self.interests.borrow_mut().remove_keys(id);
            self.caches.borrow_mut().remove(&id);
            return self.update_usage();
        }
        // A client cannot enter or leave the broadcast mode without turning tracking off.
        self.caches.borrow_mut().entry(id).or_insert_with(|| {
            Rc::new(Cache {
                client: Rc::clone(client),
                is_broadcast: !prefixes.is_empty(),
                is_confirmed: Cell::new(false),
                must_flush: Cell::new(false),
                overtaken: Cell::default(),
            })
        });
        self.update_usage();
    }

    /// Records that a client is about to learn that tracking is on.
    pub(crate) fn confirm(&self, id: u64) {
        if let Some(cache) = self.cache(id) {
            cache.is_confirmed.set(true);
        }
    }

    /// The prefixes of the keys whose writes the shards must report.
    pub(super) fn wanted_prefixes(&self) -> Vec<Bytes> {
        let tracks_reads = self.caches.borrow().values().any(|cache| !cache.is_broadcast);
        self.interests.borrow().wanted_prefixes(tracks_reads)
    }

    /// Records keys that a client is about to read. That must precede sending the read, so that no
    /// write can fall between the two.
    pub(crate) fn track<'a>(&self, id: u64, keys: impl Iterator<Item = &'a [u8]>) {
        let mut interests = self.interests.borrow_mut();
        for key in keys {
            if interests.n_entries() >= self.max_entries(&interests) {
                return self.flush_soon(id);
            }
            interests.add_key(id, key);
        }
    }

    /// Has a client drop its cache, because it reads keys that cannot be tracked.
    fn flush_soon(&self, id: u64) {
        if let Some(cache) = self.cache(id) {
            cache.must_flush.set(true);
        }
    }

    /// Forgets a key that a client has read, and returns whether there was one.
    pub(crate) fn untrack(&self, id: u64, key: &[u8]) -> bool {
        self.interests.borrow_mut().remove_key(id, key)
    }

    /// Tells clients of committed writes by the client with the ID `origin`.
    pub(super) fn invalidate(&self, origin: u64, database: u8, keys: &[Bytes]) {
        let invalidations = self.interests.borrow_mut().invalidate(keys);
        for (id, mut keys) in invalidations {
            let Some(cache) = self.cache(id).filter(|it| it.is_confirmed.get()) else { continue };
            let rights = cache.client.state.borrow().session.rights().clone();
            if cache.is_broadcast && rights.rules().has_patterns() {
                keys.retain(|key| rights.rules().allows_key(database, key, KeyPermission::Any));
            }
            // A connection can be in a database that its user may not select, as after AUTH.
            if id == origin || rights.databases().is_some_and(|own| !own.contains(database)) {
                // The client is not told, so it may still cache a key of that name.
                let is_reader = !cache.is_broadcast;
                self.track(id, keys.iter().filter(|_| is_reader).map(|key| &key[..]));
            } else if !keys.is_empty() {
                self.send(id, &cache, Some(&keys));
            }
        }
    }

    /// Tells all clients that may have cached something to drop it.
    pub(super) fn flush_all(&self) {
        self.flush_where(|id, cache| cache.is_broadcast || self.interests.borrow().has_keys(id));
    }

    /// Makes room for more keys, and flushes the caches that are no longer covered.
    pub(super) fn tick(&self) {
        let interests = self.interests.borrow();
        let is_crowded = interests.n_entries() > self.max_entries(&interests) / 8 * 7;
        let largest = is_crowded.then(|| interests.largest()).flatten();
        drop(interests);
        self.flush_where(|id, cache| cache.take_due_flush() || Some(id) == largest);
        self.update_usage();
    }

    fn flush_where(&self, is_due: impl Fn(u64, &Cache) -> bool) {
        for (id, cache) in self.caches.borrow().iter() {
            if cache.is_confirmed.get() && is_due(*id, cache) {
                // A redirected message can overtake replies, whose keys must then stay tracked.
                let awaits_replies = !cache.client.state.borrow().pipeline.is_empty();
                if !awaits_replies || redirect_of(&cache.client).is_none() {
                    self.interests.borrow_mut().remove_keys(*id);
                }
                self.thread.counters.caches_flushed.add(1);
                self.send(*id, cache, None);
            }
        }
    }

    /// Sends the invalidation of `keys`, or of everything, to a client or to its redirection.
    fn send(&self, id: u64, cache: &Rc<Cache>, keys: Option<&[Bytes]>) {
        let state = cache.client.state.borrow();
        let protocol = state.session.protocol();
        let is_reading = !state.pipeline.is_empty() && !cache.is_broadcast;
        drop(state);
        let Some(redirect) = redirect_of(&cache.client) else {
            // As in Redis, a RESP2 connection cannot get its own invalidations.
            if protocol == Protocol::Resp3 {
                cache.client.deliver_after_replies(&invalidation(keys, protocol).into());
            }
            return;
        };
        if is_reading {
            // The message can overtake a reply that is newer than the write, and is then cached.
            self.track(id, keys.into_iter().flatten().map(|key| &key[..]));
        }
        let keys = keys.map(|keys| keys.iter().map(|key| key.to_vec()).collect());
        let receipt = self.thread.deliver(redirect, ClientMessage::Invalidate(keys));
        let cache = Rc::clone(cache);
        self.last_redirection.update(|number| number + 1);
        let (redirections, number) = (self.redirections.clone(), self.last_redirection.get());
        redirections.send_if_modified(|pending| pending.insert(number));
        tokio::task::spawn_local(async move {
            let receipt = receipt.await;
            redirections.send_if_modified(|pending| pending.remove(&number));
            match receipt {
                Receipt::Delivered => {}
                Receipt::NoSuchClient => report_broken(&cache.client, redirect),
                Receipt::Unknown => cache.must_flush.set(true),
            }
        });
    }

    /// Waits until the redirected invalidations so far have arrived. Returns `None` if they have.
    pub(super) fn redirections(&self) -> Option<impl Future<Output = ()> + use<>> {
        let last = *self.redirections.borrow().last()?;
        let mut pending = self.redirections.subscribe();
        Some(async move {
            let arrived = pending.wait_for(|it| it.first().is_none_or(|first| *first > last));
            let _ = timeout(MAX_REDIRECTION_WAIT, arrived).await;
        })
    }

    fn cache(&self, id: u64) -> Option<Rc<Cache>> {
        self.caches.borrow().get(&id).cloned()
    }

    fn max_bytes(&self) -> usize {
        let config = &self.thread.config;
        config.clients_bytes_max / BUDGET_DIVISOR / config.threads.max(1)
    }

    fn max_entries(&self, interests: &Interests) -> usize {
        self.max_bytes().saturating_sub(interests.n_prefix_bytes()) / ENTRY_BYTES
    }

    fn update_usage(&self) {
        let interests = self.interests.borrow();
        let counters = &self.thread.counters;
        counters.tracking_clients.set(self.caches.borrow().len());
        counters.tracked_keys.set(interests.n_entries());
        counters.tracked_prefixes.set(interests.n_prefixes());
        let mut account = self.account.borrow_mut();
        match interests.n_entries() * ENTRY_BYTES + interests.n_prefix_bytes() {
            0 => account.release(),
            backlog => account.set(Usage { backlog, ..Usage::default() }),
        }
    }
}

fn redirect_of(client: &Client) -> Option<u64> {
    client.state.borrow().tracking.as_ref()?.redirect
}

/// Tells a client that the target of its invalidations has gone, unless it has chosen another.
fn report_broken(client: &Client, redirect: u64) {
    let mut state = client.state.borrow_mut();
    let is_resp3 = state.session.protocol() == Protocol::Resp3;
    let tracking = state.tracking.as_mut().filter(|it| it.redirect == Some(redirect));
    let Some(tracking) = tracking else { return };
    tracking.is_redirect_broken = true;
    drop(state);
    if is_resp3 {
        client.deliver_after_replies(&redirect_broken(redirect).into());
    }
}
