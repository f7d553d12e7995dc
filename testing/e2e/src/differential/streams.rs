//! Pure. Generates commands on streams and consumer groups, and compares replies with times.
//!
//! No ID comes from the clock: each phase adds entries within a millisecond of its own. Approximate
//! trimming gets a threshold that it never reaches, as the result depends on the encoding.

use super::arguments::ArgGenerator;
use super::difference::{Difference, aggregate_type, clock};
use super::family::{Family, Phase, Template, from_templates};
use super::step::{Args, Request};
use crate::resp::Reply;

pub(super) const FAMILY: Family = Family { generate, compare };

const ADD_MANY: &str = "for n = 1, ARGV[2] do redis.call('XADD', KEYS[1], ARGV[1], 'n', n) end";

const TEMPLATES: &[Template] = &[
    ([24, 8, 4], "XADD $key NOMKSTREAM||||| $next_id $fields"),
    ([0, 8, 0], "EVAL $add_many 1 $one_key $next_id 20|100|150"),
    ([3, 1, 1], "XADD $one_key $id $fields"),
    ([3, 1, 4], "XADD $one_key $trim $next_id $fields"),
    ([2, 0, 6], "XTRIM $key $trim"),
    ([0, 0, 4], "XTRIM $key MAXLEN 3|40|100|200|300"),
    ([3, 2, 6], "XDEL $key $ids"),
    ([3, 3, 3], "XLEN $key"),
    ([6, 5, 5], "XRANGE|XREVRANGE $key $bound $bound $count"),
    ([2, 1, 2], "XRANGE $key - +"),
    ([4, 3, 3], "XREAD $count STREAMS $one_key $id|$id|$id|$|>"),
    ([3, 2, 2], "XREAD $count NOACK||||| STREAMS $key $key $id $id"),
    ([1, 0, 0], "XREAD|XREADGROUP GROUP,g,c|| COUNT,1| STREAMS|X $one_key 0|0,0|"),
    ([2, 1, 1], "MULTI\nXREAD BLOCK 0|5|-1|x STREAMS $one_key $id|$\nEXEC"),
    ([10, 4, 2], "XGROUP CREATE $one_key $group 0|0|$id|$ MKSTREAM| $entries_read"),
    ([2, 1, 2], "XGROUP SETID $one_key $group 0|$id|$|- $entries_read"),
    ([1, 0, 2], "XGROUP DESTROY $one_key $group"),
    ([3, 1, 3], "XGROUP CREATECONSUMER|DELCONSUMER $one_key $group $consumer"),
    ([1, 0, 0], "XGROUP|XINFO CREATE|DESTROY|STREAM|GROUPS|CONSUMERS|X $one_key |g0|g0,0,X"),
    ([10, 12, 6], "XREADGROUP GROUP $group $consumer $count NOACK||||| STREAMS $one_key >"),
    ([4, 3, 3], "XREADGROUP GROUP $group $consumer $count STREAMS $one_key 0|$id|$id|$"),
    ([3, 2, 2], "XREADGROUP GROUP $group $consumer COUNT 2 STREAMS $key $key >|0 >|$id"),
    ([2, 1, 1], "MULTI\nXREADGROUP GROUP $group $consumer BLOCK 0 STREAMS $one_key >\nEXEC"),
    ([4, 3, 4], "XACK $key $group $ids"),
    ([0, 1, 8], "XACK $key $group $many_ids"),
    ([4, 3, 3], "XPENDING $key $group"),
    ([5, 4, 4], "XPENDING $key $group IDLE,$idle|| -,+|$bound,$bound 0|3|500|500|-1 $consumer|"),
    (
        [6, 6, 6],
        "XCLAIM $one_key $group $consumer $idle $ids IDLE,5000000|TIME,1000|IDLE,-1|IDLE,x||| \
         RETRYCOUNT,7|RETRYCOUNT,-1||| FORCE| JUSTID| LASTID,$id|X|||||||",
    ),
    ([5, 5, 5], "XAUTOCLAIM $key $group $consumer $idle $bound $count JUSTID|"),
    ([4, 3, 3], "XINFO STREAM $one_key |||FULL|FULL|FULL,COUNT,0|FULL,COUNT,2|FULL,COUNT,-1"),
    ([5, 4, 4], "XINFO GROUPS $one_key"),
    ([3, 3, 3], "XINFO CONSUMERS $one_key $group"),
];

const TRIM: &str = "MAXLEN,4|MAXLEN,=,150|MAXLEN,0|MAXLEN,-1|MINID,1-3|MINID,=,2-90|MINID,x|\
    MAXLEN,~,100000|MINID,~,0,LIMIT,5|MAXLEN,9,LIMIT,5|LIMIT,5|MAXLEN,9,MINID,1";
const COUNT: &str = "||||COUNT,1|COUNT,2|COUNT,30|COUNT,30|COUNT,0|COUNT,-1|COUNT,x";
const ENTRIES_READ: &str = "||||||ENTRIESREAD,0|ENTRIESREAD,3|ENTRIESREAD,-1|ENTRIESREAD,-2";
const ODD_IDS: [&str; 10] =
    ["0", "0-0", "1", "2", "1-", "-1", "x", "1-1-1", "", "1-18446744073709551616"];

fn generate(random: &mut ArgGenerator, phase: Phase) -> Vec<Args> {
    let valid_id = |random: &mut ArgGenerator| {
        let ms = 1 + random.below(phase as u32 + 1);
        let ms = if phase == Phase::Small || random.once_in(3) { ms } else { 2 };
        format!("{ms}-{}", random.below(if ms == 2 { 600 } else { 16 })).into_bytes()
    };
    let id = |random: &mut ArgGenerator| match random.below(15) {
        0 => random.word_of(&ODD_IDS),
        _ => valid_id(random),
    };
    let commands = from_templates(random, phase, TEMPLATES, |random, name| match name {
        "add_many" => vec![ADD_MANY.into()],
        "next_id" => vec![format!("{}-*", phase as u32 + 1).into_bytes()],
        "id" => vec![id(random)],
        "ids" => random.repeated(4, id),
        "many_ids" => random.repeated(400, valid_id),
        "bound" if random.once_in(3) => vec![random.word_of(&["-", "+", "-", "+", "(-", "("])],
        "bound" => vec![[random.word_of(&["", "", "("]), id(random)].concat()],
        "fields" => random.repeated(3, field).into_flattened(),
        "group" => vec![random.word_of(&["g0", "g0", "g0", "g1", ""])],
        "consumer" => vec![random.word_of(&["c", "c0", "c1", "c\0", ""])],
        "idle" => vec![random.word_of(&["0", "0", "0", "-1", "4000000", "4000000", "x"])],
        "trim" => random.choose(TRIM),
        "count" => random.choose(COUNT),
        "entries_read" => random.choose(ENTRIES_READ),
        _ => random.keys_of("x", name),
    });
    let creations: Vec<_> = commands.iter().flat_map(|args| create_consumers(args)).collect();
    [creations, commands].concat()
}

/// Creates the consumers that a command names. Redis 7.0 does so only if they get entries.
fn create_consumers(args: &[Vec<u8>]) -> Vec<Args> {
    let [name, first, group, consumer, rest @ ..] = args else { return Vec::new() };
    let keys = match &name[..] {
        b"XCLAIM" | b"XAUTOCLAIM" => std::slice::from_ref(first),
        b"XREADGROUP" => {
            let streams = rest.rsplit(|arg| arg == b"STREAMS").next().unwrap_or_default();
            &streams[..streams.len() / 2]
        }
        _ => &[],
    };
    let create = |key: &Vec<u8>| {
        [&b"XGROUP"[..], b"CREATECONSUMER", key, group, consumer].map(<[u8]>::to_vec).to_vec()
    };
    keys.iter().map(create).collect()
}

fn field(random: &mut ArgGenerator) -> [Vec<u8>; 2] {
    let max_bytes = if random.once_in(20) { 3_000 } else { 20 };
    [random.word_of(&["a", "b", ""]), [&b"v"[..], &random.some_bytes(max_bytes)].concat()]
}

fn compare(request: &Request, ours: &Reply, theirs: &Reply) -> Option<Difference> {
    let has_times = matches!(request.name().as_slice(), b"XINFO" | b"XPENDING");
    (has_times && same_description(ours, theirs)).then_some(Difference::StreamInfo)
}

/// Whether two replies are equal apart from clock skew, the size of Redis' radix tree, and the
/// fields that Redis 7.0 lacks or miscounts.
fn same_description(ours: &Reply, theirs: &Reply) -> bool {
    let is_newer = |item: &Reply| matches!(item.bytes(), Some(b"inactive" | b"active-time"));
    let mut our_items: Vec<_> = ours.items().iter().collect();
    if let Some(index) = ours.items().iter().position(is_newer) {
        our_items.drain(index..our_items.len().min(index + 2));
    }
    let items = theirs.items();
    if items.is_empty() || aggregate_type(ours) != aggregate_type(theirs) {
        return ours == theirs;
    }
    // A pending entry is its ID, perhaps its owner, a time, and the number of deliveries.
    let is_pending_entry =
        matches!(items, [Reply::Bulk(_), .., Reply::Integer(_), Reply::Integer(_)]);
    let is_same = |(index, (ours, theirs)): (usize, (&Reply, &Reply))| match index
        .checked_sub(1)
        .and_then(|previous| items[previous].bytes())
    {
        Some(b"radix-tree-keys" | b"radix-tree-nodes") => matches!(ours, Reply::Integer(_)),
        // The module `additions` compares these with Redis 8.
        Some(b"entries-read" | b"lag") => true,
        // Redis 7.0 does not count a consumer that finds nothing as seen.
        Some(b"idle") if is_less(ours, theirs) => true,
        Some(b"seen-time") if is_less(theirs, ours) => true,
        Some(b"idle" | b"seen-time") => clock(ours, theirs, 1, 0).is_some(),
        _ if is_pending_entry && index + 2 == items.len() => clock(ours, theirs, 1, 0).is_some(),
        _ => same_description(ours, theirs),
    };
    our_items.len() == items.len() && our_items.into_iter().zip(items).enumerate().all(is_same)
}

fn is_less(one: &Reply, other: &Reply) -> bool {
    let (Reply::Integer(one), Reply::Integer(other)) = (one, other) else { return false };
    (0..*other).contains(one)
}
