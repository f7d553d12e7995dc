use bytes::{Bytes, BytesMut};
use resp::Protocol;
use resp::redis::Reply;

use super::super::output::Output;

fn push(output: &mut Output, batch: u64, released: u64, text: &str) {
    output.push(batch, released, |out| out.extend_from_slice(text.as_bytes()));
}

fn take(output: &mut Output, released: u64) -> String {
    let ready = output.ready(released).to_vec();
    output.consume(ready.len());
    String::from_utf8(ready).expect("text")
}

#[test]
fn replies_wait_for_their_batch_and_for_earlier_replies() {
    let mut output = Output::default();
    push(&mut output, 0, 0, "a");
    push(&mut output, 2, 0, "b");
    push(&mut output, 1, 0, "c");
    push(&mut output, 0, 0, "d");
    push(&mut output, 3, 0, "e");
    assert!(output.is_gated());
    assert_eq!(take(&mut output, 0), "a");
    assert_eq!(take(&mut output, 1), "");
    assert_eq!(take(&mut output, 2), "bcd");
    push(&mut output, 2, 2, "f");
    assert_eq!(take(&mut output, 2), "");
    assert_eq!(take(&mut output, 3), "ef");
    assert!(output.is_empty() && !output.is_gated());
    push(&mut output, 3, 3, "g");
    assert!(!output.is_gated());
    assert_eq!(take(&mut output, 3), "g");
}

#[test]
fn large_values_are_sent_without_a_copy_and_freed_afterwards() {
    let large = Bytes::from(vec![7; 1 << 20]);
    for protocol in [Protocol::Resp2, Protocol::Resp3, Protocol::Resp3WithResp2Nulls] {
        let pairs = vec![(Reply::text("x".repeat(1_000)), Reply::Null); 100];
        let reply = Reply::Array(vec![
            Reply::Map(pairs.clone()),
            Reply::Set(vec![Reply::Bulk(large.clone())]),
            Reply::Pairs(pairs.clone()),
            Reply::PairMap(pairs),
        ]);
        let mut expected = BytesMut::new();
        reply.encode(&mut expected, protocol);
        let mut output = Output::default();
        output.push_reply(0, 0, reply, protocol);
        push(&mut output, 1, 0, "gated");
        assert!(!large.is_unique());
        let mut sent = Vec::new();
        while let Some(piece) = output.ready(0).chunks(50_000).next().map(<[u8]>::to_vec) {
            output.consume(piece.len());
            sent.extend(piece);
        }
        assert!(sent == expected && large.is_unique());
        assert_eq!(take(&mut output, 1), "gated");
        assert_eq!(output.held_bytes(), 0);
    }
}

#[test]
fn output_can_be_consumed_partially() {
    let mut output = Output::default();
    push(&mut output, 1, 0, "abc");
    push(&mut output, 2, 0, "def");
    assert_eq!(output.ready(1), b"abc");
    output.consume(2);
    assert_eq!(output.ready(1), b"c");
    assert_eq!(output.ready(2), b"cdef");
    output.consume(3);
    assert_eq!(output.ready(2), b"f");
    assert_eq!(output.len(), 1);
}
