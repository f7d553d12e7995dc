//! Tests of one real shard against a scripted peer, which can pause a handoff at any step.

mod source;
mod target;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use bytes::{Buf as _, Bytes, BytesMut};
use handoff::{HandoffId, HandoffTerms, Incarnation, Shard};
use net::link::{LENGTH_BYTES, MAX_FRAME_BYTES, frame_len};
use ring::RangeSet;

use crate::tests::cluster::terms;

const ID: HandoffId = HandoffId(7);
const EPOCH: u64 = 5;

fn fake_peer() -> Shard {
    Shard { name: "x".to_owned(), incarnation: Incarnation(0x99) }
}

/// Returns the terms of a handoff with the scripted peer.
fn fake_peer_terms(ranges: &RangeSet) -> HandoffTerms {
    terms(fake_peer(), ranges, EPOCH)
}

/// The test's end of a connection.
struct Peer {
    stream: TcpStream,
    buffer: BytesMut,
}

impl Peer {
    fn new(stream: TcpStream) -> Self {
        Self { stream, buffer: BytesMut::new() }
    }

    fn send(&mut self, frame: &Bytes) {
        // If the shard has closed the connection, the next read shows it.
        let _ = self.stream.write_all(frame);
    }

    /// Returns the next frame, or `None` if the shard has closed the connection.
    fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(length) = frame_len(&self.buffer, MAX_FRAME_BYTES).unwrap()
                && self.buffer.len() >= LENGTH_BYTES + length
            {
                self.buffer.advance(LENGTH_BYTES);
                return Some(self.buffer.split_to(length).freeze());
            }
            let mut chunk = [0; 65_536];
            match self.stream.read(&mut chunk) {
                Ok(0) | Err(_) => return None,
                Ok(n_read) => self.buffer.extend_from_slice(&chunk[..n_read]),
            }
        }
    }
}
