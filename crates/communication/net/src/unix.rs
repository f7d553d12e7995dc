//! Shell. Unix sockets that accompany loopback listeners, to avoid the overhead of TCP. They use
//! Linux's abstract namespace, so their names disappear with the process.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustix::io::{Errno, writev};
use rustix::net::{Shutdown, shutdown};
use socket2::SockRef;
use tokio::io::AsyncWrite as _;
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::net::{UnixListener, UnixStream};

/// A Unix socket, registered with tokio as the two ends of a pipe. A task with write interest in a
/// Unix socket is woken whenever the peer reads. [`UnixStream`] always registers that interest;
/// this type does so only while the send buffer is full.
#[derive(Debug)]
pub struct Socket {
    pub(super) input: Receiver,
    blocked_writer: Option<Sender>,
}

fn name(address: SocketAddr) -> Option<String> {
    (cfg!(target_os = "linux") && address.ip().is_loopback()).then(|| format!("\0ringkv/{address}"))
}

/// Binds the Unix socket that accompanies the TCP listener at `address`, if possible.
pub(super) fn listen(address: SocketAddr) -> Option<UnixListener> {
    UnixListener::bind(name(address)?).ok()
}

/// Accepts a queued connection with a system call, or fails with `WouldBlock`.
pub(super) fn try_accept(listener: &UnixListener) -> io::Result<Socket> {
    let (socket, _) = SockRef::from(listener).accept()?;
    socket.set_nonblocking(true)?;
    Socket::new(UnixStream::from_std(socket.into())?)
}

/// Connects to the Unix socket for `address`. Returns `None` if another user owns it, because any
/// user can bind a name in the abstract namespace.
pub(super) async fn connect(address: SocketAddr) -> Option<Socket> {
    let stream = UnixStream::connect(name(address)?).await.ok()?;
    let is_own = stream.peer_cred().ok()?.uid() == rustix::process::geteuid().as_raw();
    Socket::new(stream).ok().filter(|_| is_own)
}

impl Socket {
    pub(super) fn new(stream: UnixStream) -> io::Result<Self> {
        Ok(Self {
            input: Receiver::from_owned_fd_unchecked(stream.into_std()?.into())?,
            blocked_writer: None,
        })
    }

    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let writer = match &mut self.blocked_writer {
            Some(writer) => writer,
            None => match writev(&self.input, slices) {
                Err(Errno::WOULDBLOCK) => {
                    let duplicate = self.input.as_fd().try_clone_to_owned()?;
                    self.blocked_writer.insert(Sender::from_owned_fd_unchecked(duplicate)?)
                }
                written => return Poll::Ready(Ok(written?)),
            },
        };
        let written = ready!(Pin::new(writer).poll_write_vectored(cx, slices));
        self.blocked_writer = None;
        Poll::Ready(written)
    }

    pub(super) fn shut_down(&self) -> io::Result<()> {
        Ok(shutdown(&self.input, Shutdown::Write)?)
    }
}
