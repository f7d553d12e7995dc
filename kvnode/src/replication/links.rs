//! Shell. Connections between the copies of a server. Each copy connects to all: what it says goes
//! over its own connections, what it hears comes over those of others.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{CopyId, Message, MessageType};
use engine::Staging;
use net::link::{Link, LinkError};
use net::{BoundedListener, StreamListener, connect_near};
use parking_lot::Mutex;
use shard_api::{Access, Secret};
use shell::blocking::{self, Interrupted};
use store::StoreError;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;

use super::storage::{CopyDisk, CopyFiles};
use super::wire::{Frame, Malformed, Report};
use crate::config::{Config, CopiesConfig, Seat};

/// Connections at a time; more would be no copies.
const MAX_CONNECTIONS: usize = 64;
/// After so long without a welcome or a report a connection is given up: it may be open on this
/// side alone.
const MAX_SILENCE: Duration = Duration::from_secs(2);
/// The same while files are sent, for which both sides wait for their disks.
pub(super) const MAX_FILL_SILENCE: Duration = Duration::from_secs(60);
/// Between two attempts to connect: at first, and at most.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(200));

/// What a copy hears of.
pub(super) enum Event {
    /// Another copy has said this.
    Said(Message),
    /// The same after its files.
    Staged(Message, Staging),
    /// On this host that copy answers, and takes frames.
    Met(String, CopyId, mpsc::UnboundedSender<Bytes>),
    Reported(String, Report),
    /// Nobody answers on this host any more.
    Left(String),
    /// So many percent of the files for that copy have arrived.
    Filling(CopyId, u8),
    /// All of them have, or that came to nothing.
    Filled(CopyId, bool),
    /// The process is to end.
    Stop,
    /// The server has answered its last command.
    Drained,
}

/// What all connections of a copy share.
pub(super) struct Links {
    id: CopyId,
    pub(super) seat: Seat,
    access: Access,
    pub(super) files: CopyFiles,
    /// Each one goes to all who have connected.
    pub(super) report: watch::Sender<Report>,
    /// Why the last files that were offered have been refused.
    pub(super) no_room: Mutex<Option<String>>,
    /// Told when another copy has connected: it may be one that was away.
    greeted: Notify,
    events: mpsc::UnboundedSender<Event>,
}

/// Why a connection is of no more use.
#[derive(Debug, thiserror::Error)]
pub(super) enum Broken {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("it refuses: {0}")]
    Refused(String),
    #[error("it does not answer in time")]
    Silent,
    #[error(transparent)]
    Read(#[from] StoreError),
    #[error(transparent)]
    Write(#[from] io::Error),
    #[error(transparent)]
    Interrupted(#[from] Interrupted),
}

impl Links {
    pub(super) fn new(
        config: &Config,
        copies: &CopiesConfig,
        disk: &CopyDisk,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        let (seat, access) = (copies.seat.clone(), config.access.clone());
        Self {
            id: disk.id(),
            seat,
            access,
            files: disk.files(),
            report: watch::Sender::default(),
            no_room: Mutex::default(),
            greeted: Notify::new(),
            events,
        }
    }

    pub(super) fn tell(&self, event: Event) {
        // The receiver lives as long as the process.
        let _ = self.events.send(event);
    }

    /// Connects to the copy of a host.
    pub(super) async fn greet(&self, host: &str, address: &str) -> Result<(Link, CopyId), Broken> {
        let stream =
            timeout(MAX_SILENCE, connect_near(address)).await.map_err(|_| Broken::Silent)?;
        let mut link = Link::near(stream.map_err(LinkError::from)?);
        let meant = Seat { group: self.seat.group, host: host.to_owned() };
        link.send(Frame::Greeting(meant, self.access.token.clone()).encode());
        match next(&mut link, MAX_SILENCE).await? {
            Frame::Welcome(copy) => Ok((link, copy)),
            _ => Err(Malformed.into()),
        }
    }

    /// Keeps a connection to the copy of a host.
    pub(super) async fn keep(self: Arc<Self>, host: String, address: String) {
        let (mut pause, mut is_told) = (BACKOFF.0, false);
        loop {
            match self.greet(&host, &address).await {
                Ok((mut link, copy)) => {
                    (pause, is_told) = (BACKOFF.0, false);
                    self.tell(Event::Met(host.clone(), copy, link.sender()));
                    while let Ok(Frame::Report(report)) = next(&mut link, MAX_SILENCE).await {
                        self.tell(Event::Reported(host.clone(), report));
                    }
                    self.tell(Event::Left(host.clone()));
                }
                Err(error @ (Broken::Refused(_) | Broken::Malformed(_))) if !is_told => {
                    is_told = true;
                    tracing::warn!(host, address, %error, "another copy cannot be used");
                }
                // A copy that is away for a moment is nothing to tell.
                Err(_) => {}
            }
            let _ = timeout(pause, self.greeted.notified()).await;
            pause = (pause * 2).min(BACKOFF.1);
        }
    }

    /// Hears what other copies say.
    pub(super) async fn listen(self: Arc<Self>, listener: StreamListener) {
        let mut listener = BoundedListener::new(listener, "copies", MAX_CONNECTIONS);
        loop {
            let (stream, slot) = listener.accept().await;
            let (links, mut link) = (Arc::clone(&self), Link::near(stream));
            tokio::spawn(async move {
                if let Err(error) = links.hear(&mut link).await {
                    tracing::debug!(%error, "a connection of another copy ended");
                    link.send(Frame::Refused(error.to_string()).encode());
                }
                drop(slot);
            });
        }
    }

    async fn hear(&self, link: &mut Link) -> Result<(), Broken> {
        if let Err(why) = admit(&next(link, MAX_SILENCE).await?, &self.seat, &self.access) {
            link.send(Frame::Refused(why.to_owned()).encode());
            return Ok(());
        }
        link.send(Frame::Welcome(self.id).encode());
        link.expect_records();
        self.greeted.notify_waiters();
        let mut report = self.report.subscribe();
        report.mark_changed();
        loop {
            let frame = tokio::select! {
                frame = link.next() => Frame::decode(frame?)?,
                Ok(()) = report.changed() => {
                    link.send(Frame::Report(*report.borrow_and_update()).encode());
                    continue;
                }
            };
            match frame {
                Frame::Said(message) if message.msg_type != MessageType::MsgSnapshot => {
                    self.tell(Event::Said(message));
                }
                Frame::Offer(n_bytes) => return self.take_files(link, n_bytes).await,
                _ => return Err(Malformed.into()),
            }
        }
    }

    async fn take_files(&self, link: &mut Link, n_bytes: u64) -> Result<(), Broken> {
        let files = self.files.clone();
        let staging = blocking::run(move || files.stage(n_bytes)).await?;
        *self.no_room.lock() = staging.as_ref().err().map(ToString::to_string);
        let mut staging = staging?;
        let message = loop {
            link.send(Frame::Taken.encode());
            match next(link, MAX_FILL_SILENCE).await? {
                Frame::Piece(piece) => {
                    staging = blocking::run(move || staging.add(piece).map(|()| staging)).await??;
                }
                Frame::Said(message) => break message,
                _ => return Err(Malformed.into()),
            }
        };
        let staging = blocking::run(move || staging.finish().map(|()| staging)).await??;
        self.tell(Event::Staged(message, staging));
        Ok(())
    }
}

/// The next frame, if it comes in time and is no refusal.
pub(super) async fn next(link: &mut Link, within: Duration) -> Result<Frame, Broken> {
    match Frame::decode(timeout(within, link.next()).await.map_err(|_| Broken::Silent)??)? {
        Frame::Refused(why) => Err(Broken::Refused(why)),
        frame => Ok(frame),
    }
}

/// Whether who sends this first may talk to the copy of this seat.
fn admit(first: &Frame, seat: &Seat, access: &Access) -> Result<(), &'static str> {
    match first {
        Frame::Greeting(_, token) if !access.admits(token.as_ref().map(Secret::reveal)) => {
            Err("it asks for another token; give all the same --token-file")
        }
        Frame::Greeting(meant, _) if meant == seat => Ok(()),
        Frame::Greeting(..) => Err("the copy of another server or host has this address"),
        _ => Err("a greeting comes first"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_of_others_are_refused_with_a_reason() {
        let token = |text: &str| Some(Secret::new(text.as_bytes()).expect("a token"));
        let access = Access { token: token("t0ken"), ..Access::default() };
        let seat = |group, host: &str| Seat { group, host: host.to_owned() };
        let admit = |frame| admit(&frame, &seat(5, "kv-0"), &access);
        assert_eq!(admit(Frame::Greeting(seat(5, "kv-0"), token("t0ken"))), Ok(()));
        for (frame, why) in [
            (Frame::Greeting(seat(5, "kv-0"), token("other")), "--token-file"),
            (Frame::Greeting(seat(5, "kv-0"), None), "--token-file"),
            (Frame::Greeting(seat(6, "kv-0"), token("t0ken")), "another server or host"),
            (Frame::Greeting(seat(5, "kv-1"), token("t0ken")), "another server or host"),
            (Frame::Taken, "a greeting"),
        ] {
            let refused = admit(frame).expect_err(why);
            assert!(refused.contains(why), "{refused}");
        }
    }
}
