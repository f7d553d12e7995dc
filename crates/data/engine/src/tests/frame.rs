//! Tests of the WAL file format.

use proptest::prelude::*;

use super::*;
use crate::wal::frame::*;

const HEADER: WalHeader = WalHeader {
    format: FORMAT_WITHOUT_COMPRESSION,
    number: 7,
    previous: PreviousFile { number: 5, end: 900, is_synced: true },
    salt: 0xfeed,
};
const FIRST: Position = Position { term: 3, index: 1 << 40 };

fn changes() -> Vec<Change> {
    vec![
        put("key", "value"),
        Change::Remove(ColumnFamily::Expiry, Bytes::from_static(b"gone")),
        Change::Put(ColumnFamily::Meta, Bytes::from_static(b"m"), Bytes::new()),
    ]
}

fn last_change() -> Vec<Change> {
    vec![put("last", "")]
}

fn wal() -> Vec<u8> {
    let (mut wal, mut frame) = (HEADER.encode(), Vec::new());
    encode_frame(|body| encode_changes(&changes(), body), FIRST, 0, &HEADER, &mut frame);
    wal.append(&mut frame);
    encode_frame(
        |body| encode_changes(&last_change(), body),
        FIRST.next(),
        wal.len() as u64,
        &HEADER,
        &mut frame,
    );
    wal.append(&mut frame);
    wal
}

fn read(wal: &'static [u8]) -> (WalHeader, [Frame<'static>; 2]) {
    let header = WalHeader::decode(wal).unwrap();
    let first = Frame::read(&wal[HEADER_BYTES..], &header).unwrap();
    let last = Frame::read(&wal[HEADER_BYTES + first.len()..], &header).unwrap();
    let bodies = [first, last].map(|frame| frame.body(&Bytes::from_static(wal)).unwrap());
    assert_eq!(bodies.map(|body| decode_changes(body).unwrap()), [changes(), last_change()]);
    assert_eq!((first.synced_bytes, last.synced_bytes), (0, (HEADER_BYTES + first.len()) as u64));
    let other = WalHeader { salt: 0, ..header };
    assert_eq!(Frame::read(&wal[HEADER_BYTES..], &other), None, "wrong salt");
    (header, [first, last])
}

#[test]
fn the_encoding_matches_the_format_2_fixture() {
    let written = wal();
    let fixture = include_bytes!("../fixtures/wal-v2.bin");
    assert!(written == fixture, "{}", written.escape_ascii());
    let (header, frames) = read(fixture);
    assert_eq!(header, HEADER);
    assert_eq!(frames.map(|frame| frame.position), [FIRST, FIRST.next()]);
}

#[test]
fn format_1_is_still_readable() {
    let (header, frames) = read(include_bytes!("../fixtures/wal-v1.bin"));
    assert_eq!(header, WalHeader { format: 1, ..HEADER });
    assert_eq!(frames.map(|frame| frame.position), [Position::default(); 2]);
}

#[test]
fn a_truncated_or_corrupt_header_is_rejected() {
    let bytes = HEADER.encode();
    assert_eq!(bytes.len(), HEADER_BYTES);
    assert_eq!(WalHeader::decode(&bytes[..HEADER_BYTES - 1]), Err(WalHeaderError::Missing));
    assert_eq!(WalHeader::decode(&[0; HEADER_BYTES]), Err(WalHeaderError::Missing));
    for bit in 0..HEADER_BYTES * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(WalHeader::decode(&damaged), Err(WalHeaderError::Corrupt), "bit {bit}");
    }
}

#[test]
fn only_complete_frames_with_the_right_salt_are_found_after_corruption() {
    let wal = wal();
    let second = wal.len() as u64 - 40 - 11;
    assert_eq!(max_synced_bytes(&wal[HEADER_BYTES + 1..], &HEADER), second);
    let other = WalHeader { salt: HEADER.salt + 1, ..HEADER };
    assert_eq!(max_synced_bytes(&wal[HEADER_BYTES + 1..], &other), 0, "wrong salt");
    assert_eq!(max_synced_bytes(&wal[..wal.len() - 1], &HEADER), 0, "truncated");
}

proptest! {
    #[test]
    fn arbitrary_bytes_round_trip_or_are_rejected_without_panicking(body: Vec<u8>) {
        if let Some(changes) = decode_changes(Bytes::from(body.clone())) {
            let mut frame = Vec::new();
            encode_frame(|body| encode_changes(&changes, body), FIRST, 0, &HEADER, &mut frame);
            let frame = Bytes::from(frame);
            let read = Frame::read(&frame, &HEADER).and_then(|it| it.body(&frame));
            prop_assert_eq!(read.and_then(decode_changes), Some(changes));
        }
        max_synced_bytes(&body, &HEADER);
        seems_synced(&body);
    }
}
