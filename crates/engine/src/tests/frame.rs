//! The form of journals.

use proptest::prelude::*;

use super::super::frame::*;
use super::*;

const HEAD: Head = Head {
    format: FORMAT,
    number: 7,
    before: Before { number: 5, end: 900, is_on_disk: true },
    salt: 0xfeed,
};
const FIRST: Position = Position { term: 3, index: 1 << 40 };

fn changes() -> Vec<Change> {
    vec![
        put("key", "value"),
        Change::Remove(Table::Expiry, Bytes::from_static(b"gone")),
        Change::Put(Table::Meta, Bytes::from_static(b"m"), Bytes::new()),
    ]
}

fn last_change() -> Vec<Change> {
    vec![put("last", "")]
}

/// A journal with two frames, as it is on disk.
fn journal() -> Vec<u8> {
    let (mut journal, mut frame) = (HEAD.encode(), Vec::new());
    encode_frame(|body| encode_changes(&changes(), body), FIRST, 0, HEAD.salt, &mut frame);
    journal.append(&mut frame);
    encode_frame(
        |body| encode_changes(&last_change(), body),
        FIRST.next(),
        journal.len() as u64,
        HEAD.salt,
        &mut frame,
    );
    journal.append(&mut frame);
    journal
}

/// The head of a journal, and its two frames.
fn read(journal: &'static [u8]) -> (Head, [Frame<'static>; 2]) {
    let head = Head::decode(journal).unwrap();
    let first = Frame::read(&journal[HEAD_BYTES..], &head).unwrap();
    let last = Frame::read(&journal[HEAD_BYTES + first.len()..], &head).unwrap();
    let bodies = [first, last].map(|frame| Bytes::copy_from_slice(frame.body));
    assert_eq!(bodies.map(|body| decode_changes(body).unwrap()), [changes(), last_change()]);
    assert_eq!((first.on_disk, last.on_disk), (0, (HEAD_BYTES + first.len()) as u64));
    let other = Head { salt: 0, ..head };
    assert_eq!(Frame::read(&journal[HEAD_BYTES..], &other), None, "of another journal");
    (head, [first, last])
}

#[test]
fn the_form_of_a_journal_is_that_of_format_2() {
    let written = journal();
    let fixture = include_bytes!("../fixtures/journal-v2.bin");
    assert!(written == fixture, "{}", written.escape_ascii());
    let (head, frames) = read(fixture);
    assert_eq!(head, HEAD);
    assert_eq!(frames.map(|frame| frame.position), [FIRST, FIRST.next()]);
}

#[test]
fn a_journal_of_format_1_is_read() {
    let (head, frames) = read(include_bytes!("../fixtures/journal-v1.bin"));
    assert_eq!(head, Head { format: 1, ..HEAD });
    assert_eq!(frames.map(|frame| frame.position), [Position::default(); 2]);
}

#[test]
fn a_head_is_whole_or_refused() {
    let bytes = HEAD.encode();
    assert_eq!(bytes.len(), HEAD_BYTES);
    assert_eq!(Head::decode(&bytes[..HEAD_BYTES - 1]), Err(HeadError::Missing));
    assert_eq!(Head::decode(&[0; HEAD_BYTES]), Err(HeadError::Missing));
    for bit in 0..HEAD_BYTES * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(Head::decode(&damaged), Err(HeadError::Damaged), "bit {bit}");
    }
}

#[test]
fn later_frames_are_found_behind_damage_and_values_do_not_pass_for_them() {
    let journal = journal();
    let second = journal.len() as u64 - 40 - 11;
    assert_eq!(most_on_disk(&journal[HEAD_BYTES + 1..], &HEAD), second);
    let other = Head { salt: HEAD.salt + 1, ..HEAD };
    assert_eq!(most_on_disk(&journal[HEAD_BYTES + 1..], &other), 0, "another journal");
    assert_eq!(most_on_disk(&journal[..journal.len() - 1], &HEAD), 0, "cut");
}

proptest! {
    #[test]
    fn what_is_no_list_of_changes_is_refused_and_never_a_panic(body: Vec<u8>) {
        if let Some(changes) = decode_changes(Bytes::from(body.clone())) {
            let mut frame = Vec::new();
            encode_frame(|body| encode_changes(&changes, body), FIRST, 0, HEAD.salt, &mut frame);
            let read = Frame::read(&frame, &HEAD).map(|frame| Bytes::copy_from_slice(frame.body));
            prop_assert_eq!(read.and_then(decode_changes), Some(changes));
        }
        most_on_disk(&body, &HEAD);
        seems_synced(&body);
    }
}
