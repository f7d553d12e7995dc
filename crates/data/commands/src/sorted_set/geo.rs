//! Pure. The geo commands. A geospatial index is a sorted set whose scores encode [`Position`]s.

mod area;
mod position;
mod query;
mod search;

use resp::is_keyword;

use super::layout::Member;
use super::update::{Options, add_members};
use super::{open, parse_score, score_of};
use crate::number::Decimal;
use crate::{CommandError, CommandResult, Context, Reply, SYNTAX_ERROR};
use position::Position;

pub(super) use query::Syntax;
pub(super) use search::search;

/// The units of distance, with their lengths in meters. The mile is rounded as in Redis.
const UNITS: [(&str, f64); 4] = [("M", 1.0), ("KM", 1_000.0), ("FT", 0.3048), ("MI", 1_609.34)];

pub(super) fn add(ctx: &mut Context<'_>) -> CommandResult {
    let mut options = Options::default();
    let mut first = 2;
    loop {
        let is = |option| ctx.command.arg_is(first, option);
        *match () {
            () if is("NX") => &mut options.only_absent,
            () if is("XX") => &mut options.only_present,
            () if is("CH") => &mut options.count_updated,
            () => break,
        } = true;
        first += 1;
    }
    let n_left = ctx.command.len() - first;
    if n_left == 0 || !n_left.is_multiple_of(3) || options.only_absent && options.only_present {
        return Err(SYNTAX_ERROR.into());
    }
    let members = (first..ctx.command.len()).step_by(3).map(|index| {
        let score = parse_position(ctx, index)?.score();
        Ok(Member { name: ctx.value(index + 2)?, score })
    });
    let members = members.collect::<Result<Vec<_>, CommandError>>()?;
    add_members(ctx, &options, &members)
}

pub(super) fn distance(ctx: &mut Context<'_>) -> CommandResult {
    let unit = match ctx.command.len() {
        4 => 1.0,
        5 => parse_unit(ctx.arg(4))?,
        _ => return Err(SYNTAX_ERROR.into()),
    };
    Ok(match positions_of(ctx, 2..4)?[..] {
        [Some(from), Some(to)] => distance_reply(from.meters_to(to) / unit),
        _ => Reply::Null,
    })
}

pub(super) fn positions(ctx: &mut Context<'_>) -> CommandResult {
    let positions = positions_of(ctx, 2..ctx.command.len())?.into_iter();
    Ok(Reply::Array(positions.map(|it| it.map_or(Reply::NullArray, position_reply)).collect()))
}

pub(super) fn hashes(ctx: &mut Context<'_>) -> CommandResult {
    let positions = positions_of(ctx, 2..ctx.command.len())?.into_iter();
    Ok(Reply::Array(positions.map(|it| Reply::value(it.map(Position::geohash))).collect()))
}

/// The positions of the members that the arguments at `indexes` name.
fn positions_of(
    ctx: &mut Context<'_>,
    indexes: impl Iterator<Item = usize>,
) -> Result<Vec<Option<Position>>, CommandError> {
    let set = open(ctx)?;
    indexes.map(|index| Ok(score_of(&set, ctx, ctx.arg(index))?.map(Position::of_score))).collect()
}

/// Parses the longitude at `index`, and the latitude that follows it.
fn parse_position(ctx: &Context<'_>, index: usize) -> Result<Position, CommandError> {
    let degrees = |index| parse_score(ctx.arg(index)).ok_or("ERR value is not a valid float");
    let longitude = degrees(index)?;
    let latitude = degrees(index + 1)?;
    Position::new(longitude, latitude).ok_or_else(|| {
        format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}").into()
    })
}

/// Returns the length of a unit in meters.
fn parse_unit(word: &[u8]) -> Result<f64, &'static str> {
    let unit = UNITS.into_iter().find(|(name, _)| is_keyword(word, name));
    unit.map(|(_, meters)| meters).ok_or("ERR unsupported unit provided. please use M, KM, FT, MI")
}

fn distance_reply(distance: f64) -> Reply {
    Reply::text(format!("{distance:.4}"))
}

fn position_reply(position: Position) -> Reply {
    let reply = |degrees| Reply::Double(Decimal::Double(degrees).to_string().into());
    Reply::Array(vec![reply(position.longitude), reply(position.latitude)])
}
