//! Tests of the WAL file format.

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

fn read(journal: &'static [u8]) -> (Head, [Frame<'static>; 2]) {
    let head = Head::decode(journal).unwrap();
    let first = Frame::read(&journal[HEAD_BYTES..], &head).unwrap();
    let last = Frame::read(&journal[HEAD_BYTES + first.len()..], &head).unwrap();
    let bodies = [first, last].map(|frame| Bytes::copy_from_slice(frame.body));
    assert_eq!(bodies.map(|body| decode_changes(body).unwrap()), [changes(), last_change()]);
    assert_eq!((first.on_disk, last.on_disk), (0, (HEAD_BYTES + first.len()) as u64));
    let other = Head { salt: 0, ..head };
    assert_eq!(Frame::read(&journal[HEAD_BYTES..], &other), None, "wrong salt");
    (head, [first, last])
}

#[test]
fn the_encoding_matches_the_format_2_fixture() {
    let written = journal();
    let fixture = include_bytes!("../fixtures/journal-v2.bin");
    assert!(written == fixture, "{}", written.escape_ascii());
    let (head, frames) = read(fixture);
    assert_eq!(head, HEAD);
    assert_eq!(frames.map(|frame| frame.position), [FIRST, FIRST.next()]);
}

#[test]
fn format_1_is_still_readable() {
    let (head, frames) = read(include_bytes!("../fixtures/journal-v1.bin"));
    assert_eq!(head, Head { format: 1, ..HEAD });
    assert_eq!(frames.map(|frame| frame.position), [Position::default(); 2]);
}

#[test]
fn a_truncated_or_corrupt_header_is_rejected() {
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
fn only_complete_frames_with_the_right_salt_are_found_after_corruption() {
    let journal = journal();
    let second = journal.len() as u64 - 40 - 11;
    assert_eq!(most_on_disk(&journal[HEAD_BYTES + 1..], &HEAD), second);
    let other = Head { salt: HEAD.salt + 1, ..HEAD };
    assert_eq!(most_on_disk(&journal[HEAD_BYTES + 1..], &other), 0, "wrong salt");
    assert_eq!(most_on_disk(&journal[..journal.len() - 1], &HEAD), 0, "truncated");
}

proptest! {
    #[test]
    fn arbitrary_bytes_round_trip_or_are_rejected_without_panicking(body: Vec<u8>) {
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
