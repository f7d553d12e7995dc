//! Pure. The wire format of Raft messages. raft-rs's protobuf encoding is not safe to parse from
//! the network. Integers are big-endian; sizes in parentheses are in bytes.
//!
//! Header: type (1), reject flag (1); `to`, `from`, `term`, `log_term`, `index`, `commit`,
//! `commit_term` and `reject_hint` (8 each); context length (1) and context.
//!
//! An append continues with consecutive entries: type (1), context and data lengths (4 each),
//! context, data. The first entry of a term is preceded by [`NEXT_TERM`] (1) and the term (8).
//!
//! A snapshot continues with its index and term (8 each); the voters, learners, outgoing voters and
//! next learners, each as a count (1) and ids (8 each); the auto-leave flag (1); and its data.

use bytes::{Buf as _, BufMut as _, Bytes};
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType, Snapshot};

/// The message types that replicas exchange. All other types are local to a replica.
const KINDS: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgSnapshot,
];
const ENTRY_KINDS: [EntryType; 2] = [EntryType::EntryNormal, EntryType::EntryConfChangeV2];
const NEXT_TERM: u8 = 0xff;

/// An error from decoding a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The input ends prematurely.
    #[error("truncated Raft message")]
    Truncated,
    /// The input has an unknown type, an invalid field or trailing bytes.
    #[error("malformed Raft message")]
    Malformed,
}

/// Encodes a Raft message.
#[must_use]
pub fn encode(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    let rest = encode_start(message, &mut bytes);
    bytes.put_slice(&rest);
    bytes
}

/// Appends the start of a message's encoding to `bytes`, and returns the rest without copying it.
/// The rest is the data of the last entry, which is the only entry if it is large.
#[must_use]
pub fn encode_start(message: &Message, bytes: &mut Vec<u8>) -> Bytes {
    bytes.put_u8(message.get_msg_type() as u8);
    bytes.put_u8(u8::from(message.reject));
    for number in [
        message.to,
        message.from,
        message.term,
        message.log_term,
        message.index,
        message.commit,
        message.commit_term,
        message.reject_hint,
    ] {
        bytes.put_u64(number);
    }
    bytes.put_u8(u8::try_from(message.context.len()).unwrap_or(u8::MAX));
    bytes.put_slice(&message.context);
    if message.get_msg_type() == MessageType::MsgSnapshot {
        put_snapshot(bytes, message.get_snapshot());
        return Bytes::new();
    }
    let mut term = message.log_term;
    let mut rest = Bytes::new();
    for entry in message.entries.iter() {
        bytes.put_slice(&rest);
        if entry.term != term {
            term = entry.term;
            bytes.put_u8(NEXT_TERM);
            bytes.put_u64(term);
        }
        bytes.put_u8(entry.get_entry_type() as u8);
        bytes.put_u32(u32::try_from(entry.context.len()).unwrap_or(u32::MAX));
        bytes.put_u32(u32::try_from(entry.data.len()).unwrap_or(u32::MAX));
        bytes.put_slice(&entry.context);
        rest = entry.data.clone();
    }
    rest
}

fn put_snapshot(bytes: &mut Vec<u8>, snapshot: &Snapshot) {
    let metadata = snapshot.get_metadata();
    bytes.put_u64(metadata.index);
    bytes.put_u64(metadata.term);
    put_members(bytes, metadata.get_conf_state());
    bytes.put_slice(&snapshot.data);
}

fn put_members(bytes: &mut Vec<u8>, members: &ConfState) {
    let id_lists =
        [&members.voters, &members.learners, &members.voters_outgoing, &members.learners_next];
    for ids in id_lists {
        bytes.put_u8(u8::try_from(ids.len()).unwrap_or(u8::MAX));
        ids.iter().for_each(|id| bytes.put_u64(*id));
    }
    bytes.put_u8(u8::from(members.auto_leave));
}

/// Encodes a group's membership.
#[must_use]
pub fn encode_members(members: &ConfState) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_members(&mut bytes, members);
    bytes
}

/// Decodes the output of [`encode_members`].
///
/// # Errors
/// Fails if `bytes` is truncated or malformed.
pub fn decode_members(mut bytes: Bytes) -> Result<ConfState, MessageError> {
    let members = take_members(&mut bytes)?;
    if bytes.has_remaining() { Err(MessageError::Malformed) } else { Ok(members) }
}

/// Decodes the output of [`encode`].
///
/// # Errors
/// Fails if `bytes` is truncated or malformed.
pub fn decode(mut bytes: Bytes) -> Result<Message, MessageError> {
    let truncated = |_| MessageError::Truncated;
    let kind = bytes.try_get_u8().map_err(truncated)?;
    let kind = KINDS.into_iter().find(|it| *it as u8 == kind).ok_or(MessageError::Malformed)?;
    let reject = flag(&mut bytes)?;
    let mut number = || bytes.try_get_u64().map_err(truncated);
    let mut message = Message {
        reject,
        to: number()?,
        from: number()?,
        term: number()?,
        log_term: number()?,
        index: number()?,
        commit: number()?,
        commit_term: number()?,
        reject_hint: number()?,
        ..Message::default()
    };
    message.set_msg_type(kind);
    let n_context_bytes = usize::from(bytes.try_get_u8().map_err(truncated)?);
    message.context = take(&mut bytes, n_context_bytes)?;
    match kind {
        MessageType::MsgAppend => message.entries = entries(bytes, &message)?.into(),
        MessageType::MsgSnapshot => message.set_snapshot(decode_snapshot(bytes)?),
        _ if bytes.has_remaining() => return Err(MessageError::Malformed),
        _ => {}
    }
    Ok(message)
}

fn flag(bytes: &mut Bytes) -> Result<bool, MessageError> {
    match bytes.try_get_u8().map_err(|_| MessageError::Truncated)? {
        flag @ 0..=1 => Ok(flag == 1),
        _ => Err(MessageError::Malformed),
    }
}

fn decode_snapshot(mut bytes: Bytes) -> Result<Snapshot, MessageError> {
    let truncated = |_| MessageError::Truncated;
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = bytes.try_get_u64().map_err(truncated)?;
    metadata.term = bytes.try_get_u64().map_err(truncated)?;
    metadata.set_conf_state(take_members(&mut bytes)?);
    snapshot.data = bytes;
    Ok(snapshot)
}

fn take_members(bytes: &mut Bytes) -> Result<ConfState, MessageError> {
    let truncated = |_| MessageError::Truncated;
    let mut ids = || {
        let n_replicas = bytes.try_get_u8().map_err(truncated)?;
        (0..n_replicas)
            .map(|_| bytes.try_get_u64().map_err(truncated))
            .collect::<Result<Vec<_>, _>>()
    };
    let members = ConfState {
        voters: ids()?,
        learners: ids()?,
        voters_outgoing: ids()?,
        learners_next: ids()?,
        ..ConfState::default()
    };
    Ok(ConfState { auto_leave: flag(bytes)?, ..members })
}

fn entries(mut bytes: Bytes, message: &Message) -> Result<Vec<Entry>, MessageError> {
    let truncated = |_| MessageError::Truncated;
    let (mut entries, mut term, mut index) = (Vec::new(), message.log_term, message.index);
    while bytes.has_remaining() {
        let mut kind = bytes.try_get_u8().map_err(truncated)?;
        if kind == NEXT_TERM {
            let next = bytes.try_get_u64().map_err(truncated)?;
            if next <= term || next > message.term {
                return Err(MessageError::Malformed);
            }
            term = next;
            kind = bytes.try_get_u8().map_err(truncated)?;
        }
        let kind = ENTRY_KINDS.into_iter().find(|it| *it as u8 == kind);
        index = index.checked_add(1).ok_or(MessageError::Malformed)?;
        let mut entry = Entry { term, index, ..Entry::default() };
        entry.set_entry_type(kind.ok_or(MessageError::Malformed)?);
        let n_context_bytes = bytes.try_get_u32().map_err(truncated)? as usize;
        let n_data_bytes = bytes.try_get_u32().map_err(truncated)? as usize;
        entry.context = take(&mut bytes, n_context_bytes)?;
        entry.data = take(&mut bytes, n_data_bytes)?;
        entries.push(entry);
    }
    Ok(entries)
}

fn take(bytes: &mut Bytes, n_bytes: usize) -> Result<Bytes, MessageError> {
    let is_available = n_bytes <= bytes.len();
    if is_available { Ok(bytes.split_to(n_bytes)) } else { Err(MessageError::Truncated) }
}
