//! Pure. Runs GEOSEARCH, GEORADIUS and their variants.
//!
//! A search holds one leaf and its results so far. Only those count as work, so a search with COUNT
//! may examine as many members as the time limit allows.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use btree::Corrupt;
use bytes::Bytes;
use store::{Kind, RecordKey};

use super::area::Area;
use super::position::Position;
use super::query::{Order, Query, Stored, Syntax};
use super::{distance_reply, position_reply};
use crate::collection::{Collection, Cursor, Sorter};
use crate::sorted_set::interval::{Boundary, Interval, Side};
use crate::sorted_set::layout::Member;
use crate::sorted_set::{push_member, store};
use crate::{CommandError, CommandResult, Context, Reply, SYNTAX_ERROR};

/// The elements of a reply for a result with all details: two arrays, and five values.
const DETAILED_ELEMENTS: usize = 7;

/// A member within the area. Results compare by their place in the reply.
struct Found {
    /// What the reply is sorted by, before `number`.
    sort_key: f64,
    /// How many members were found before this one.
    number: usize,
    member: Member,
    /// From the center, in the unit of the query.
    distance: f64,
}

impl Ord for Found {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key.total_cmp(&other.sort_key).then(self.number.cmp(&other.number))
    }
}

impl PartialOrd for Found {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Found {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Found {}

pub(in crate::sorted_set) fn search(ctx: &mut Context<'_>, syntax: Syntax) -> CommandResult {
    let second_key = ctx.keys.get(1);
    let (source, destination) = match syntax {
        Syntax::SearchStore => (second_key.ok_or(SYNTAX_ERROR)?, Some(ctx.key)),
        _ => (ctx.key, second_key),
    };
    let set = Collection::open(ctx, source, Kind::SortedSet)?;
    let query = Query::parse(ctx, &set, syntax)?;
    let results = match query.area() {
        Some(area) => find(ctx, &set, &area, &query)?.into_sorted_vec(),
        None => Vec::new(),
    };
    match query.stored {
        Some(stored) => store_results(ctx, destination.ok_or(SYNTAX_ERROR)?, results, stored),
        None => Ok(Reply::Array(results.into_iter().map(|it| reply(it, &query)).collect())),
    }
}

/// Returns the results in a heap, which has the last one on top.
fn find(
    ctx: &mut Context<'_>,
    set: &Collection,
    area: &Area,
    query: &Query,
) -> Result<BinaryHeap<Found>, CommandError> {
    let count = query.count.unwrap_or(usize::MAX);
    let n_elements = if query.has_details() { DETAILED_ELEMENTS } else { 1 };
    let mut results = BinaryHeap::<Found>::new();
    let mut n_found = 0;
    for scores in area.score_ranges() {
        let before = |score: u64| Boundary::Score(Side::Before, score as f64);
        let ranks = Interval::Between(before(scores.start), before(scores.end)).ranks(set, ctx)?;
        let mut cursor = Cursor::new(set, ranks.start, &[]);
        for _ in ranks {
            let (key, _) = cursor.advance(ctx)?.ok_or(Corrupt)?;
            let member = Member::from_score_key(&key)?;
            let Some(meters) = area.meters_to(Position::of_score(member.score)) else { continue };
            let sort_key = match query.order {
                Some(Order::NearestFirst) => meters,
                Some(Order::FarthestFirst) => -meters,
                None => 0.0,
            };
            let mut found =
                Found { sort_key, number: n_found, member, distance: meters / query.unit };
            n_found += 1;
            if results.len() < count {
                ctx.work.read(n_elements, found.member.name.len())?;
            } else if results.peek().is_some_and(|last| *last < found) {
                continue;
            } else if let Some(last) = results.pop() {
                ctx.work.read(0, found.member.name.len().saturating_sub(last.member.name.len()))?;
            }
            // A slice would keep its whole leaf in memory.
            found.member.name = Bytes::copy_from_slice(&found.member.name);
            results.push(found);
            if query.takes_any && n_found == count {
                return Ok(results);
            }
        }
    }
    Ok(results)
}

fn reply(Found { member, distance, .. }: Found, query: &Query) -> Reply {
    let name = Reply::Bulk(member.name);
    if !query.has_details() {
        return name;
    }
    let mut fields = vec![name];
    fields.extend(query.with_distance.then(|| distance_reply(distance)));
    fields.extend(query.with_hash.then_some(Reply::Integer(member.score as i64)));
    fields.extend(query.with_position.then(|| position_reply(Position::of_score(member.score))));
    Reply::Array(fields)
}

fn store_results(
    ctx: &mut Context<'_>,
    destination: &RecordKey,
    results: Vec<Found>,
    stored: Stored,
) -> CommandResult {
    let mut set = Sorter::new(destination, Kind::SortedSet);
    for Found { mut member, distance, .. } in results {
        if stored == Stored::Distance {
            member.score = distance;
        }
        push_member(ctx, &mut set, &member)?;
    }
    let set = set.finish(ctx)?;
    store(ctx, set)
}
