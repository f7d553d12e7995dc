use resp::Command;
use resp::commands::{Id, lookup};
use resp::redis::Glob;
use ring::{Point, RangeSet, RingRange};
use router_protocol::{MAX_FLUSH_RANGES, flush};

use super::{Chunk, ChunkKind, ScanOptions};

const LOW: &str = "00000000000000000000000000000010";
const HIGH: &str = "000000000000000000000000000000ff";

fn command(line: &str) -> Command {
    Command::new(&line.split(' ').map(|arg| arg.trim_matches('\'')).collect::<Vec<_>>())
}

fn parse(line: &str) -> Result<Chunk, String> {
    let command = command(line);
    let id = lookup(command.name()).expect("a known command").id;
    Chunk::parse(id, &command).map_err(|error| error.to_string())
}

#[test]
fn parses_chunk_commands() {
    let range = RingRange::new(Point(0x10), Point(0xff)).expect("a range");
    let expect = |line: &str, limit, kind| {
        assert_eq!(parse(line), Ok(Chunk { range, limit, kind }), "{line}");
    };
    expect(&format!("RINGKV.COUNT {LOW} {HIGH} 7"), 7, ChunkKind::Count);
    let flush = |all_databases| ChunkKind::Flush { all_databases, more: RangeSet::default() };
    expect(&format!("RINGKV.FLUSH {LOW} {HIGH} 1"), 1, flush(false));
    expect(&format!("RINGKV.FLUSH {LOW} {HIGH} 1 ALL"), 1, flush(true));
    let all = ScanOptions::default();
    expect(&format!("RINGKV.SCAN {LOW} {HIGH} 5"), 5, ChunkKind::Keys(all.clone()));
    expect(&format!("RINGKV.SCAN {LOW} {HIGH} 5 MATCH *"), 5, ChunkKind::Keys(all));
    let options = ScanOptions { pattern: Some(Glob::new(b"a?")), kind: Some("hash") };
    expect(&format!("RINGKV.SCAN {LOW} {HIGH} 5 TYPE hash MATCH a?"), 5, ChunkKind::Keys(options));

    let refuse = |line: &str, reason: &str| {
        assert!(parse(line).is_err_and(|e| e.contains(reason)), "{line}");
    };
    refuse(&format!("RINGKV.COUNT {HIGH} {LOW} 7"), "a range must be");
    refuse(&format!("RINGKV.COUNT {LOW} 12 7"), "a range must be");
    refuse(&format!("RINGKV.COUNT {LOW} {HIGH} 0"), "syntax");
    refuse(&format!("RINGKV.COUNT {LOW} {HIGH} x"), "integer");
    refuse(&format!("RINGKV.SCAN {LOW} {HIGH} 5 MATCH"), "syntax");
    refuse(&format!("RINGKV.SCAN {LOW} {HIGH} 5 WHAT x"), "syntax");
}

#[test]
fn a_flush_takes_a_bounded_number_of_later_ranges() {
    let range = |n: usize| RingRange::new(Point(2 * n as u128), Point(2 * n as u128)).unwrap();
    let parse = |more: &RangeSet| Chunk::parse(Id::RingkvFlush, &flush(range(0), 1, true, more));
    let more = (1..4).map(range).collect();
    assert_eq!(parse(&more).unwrap().kind, ChunkKind::Flush { all_databases: true, more });
    assert!(parse(&range(0).into()).is_err());
    assert!(parse(&(1..=MAX_FLUSH_RANGES).map(range).collect()).is_err());
}
