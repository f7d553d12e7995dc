use resp::Command;
use resp::commands::lookup;
use resp::redis::Glob;
use ring::{Point, RingRange};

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
    let flush = |all_databases| ChunkKind::Flush { all_databases };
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
