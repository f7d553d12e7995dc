//! Pure. A pipeline that arrived over HTTP: its remaining commands, and the replies so far.

use bytes::{Bytes, BytesMut};
use resp::Decoded;
use tokio::sync::oneshot;

use crate::data::output::Output;

/// The replies to a pipeline exceed their limit.
#[derive(Debug)]
pub(crate) struct RepliesTooLarge;

/// Takes the place of a client's socket. If it is dropped early, its sender reports that.
pub(crate) struct SubmittedPipeline {
    commands: std::vec::IntoIter<Decoded>,
    body_bytes: usize,
    replies: BytesMut,
    max_reply_bytes: usize,
    sender: Option<oneshot::Sender<Result<Bytes, RepliesTooLarge>>>,
}

impl SubmittedPipeline {
    pub(crate) fn new(
        commands: Vec<Decoded>,
        body_bytes: usize,
        max_reply_bytes: usize,
        sender: oneshot::Sender<Result<Bytes, RepliesTooLarge>>,
    ) -> Self {
        let (commands, replies) = (commands.into_iter(), BytesMut::new());
        Self { commands, body_bytes, replies, max_reply_bytes, sender: Some(sender) }
    }

    pub(super) fn next_command(&mut self) -> Option<Decoded> {
        self.commands.next()
    }

    pub(super) fn discard_commands(&mut self) {
        self.commands = std::vec::IntoIter::default();
    }

    /// The memory that the pipeline holds, in bytes.
    pub(super) fn n_bytes(&self) -> usize {
        self.body_bytes + self.replies.len()
    }

    /// Takes the replies in `output`. `is_complete` says that every command that was started has
    /// its reply. After the last one, hands all replies to the submitter, who may have gone away.
    pub(super) fn collect(&mut self, output: &mut Output, is_complete: bool) {
        let Some(sender) = self.sender.take() else { return output.clear() };
        if self.replies.len() + output.len() > self.max_reply_bytes {
            self.discard_commands();
            let _ = sender.send(Err(RepliesTooLarge));
        } else {
            output.chunks().for_each(|chunk| self.replies.extend_from_slice(chunk));
            if is_complete && self.commands.as_slice().is_empty() {
                let _ = sender.send(Ok(self.replies.split().freeze()));
            } else {
                self.sender = Some(sender);
            }
        }
        output.clear();
    }
}
