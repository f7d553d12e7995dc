//! Pure. Fuzzes the RESP decoders and encoders with arbitrary bytes, split into arbitrary chunks.

use bytes::{Bytes, BytesMut};
use resp::{
    Command, CommandDecoder, Decoded, Limits, Protocol, ProtocolError, ReplyDecoder, Value,
};

/// Small enough for a short input to exceed each limit.
const LIMITS: Limits = Limits {
    max_args: 8,
    max_bulk_bytes: 16,
    max_inline_bytes: 32,
    max_command_bytes: 64,
    max_reply_depth: 4,
    max_reply_bytes: 64,
};

/// Decodes the input as a pipeline. Each command must re-encode to exactly its own frame.
pub(crate) fn command_decode(stream: &[u8]) {
    let mut decoder = CommandDecoder::new(Limits::default());
    let mut buffer = BytesMut::from(stream);
    while let Ok(Some(decoded)) = decoder.decode(&mut buffer) {
        match decoded {
            Decoded::Command(command) => {
                let args: Vec<_> = command.args().collect();
                assert!(!args.is_empty() && args.len() == command.len());
                assert_eq!(Command::new(&args).raw(), command.raw(), "the frame must be canonical");
                check_standalone(&command);
            }
            Decoded::Rejected(error) => assert!(!error.to_string().is_empty()),
        }
    }
}

/// Checks that the command's frame also decodes to that command outside the pipeline.
fn check_standalone(command: &Command) {
    let mut decoder = CommandDecoder::new(Limits::default());
    let mut buffer = BytesMut::from(command.raw().as_ref());
    assert_eq!(decoder.decode(&mut buffer), Ok(Some(Decoded::Command(command.clone()))));
    assert!(buffer.is_empty());
}

/// Checks that decoding commands in chunks gives the same results and errors as decoding them at
/// once. The first four bytes of the input are the chunk sizes, used in rotation.
pub(crate) fn command_split(input: &[u8]) {
    let Some((sizes, stream)) = input.split_at_checked(4) else { return };
    let decode = |chunks: &mut dyn Iterator<Item = &[u8]>| {
        let mut decoder = CommandDecoder::new(LIMITS);
        // The buffer may exceed the command size limit by one header before the command is
        // rejected.
        decode_all(chunks, LIMITS.max_command_bytes + 32, |buffer| decoder.decode(buffer))
    };
    let whole = decode(&mut [stream].into_iter());
    assert_eq!(decode(&mut stream.chunks(1)), whole);
    let mut rest = stream;
    let mut chunks = sizes.iter().cycle().map_while(|size| {
        let (chunk, after) = rest.split_at(rest.len().min(usize::from(*size) + 1));
        rest = after;
        (!chunk.is_empty()).then_some(chunk)
    });
    assert_eq!(decode(&mut chunks), whole);
}

/// Checks that decoding replies in chunks gives the same frames as decoding them at once, and that
/// each frame is one value. The first byte of the input sets the chunk size.
pub(crate) fn reply_decode(input: &[u8]) {
    let Some((size, stream)) = input.split_first() else { return };
    let decode = |chunks: &mut dyn Iterator<Item = &[u8]>| {
        let mut decoder = ReplyDecoder::new(Limits::default());
        decode_all(chunks, usize::MAX, |buffer| decoder.decode(buffer))
    };
    let (replies, error) = decode(&mut [stream].into_iter());
    let in_chunks = decode(&mut stream.chunks(usize::from(*size) + 1));
    assert_eq!(in_chunks, (replies.clone(), error));
    assert!(stream.starts_with(&replies.concat()));
    for reply in &replies {
        let parsed = Value::parse(reply);
        let is_expected = matches!(parsed, Ok(_) | Err(ProtocolError::InvalidScalar { .. }));
        assert!(is_expected, "{parsed:?} of {}", reply.escape_ascii());
    }
}

/// Decodes the chunks up to the first error, and checks the size of the undecoded remainder.
fn decode_all<T>(
    chunks: &mut dyn Iterator<Item = &[u8]>,
    max_buffered_bytes: usize,
    mut decode: impl FnMut(&mut BytesMut) -> Result<Option<T>, ProtocolError>,
) -> (Vec<T>, Option<ProtocolError>) {
    let (mut buffer, mut decoded) = (BytesMut::new(), Vec::new());
    for chunk in chunks {
        buffer.extend_from_slice(chunk);
        loop {
            match decode(&mut buffer) {
                Ok(Some(item)) => decoded.push(item),
                Ok(None) => break,
                Err(error) => return (decoded, Some(error)),
            }
        }
        assert!(buffer.len() <= max_buffered_bytes, "the decoder buffers too many bytes");
    }
    (decoded, None)
}

/// Checks that a parsed value round-trips in RESP3, and encodes to exactly one reply in RESP2 too.
pub(crate) fn value_roundtrip(frame: &[u8]) {
    let Ok(value) = Value::parse(&Bytes::copy_from_slice(frame)) else { return };
    let written = write(&value, Protocol::Resp3);
    let reparsed = Value::parse(&written).expect("an encoded value can be parsed");
    // Compare bytes, because NaN is not equal to itself and RESP3 merges the two nulls of RESP2.
    assert_eq!(write(&reparsed, Protocol::Resp3), written);
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let written = write(&value, protocol);
        let mut buffer = BytesMut::from(written.as_ref());
        let reply = ReplyDecoder::new(Limits::default()).decode(&mut buffer);
        assert_eq!(reply, Ok(Some(written)));
    }
}

fn write(value: &Value, protocol: Protocol) -> Bytes {
    let mut out = BytesMut::new();
    value.encode(&mut out, protocol);
    out.freeze()
}
