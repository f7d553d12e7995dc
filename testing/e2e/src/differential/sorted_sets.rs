//! Pure. Generates sorted set commands, and compares replies that are unordered or random.
//!
//! Two cases are left out, because the replies of Redis depend on its encoding: ranges by name over
//! members with different scores, and a stored score of -0.

use super::arguments::ArgGenerator;
use super::difference::Difference;
use super::family::{Family, Phase, Template, from_templates};
use super::sets::{name, same_picks, same_scan};
use super::step::{Args, Request};
use crate::resp::Reply;

pub(super) const FAMILY: Family = Family { generate, compare };

const TEMPLATES: &[Template] = &[
    ([20, 6, 3], "ZADD $key $pairs"),
    ([0, 14, 0], "ZADD $key $many_pairs"),
    ([8, 6, 4], "ZADD $key NX|XX|| GT|LT|NX||| CH| $pairs"),
    ([5, 4, 3], "ZADD $key NX|XX||| GT|LT||| INCR $score $member"),
    ([4, 4, 3], "ZINCRBY $key $score $member"),
    ([4, 3, 6], "ZREM $key $members"),
    ([0, 0, 8], "ZREM $key $many"),
    ([3, 3, 3], "ZCARD $key"),
    ([6, 6, 6], "ZSCORE|ZRANK|ZREVRANK $key $member"),
    ([3, 3, 3], "ZMSCORE $key $members"),
    ([4, 4, 4], "ZCOUNT $key $bound $bound"),
    ([3, 2, 3], "ZRANGE $key 0 -1 WITHSCORES"),
    ([5, 4, 4], "ZRANGE|ZREVRANGE $key $index $index WITHSCORES| REV|LIMIT,1,1|LIMIT,1,-1||||"),
    ([5, 4, 4], "ZRANGE $key $bound $bound BYSCORE REV| $limit WITHSCORES|"),
    ([5, 4, 4], "ZRANGEBYSCORE|ZREVRANGEBYSCORE $key $bound $bound WITHSCORES| $limit"),
    ([2, 1, 2], "ZRANGESTORE $key $key $index $index REV|WITHSCORES||"),
    ([2, 1, 2], "ZRANGESTORE out $key $bound $bound BYSCORE REV| $limit\nZRANGE out 0 -1"),
    ([2, 0, 4], "ZREMRANGEBYRANK $key $index $index"),
    ([2, 0, 4], "ZREMRANGEBYSCORE $key $bound $bound"),
    ([4, 2, 8], "ZPOPMIN|ZPOPMAX $key |||0|1|3|40|90|-1|x|1,1"),
    ([3, 2, 4], "ZMPOP $counted_keys MIN|MAX|MIN|MAX|X COUNT,1|COUNT,9|COUNT,0|COUNT|X,1|||"),
    ([3, 1, 3], "MULTI\nBZPOPMIN|BZPOPMAX $keys 0|0.5|0|-1|x\nEXEC"),
    ([2, 1, 2], "MULTI\nBZMPOP 0|1|0|-1|x $counted_keys MIN|MAX COUNT,3|COUNT,-1||\nEXEC"),
    ([4, 3, 3], "ZUNION|ZINTER|ZDIFF $counted_keys $aggregate WITHSCORES|"),
    ([4, 3, 3], "ZUNION|ZINTER 2 $key $key WEIGHTS $weight $weight $aggregate WITHSCORES"),
    ([3, 1, 2], "ZUNIONSTORE|ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE $key $counted_keys $aggregate"),
    ([2, 1, 1], "ZUNIONSTORE|ZINTERSTORE $key 2 $key $key WEIGHTS 1|2|0.5 1|3|x"),
    ([2, 2, 2], "SADD s0 $many\nZUNION|ZINTER|ZDIFF 2 s0,$key|$key,s0 WITHSCORES"),
    ([3, 3, 3], "ZINTERCARD $counted_keys ||LIMIT,0|LIMIT,1|LIMIT,90|LIMIT,-1|LIMIT|WITHSCORES"),
    ([2, 0, 0], "ZUNION|ZINTERCARD|ZDIFF|ZMPOP|ZUNIONSTORE,out 0|-1|x|2 $one_key"),
    ([2, 1, 1], "ZRANDMEMBER $key"),
    (
        [4, 3, 3],
        "ZRANDMEMBER $key 0|1|3|20|5000|-1|-30|x|9223372036854775807|-9223372036854775808 \
         WITHSCORES|WITHSCORES|||X",
    ),
    ([3, 2, 2], "ZSCAN $one_key 0|0|0|x COUNT 100000 ||MATCH,m1*|MATCH,[1-3]|COUNT,0|MATCH"),
    ([4, 0, 0], "ZADD names 7 $member 7 $member"),
    ([0, 3, 0], "ZADD names $many_ties"),
    ([4, 3, 3], "ZRANGEBYLEX|ZREVRANGEBYLEX names $name_bound $name_bound $limit"),
    ([3, 2, 2], "ZRANGE names $name_bound $name_bound BYLEX REV| $limit WITHSCORES|||||"),
    ([3, 2, 2], "ZLEXCOUNT names $name_bound $name_bound"),
    ([1, 0, 4], "ZREMRANGEBYLEX names $name_bound $name_bound"),
];

const LIMIT: &str = "||||LIMIT,0,3|LIMIT,2,-1|LIMIT,-1,2|LIMIT,1,0|LIMIT,30,50|LIMIT,x,1|LIMIT,1";
const AGGREGATE: &str = "||||AGGREGATE,SUM|AGGREGATE,MIN|AGGREGATE,MAX|AGGREGATE,X";

fn generate(random: &mut ArgGenerator, phase: Phase) -> Vec<Args> {
    let member = |random: &mut ArgGenerator| name(random, phase);
    let pairs = |random: &mut ArgGenerator, max, score: fn(&mut ArgGenerator) -> Vec<u8>| {
        random.repeated(max, |random| [score(random), member(random)]).into_flattened()
    };
    from_templates(random, phase, TEMPLATES, |random, name| match name {
        "member" => vec![member(random)],
        "members" => random.repeated(4, member),
        "many" => random.repeated(if phase == Phase::Small { 3 } else { 300 }, member),
        "score" => vec![any_score(random)],
        "pairs" => pairs(random, 3, any_score),
        "many_pairs" => pairs(random, 150, score),
        "many_ties" => pairs(random, 150, |_| b"7".to_vec()),
        "weight" => vec![random.word_of(&["1", "2", "-1", "0", "0.1", "inf", "-inf", "x"])],
        "bound" => vec![[random.word_of(&["", "", "("]), any_score(random)].concat()],
        "name_bound" if random.once_in(3) => vec![random.word_of(&["-", "+", "-", "+", "", "+a"])],
        "name_bound" => vec![[random.word_of(&["[", "("]), member(random)].concat()],
        "index" => vec![random.index()],
        "limit" => random.choose(LIMIT),
        "aggregate" => random.choose(AGGREGATE),
        _ => random.keys_of("z", name),
    })
}

/// Generates a valid score. Ties are common.
fn score(random: &mut ArgGenerator) -> Vec<u8> {
    let number = i64::from(random.below(40)) - 10;
    match random.below(12) {
        0 => random.word_of(&["inf", "-inf", "+inf", "1e300", "-1e30", "1766868000.123456"]),
        1..4 => format!("{number}.{}", random.below(1_000)).into_bytes(),
        _ => number.to_string().into_bytes(),
    }
}

fn any_score(random: &mut ArgGenerator) -> Vec<u8> {
    if random.once_in(10) { random.float() } else { score(random) }
}

fn compare(request: &Request, ours: &Reply, theirs: &Reply) -> Option<Difference> {
    match request.name().as_slice() {
        b"ZSCAN" => same_scan(ours, theirs, 2),
        b"ZRANDMEMBER" => {
            same_picks(request, ours, theirs, 1 + usize::from(request.args.len() > 3))
        }
        _ => None,
    }
}
