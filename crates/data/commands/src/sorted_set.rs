//! Pure. The sorted set commands. This file has those that read members by name or at random.

mod combine;
mod geo;
mod interval;
pub(crate) mod layout;
mod range;
mod score;
mod trim;
mod update;

use std::ops::Range;

use btree::Corrupt;
use resp::commands::{Id, arity_error};
use resp::redis::format_double;
use store::{Kind, RecordKey};

use crate::collection::Direction::{Backward, Forward};
use crate::collection::{Collection, Cursor, Direction, Operation, Sorter, random_ranks};
use crate::set::random_count;
use crate::{CommandError, CommandResult, Context, Reply, SYNTAX_ERROR, not_a_command};
use combine::Output;
use geo::Syntax;
use interval::By;
use layout::{BY_NAME, Member, decode_score, encode_score, n_members, name_key, score_key};

pub(crate) use score::parse_score;

pub(super) fn run(id: Id, ctx: &mut Context<'_>) -> CommandResult {
    match id {
        Id::ZAdd | Id::ZIncrBy => update::add(ctx, id == Id::ZIncrBy),
        Id::ZRem => update::remove(ctx),
        Id::ZRemRangeByRank => update::remove_range(ctx, By::Rank),
        Id::ZRemRangeByScore => update::remove_range(ctx, By::Score),
        Id::ZRemRangeByLex => update::remove_range(ctx, By::Name),
        Id::ZPopMin => update::pop(ctx, Forward),
        Id::ZPopMax => update::pop(ctx, Backward),
        Id::BZPopMin => update::blocking_pop(ctx, Forward),
        Id::BZPopMax => update::blocking_pop(ctx, Backward),
        Id::ZMPop | Id::BZMPop => update::multi_pop(ctx, id == Id::BZMPop),
        Id::ZCard => Ok(integer(n_members(&open(ctx)?))),
        Id::ZScore => score_reply(&open(ctx)?, ctx, 2),
        Id::ZMScore => scores(ctx),
        Id::ZRank => rank(ctx, Forward),
        Id::ZRevRank => rank(ctx, Backward),
        Id::ZRandMember => random_members(ctx),
        Id::ZScan => scan(ctx),
        Id::ZCount => range::count(ctx, By::Score),
        Id::ZLexCount => range::count(ctx, By::Name),
        Id::ZRange => range::range(ctx, None),
        Id::ZRevRange => range::range(ctx, Some((By::Rank, Backward))),
        Id::ZRangeByScore => range::range(ctx, Some((By::Score, Forward))),
        Id::ZRevRangeByScore => range::range(ctx, Some((By::Score, Backward))),
        Id::ZRangeByLex => range::range(ctx, Some((By::Name, Forward))),
        Id::ZRevRangeByLex => range::range(ctx, Some((By::Name, Backward))),
        Id::ZRangeStore => range::range_store(ctx),
        Id::ZUnion => combine::run(ctx, Operation::Union, Output::Reply),
        Id::ZUnionStore => combine::run(ctx, Operation::Union, Output::Store),
        Id::ZInter => combine::run(ctx, Operation::Intersection, Output::Reply),
        Id::ZInterStore => combine::run(ctx, Operation::Intersection, Output::Store),
        Id::ZInterCard => combine::run(ctx, Operation::Intersection, Output::Count),
        Id::ZDiff => combine::run(ctx, Operation::Difference, Output::Reply),
        Id::ZDiffStore => combine::run(ctx, Operation::Difference, Output::Store),
        Id::GeoAdd => geo::add(ctx),
        Id::GeoDist => geo::distance(ctx),
        Id::GeoHash => geo::hashes(ctx),
        Id::GeoPos => geo::positions(ctx),
        Id::GeoRadius => geo::search(ctx, Syntax::Radius { may_store: true }),
        Id::GeoRadiusRo => geo::search(ctx, Syntax::Radius { may_store: false }),
        Id::GeoRadiusByMember => geo::search(ctx, Syntax::RadiusByMember { may_store: true }),
        Id::GeoRadiusByMemberRo => geo::search(ctx, Syntax::RadiusByMember { may_store: false }),
        Id::GeoSearch => geo::search(ctx, Syntax::Search),
        Id::GeoSearchStore => geo::search(ctx, Syntax::SearchStore),
        other => Err(not_a_command(other)),
    }
}

/// Opens the command's first key.
fn open(ctx: &mut Context<'_>) -> Result<Collection, CommandError> {
    Collection::open(ctx, ctx.key, Kind::SortedSet)
}

fn score_of(
    set: &Collection,
    ctx: &mut Context<'_>,
    name: &[u8],
) -> Result<Option<f64>, CommandError> {
    Ok(set.get(ctx, &name_key(name))?.as_deref().map(decode_score).transpose()?)
}

/// Collects the result of `convert` for each member in `ranks`.
pub(crate) fn read<T>(
    set: &Collection,
    ctx: &mut Context<'_>,
    ranks: Range<u64>,
    direction: Direction,
    convert: impl Fn(Member) -> T,
) -> Result<Vec<T>, CommandError> {
    set.read(ctx, ranks, direction, |key, _| Ok(convert(Member::from_score_key(&key)?)))
}

fn member_at(set: &Collection, ctx: &mut Context<'_>, rank: u64) -> Result<Member, CommandError> {
    Ok(read(set, ctx, rank..rank + 1, Forward, |member| member)?.pop().ok_or(Corrupt)?)
}

/// Adds a member to both indexes of a set that is being built.
fn push_member(
    ctx: &mut Context<'_>,
    set: &mut Sorter,
    member: &Member,
) -> Result<(), CommandError> {
    set.push(ctx, &score_key(member.score, &member.name), &[])?;
    set.push(ctx, &name_key(&member.name), &encode_score(member.score))
}

/// Copies the members in disjoint `ranges` of ranks to a new set, which replaces `key` when saved.
fn copy_members(
    ctx: &mut Context<'_>,
    source: &Collection,
    ranges: impl IntoIterator<Item = Range<u64>>,
    key: &RecordKey,
) -> Result<Collection, CommandError> {
    let mut copy = Sorter::new(key, Kind::SortedSet);
    for ranks in ranges {
        let mut cursor = Cursor::new(source, ranks.start, &[]);
        for _ in ranks {
            let (key, _) = cursor.advance(ctx)?.ok_or(Corrupt)?;
            push_member(ctx, &mut copy, &Member::from_score_key(&key)?)?;
        }
    }
    copy.finish(ctx)
}

/// Saves a new set, and replies with the number of its members.
fn store(ctx: &mut Context<'_>, set: Collection) -> CommandResult {
    let reply = integer(n_members(&set));
    set.save_result(ctx).map(|()| reply)
}

fn integer(number: u64) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

fn double(score: f64) -> Reply {
    Reply::Double(format_double(score).into())
}

fn name_only(member: Member) -> Reply {
    Reply::Bulk(member.name)
}

fn with_score(member: Member) -> (Reply, Reply) {
    (Reply::Bulk(member.name), double(member.score))
}

fn members_reply(members: Vec<Member>, with_scores: bool) -> Reply {
    if with_scores {
        Reply::Pairs(members.into_iter().map(with_score).collect())
    } else {
        Reply::Array(members.into_iter().map(name_only).collect())
    }
}

/// The score of the member that the argument at `index` names.
fn score_reply(set: &Collection, ctx: &mut Context<'_>, index: usize) -> CommandResult {
    Ok(score_of(set, ctx, ctx.arg(index))?.map_or(Reply::Null, double))
}

fn scores(ctx: &mut Context<'_>) -> CommandResult {
    let set = open(ctx)?;
    let scores = (2..ctx.command.len()).map(|index| score_reply(&set, ctx, index));
    Ok(Reply::Array(scores.collect::<Result<_, _>>()?))
}

fn rank(ctx: &mut Context<'_>, direction: Direction) -> CommandResult {
    let with_score = match ctx.command.len() {
        3 => false,
        4 if ctx.command.arg_is(3, "WITHSCORE") => true,
        4 => return Err(SYNTAX_ERROR.into()),
        _ => return Err(arity_error(&String::from_utf8_lossy(ctx.arg(0)).to_lowercase()).into()),
    };
    let set = open(ctx)?;
    let name = ctx.arg(2);
    let Some(score) = score_of(&set, ctx, name)? else {
        return Ok(if with_score { Reply::NullArray } else { Reply::Null });
    };
    let rank = set.find(ctx, &score_key(score, name))?.rank;
    let rank = integer(match direction {
        Forward => rank,
        Backward => n_members(&set).saturating_sub(rank + 1),
    });
    Ok(if with_score { Reply::Array(vec![rank, double(score)]) } else { rank })
}

fn random_members(ctx: &mut Context<'_>) -> CommandResult {
    let options = random_count(ctx, "WITHSCORES")?;
    let set = open(ctx)?;
    let len = n_members(&set);
    let Some((count, with_scores)) = options else {
        let Some(rank) = random_ranks(ctx, len, 1)?.pop() else { return Ok(Reply::Null) };
        return member_at(&set, ctx, rank).map(name_only);
    };
    let members = if u64::try_from(count).is_ok_and(|count| count >= len) {
        read(&set, ctx, 0..len, Backward, |member| member)?
    } else {
        let ranks = random_ranks(ctx, len, count)?;
        ranks.into_iter().map(|rank| member_at(&set, ctx, rank)).collect::<Result<_, _>>()?
    };
    Ok(members_reply(members, with_scores))
}

fn scan(ctx: &mut Context<'_>) -> CommandResult {
    resp::redis::parse_cursor(ctx.arg(2)).ok_or("ERR invalid cursor")?;
    open(ctx)?.scan(ctx, BY_NAME, |mut members| {
        // Redis returns a small sorted set in order. Encoded scores sort like their numbers.
        members.sort_unstable_by(|a, b| (&a.1, &a.0).cmp(&(&b.1, &b.0)));
        let mut items = Vec::with_capacity(2 * members.len());
        for (name, score) in members {
            items.extend([name, format_double(decode_score(&score)?).into()]);
        }
        Ok(items)
    })
}
