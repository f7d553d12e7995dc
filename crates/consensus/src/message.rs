//! Pure. Messages between copies as bytes, since the library's own form is not safe to read from
//! others. Numbers are big-endian.
//!
//! Kind (1) and whether it refuses (1); then, of 8 bytes each: to, from, term, term before the
//! entries, index before them, commit, its term, and the hint of a refusal; the length of the
//! context (1) and that.
//!
//! Entries follow up to the end. Of each: kind (1), the lengths of context and data (4 each), both.
//! They follow each other, and a change of term is an entry as well: kind [`NEXT_TERM`] (1) and the
//! term (8).
//!
//! A message with tables has their index and term (8 each), the voters, those that only follow,
//! former voters and those that will only follow (their number (1) and 8 each), whether the group
//! leaves former voters behind by itself (1), and up to the end how to get the tables.

use bytes::{Buf as _, BufMut as _, Bytes};
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType, Snapshot};

/// What copies say to each other; everything else stays within one.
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

/// Bytes that are no message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// It ends before it should.
    #[error("a message of another copy is cut short")]
    Truncated,
    /// Such a message is not sent, or not with entries.
    #[error("a message of another copy has impossible content")]
    Impossible,
}

/// The message as bytes.
#[must_use]
pub fn encode(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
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
        put_tables(&mut bytes, message.get_snapshot());
        return bytes;
    }
    let mut term = message.log_term;
    for entry in message.entries.iter() {
        if entry.term != term {
            term = entry.term;
            bytes.put_u8(NEXT_TERM);
            bytes.put_u64(term);
        }
        bytes.put_u8(entry.get_entry_type() as u8);
        bytes.put_u32(u32::try_from(entry.context.len()).unwrap_or(u32::MAX));
        bytes.put_u32(u32::try_from(entry.data.len()).unwrap_or(u32::MAX));
        bytes.put_slice(&entry.context);
        bytes.put_slice(&entry.data);
    }
    bytes
}

fn put_tables(bytes: &mut Vec<u8>, tables: &Snapshot) {
    let about = tables.get_metadata();
    bytes.put_u64(about.index);
    bytes.put_u64(about.term);
    put_members(bytes, about.get_conf_state());
    bytes.put_slice(&tables.data);
}

fn put_members(bytes: &mut Vec<u8>, members: &ConfState) {
    let groups =
        [&members.voters, &members.learners, &members.voters_outgoing, &members.learners_next];
    for group in groups {
        bytes.put_u8(u8::try_from(group.len()).unwrap_or(u8::MAX));
        group.iter().for_each(|id| bytes.put_u64(*id));
    }
    bytes.put_u8(u8::from(members.auto_leave));
}

/// Who belongs to a group, as bytes.
#[must_use]
pub fn encode_members(members: &ConfState) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_members(&mut bytes, members);
    bytes
}

/// Reads what [`encode_members`] gave.
///
/// # Errors
/// It is something else.
pub fn decode_members(mut bytes: Bytes) -> Result<ConfState, MessageError> {
    let members = take_members(&mut bytes)?;
    if bytes.has_remaining() { Err(MessageError::Impossible) } else { Ok(members) }
}

/// Reads what [`encode`] gave.
///
/// # Errors
/// It is something else.
pub fn decode(mut bytes: Bytes) -> Result<Message, MessageError> {
    let cut = |_| MessageError::Truncated;
    let kind = bytes.try_get_u8().map_err(cut)?;
    let kind = KINDS.into_iter().find(|it| *it as u8 == kind).ok_or(MessageError::Impossible)?;
    let reject = flag(&mut bytes)?;
    let mut number = || bytes.try_get_u64().map_err(cut);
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
    let n_context_bytes = usize::from(bytes.try_get_u8().map_err(cut)?);
    message.context = take(&mut bytes, n_context_bytes)?;
    match kind {
        MessageType::MsgAppend => message.entries = entries(bytes, &message)?.into(),
        MessageType::MsgSnapshot => message.set_snapshot(tables(bytes)?),
        _ if bytes.has_remaining() => return Err(MessageError::Impossible),
        _ => {}
    }
    Ok(message)
}

fn flag(bytes: &mut Bytes) -> Result<bool, MessageError> {
    match bytes.try_get_u8().map_err(|_| MessageError::Truncated)? {
        flag @ 0..=1 => Ok(flag == 1),
        _ => Err(MessageError::Impossible),
    }
}

fn tables(mut bytes: Bytes) -> Result<Snapshot, MessageError> {
    let cut = |_| MessageError::Truncated;
    let mut tables = Snapshot::default();
    let about = tables.mut_metadata();
    about.index = bytes.try_get_u64().map_err(cut)?;
    about.term = bytes.try_get_u64().map_err(cut)?;
    about.set_conf_state(take_members(&mut bytes)?);
    tables.data = bytes;
    Ok(tables)
}

fn take_members(bytes: &mut Bytes) -> Result<ConfState, MessageError> {
    let cut = |_| MessageError::Truncated;
    let mut group = || {
        let n_copies = bytes.try_get_u8().map_err(cut)?;
        (0..n_copies).map(|_| bytes.try_get_u64().map_err(cut)).collect::<Result<Vec<_>, _>>()
    };
    let members = ConfState {
        voters: group()?,
        learners: group()?,
        voters_outgoing: group()?,
        learners_next: group()?,
        ..ConfState::default()
    };
    Ok(ConfState { auto_leave: flag(bytes)?, ..members })
}

fn entries(mut bytes: Bytes, message: &Message) -> Result<Vec<Entry>, MessageError> {
    let cut = |_| MessageError::Truncated;
    let (mut entries, mut term, mut index) = (Vec::new(), message.log_term, message.index);
    while bytes.has_remaining() {
        let mut kind = bytes.try_get_u8().map_err(cut)?;
        if kind == NEXT_TERM {
            let next = bytes.try_get_u64().map_err(cut)?;
            if next <= term || next > message.term {
                return Err(MessageError::Impossible);
            }
            term = next;
            kind = bytes.try_get_u8().map_err(cut)?;
        }
        let kind = ENTRY_KINDS.into_iter().find(|it| *it as u8 == kind);
        index = index.checked_add(1).ok_or(MessageError::Impossible)?;
        let mut entry = Entry { term, index, ..Entry::default() };
        entry.set_entry_type(kind.ok_or(MessageError::Impossible)?);
        let n_context_bytes = bytes.try_get_u32().map_err(cut)? as usize;
        let n_data_bytes = bytes.try_get_u32().map_err(cut)? as usize;
        entry.context = take(&mut bytes, n_context_bytes)?;
        entry.data = take(&mut bytes, n_data_bytes)?;
        entries.push(entry);
    }
    Ok(entries)
}

fn take(bytes: &mut Bytes, n_bytes: usize) -> Result<Bytes, MessageError> {
    let is_there = n_bytes <= bytes.len();
    if is_there { Ok(bytes.split_to(n_bytes)) } else { Err(MessageError::Truncated) }
}
