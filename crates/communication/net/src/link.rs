//! Shell. A connection that carries frames, each preceded by its length as a big-endian `u32`.
//! Handoffs and replication use it.
//!
//! A separate task writes the frames, so receiving continues even if the peer does not read. The
//! send queue has no limit of its own: each protocol limits the data that it has in flight.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use crate::{Stream, TcpStream};

/// The size of the length prefix.
pub const LENGTH_BYTES: usize = 4;
/// The frame size limit after [`Link::allow_long_frames`]. It is this high because neither a record
/// in a handoff nor a write batch between replicas is split across frames.
pub const MAX_FRAME_BYTES: usize = 640 << 20;
/// The longest frame before the handshake, which limits an unauthenticated peer's memory use.
pub const MAX_SHORT_FRAME_BYTES: usize = 2 << 20;
/// The largest single read, and the largest buffer that is kept for the next frame.
const MAX_READ_BYTES: usize = 1 << 20;

/// Why a link failed.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The peer closed the connection.
    #[error("the connection was closed")]
    Closed,
    /// Reading failed.
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    /// A frame is too long, or its content is invalid.
    #[error("protocol violation by the peer: {0}")]
    Protocol(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// A frame announces more bytes than the receiver accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a frame of {length} bytes is over the limit of {limit}")]
pub struct FrameTooLong {
    length: usize,
    limit: usize,
}

impl From<FrameTooLong> for LinkError {
    fn from(error: FrameTooLong) -> Self {
        Self::Protocol(error.into())
    }
}

/// The length, without the prefix, of the frame at the start of the buffer. `None` if the prefix
/// is incomplete.
///
/// # Errors
/// The length exceeds `limit`.
pub fn frame_len(buffer: &[u8], limit: usize) -> Result<Option<usize>, FrameTooLong> {
    let Some(prefix) = buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = usize::try_from(u32::from_be_bytes(*prefix)).unwrap_or(usize::MAX);
    if length > limit { Err(FrameTooLong { length, limit }) } else { Ok(Some(length)) }
}

/// Fills in the prefix of a frame whose first [`LENGTH_BYTES`] were reserved for it.
pub fn set_frame_len(frame: &mut [u8]) {
    if let Some((prefix, content)) = frame.split_first_chunk_mut::<LENGTH_BYTES>() {
        *prefix = u32::try_from(content.len()).unwrap_or(u32::MAX).to_be_bytes();
    }
}

/// A bidirectional, framed connection.
pub struct Link {
    reader: Box<dyn AsyncRead + Send + Sync + Unpin>,
    buffer: BytesMut,
    max_frame_bytes: usize,
    sender: mpsc::UnboundedSender<Bytes>,
    writing: AbortHandle,
}

impl Link {
    /// A link over plaintext TCP. It must be created inside a runtime.
    pub fn new(stream: TcpStream) -> Self {
        Self::from_halves(stream.into_split())
    }

    /// A link over any [`Stream`]. It must be created inside a runtime.
    pub fn from_stream(stream: Stream) -> Self {
        match stream {
            Stream::Tcp(stream) => Self::new(stream),
            stream => Self::from_halves(tokio::io::split(stream)),
        }
    }

    fn from_halves<R, W>((from, writer): (R, W)) -> Self
    where
        R: AsyncRead + Send + Sync + Unpin + 'static,
        W: AsyncWrite + Send + Unpin + 'static,
    {
        let reader = Box::new(from);
        let (sender, frames) = mpsc::unbounded_channel();
        let writing = shell::task::spawn(write(writer, frames)).abort_handle();
        Self {
            reader,
            buffer: BytesMut::new(),
            max_frame_bytes: MAX_SHORT_FRAME_BYTES,
            sender,
            writing,
        }
    }

    /// Raises the frame size limit to [`MAX_FRAME_BYTES`]. Call it once the handshake has
    /// succeeded.
    pub const fn allow_long_frames(&mut self) {
        self.max_frame_bytes = MAX_FRAME_BYTES;
    }

    /// Queues a frame, which must include its length prefix. Failures surface on the next read.
    pub fn send(&self, frame: Bytes) {
        let _ = self.sender.send(frame);
    }

    /// Returns a handle with which other tasks can queue frames.
    pub fn sender(&self) -> mpsc::UnboundedSender<Bytes> {
        self.sender.clone()
    }

    /// Closes the connection and frees the queued frames. A link that is merely dropped keeps them
    /// until the peer has read them.
    pub fn abort(self) {
        self.writing.abort();
    }

    /// Returns the next frame without its length prefix. Cancel safe.
    pub async fn next(&mut self) -> Result<Bytes, LinkError> {
        loop {
            if let Some(frame) = self.take_buffered_frame()? {
                return Ok(frame);
            }
            self.read().await?;
        }
    }

    /// Returns the length of the next frame, without allocating for it. Cancel safe.
    pub async fn next_len(&mut self) -> Result<usize, LinkError> {
        loop {
            if let Some(length) = frame_len(&self.buffer, self.max_frame_bytes)? {
                return Ok(length);
            }
            self.read().await?;
        }
    }

    /// How many bytes of the next frame have arrived.
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Reads no further than the next frame's length prefix. Each frame thus starts in its own
    /// buffer, and records are never copied between buffers.
    async fn read(&mut self) -> Result<(), LinkError> {
        let frame = frame_len(&self.buffer, self.max_frame_bytes)?;
        // This frame's prefix and, once its length is known, its content and the next prefix.
        let end = LENGTH_BYTES + frame.map_or(0, |length| length + LENGTH_BYTES);
        let n_missing = end.saturating_sub(self.buffer.len());
        // A buffer that grew in steps would need twice the frame's size while it is moved.
        self.buffer.reserve(n_missing);
        let n_bytes = n_missing.min(MAX_READ_BYTES);
        match self.reader.read_buf(&mut (&mut self.buffer).limit(n_bytes)).await? {
            0 => Err(LinkError::Closed),
            _ => Ok(()),
        }
    }

    fn take_buffered_frame(&mut self) -> Result<Option<Bytes>, LinkError> {
        let Some(length) = frame_len(&self.buffer, self.max_frame_bytes)? else { return Ok(None) };
        if self.buffer.len() < LENGTH_BYTES + length {
            return Ok(None);
        }
        self.buffer.advance(LENGTH_BYTES);
        let frame = self.buffer.split_to(length).freeze();
        if length > MAX_READ_BYTES {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        Ok(Some(frame))
    }
}

/// Writes frames until all senders are dropped and the queue is empty, or until a write fails.
async fn write(mut writer: impl AsyncWrite + Unpin, mut frames: mpsc::UnboundedReceiver<Bytes>) {
    while let Some(frame) = frames.recv().await {
        let written = async {
            writer.write_all(&frame).await?;
            writer.flush().await
        };
        if let Err(error) = written.await {
            tracing::debug!(%error, "cannot write to a peer");
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TcpListener;

    /// Sends a first frame that announces this length, and returns the length received.
    async fn receive(announced: usize, allows_long_frames: bool) -> Result<usize, LinkError> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let peer = TcpStream::connect(listener.local_addr()?).await?;
        let mut link = Link::new(listener.accept().await?.0);
        if allows_long_frames {
            link.allow_long_frames();
        }
        let length = u32::try_from(announced).expect("a length");
        let peer = Link::new(peer);
        peer.send(Bytes::copy_from_slice(&length.to_be_bytes()));
        peer.send(Bytes::from(vec![0; announced.min(MAX_SHORT_FRAME_BYTES + 1)]));
        link.next().await.map(|frame| frame.len())
    }

    #[test]
    fn frame_length_is_limited() {
        let head = |length: usize| u32::try_from(length).unwrap().to_be_bytes();
        for limit in [MAX_SHORT_FRAME_BYTES, MAX_FRAME_BYTES] {
            assert_eq!(frame_len(&head(limit), limit), Ok(Some(limit)));
            let too_long = FrameTooLong { length: limit + 1, limit };
            assert_eq!(frame_len(&head(limit + 1), limit), Err(too_long));
        }
        assert_eq!(frame_len(&head(5)[..3], MAX_FRAME_BYTES), Ok(None));
    }

    #[tokio::test]
    async fn an_aborted_link_frees_the_frames_that_its_peer_does_not_read() {
        let (stream, _peer) = tokio::io::duplex(1);
        let link = Link::from_halves(tokio::io::split(stream));
        let frames = link.sender();
        let frame = Bytes::from(vec![0; 100]);
        link.send(frame.clone());
        link.abort();
        frames.closed().await;
        assert!(frame.is_unique());
    }

    #[tokio::test]
    async fn a_link_does_not_keep_the_buffer_of_a_long_frame() {
        let (writer, reader) = tokio::io::duplex(MAX_READ_BYTES);
        let mut link = Link::from_halves((reader, writer));
        for length in [MAX_SHORT_FRAME_BYTES, 1] {
            let mut frame = vec![7; LENGTH_BYTES + length];
            set_frame_len(&mut frame);
            link.send(frame.into());
        }
        assert!(link.next().await.unwrap().is_unique());
        assert_eq!(link.next().await.unwrap(), [7][..]);
    }

    #[tokio::test]
    async fn long_frames_are_rejected_before_the_handshake() {
        let limit = MAX_SHORT_FRAME_BYTES;
        assert_eq!(receive(limit, false).await.expect("accepted"), limit);
        let refused = receive(limit + 1, false).await;
        assert!(
            matches!(refused, Err(LinkError::Protocol(ref error)) if error.is::<FrameTooLong>()),
            "{refused:?}"
        );
        assert_eq!(receive(limit + 1, true).await.expect("accepted"), limit + 1);
    }
}
