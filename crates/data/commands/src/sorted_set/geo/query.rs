//! Pure. The arguments of GEOSEARCH, GEORADIUS and their variants.

use super::area::{Area, Shape};
use super::position::Position;
use super::{parse_position, parse_unit};
use crate::collection::Collection;
use crate::sorted_set::{parse_score, score_of};
use crate::{CommandError, Context, SYNTAX_ERROR};

/// The command to which the arguments belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sorted_set) enum Syntax {
    Radius { may_store: bool },
    RadiusByMember { may_store: bool },
    Search,
    SearchStore,
}

/// How results are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    NearestFirst,
    FarthestFirst,
}

/// What becomes the score of a stored result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stored {
    Position,
    Distance,
}

#[derive(Clone, Copy, Debug)]
enum Center {
    Position(Position),
    /// A member has no position if the key is missing.
    Member(Option<Position>),
}

#[derive(Debug, Default)]
pub(super) struct Query {
    center: Option<Center>,
    shape: Option<Shape>,
    /// The length in meters of the unit in which distances are returned.
    pub(super) unit: f64,
    pub(super) order: Option<Order>,
    pub(super) count: Option<usize>,
    /// Whether the search ends as soon as it has `count` results.
    pub(super) takes_any: bool,
    pub(super) with_distance: bool,
    pub(super) with_hash: bool,
    pub(super) with_position: bool,
    pub(super) stored: Option<Stored>,
}

impl Query {
    /// Looks up the center in `set`, if it is a member.
    pub(super) fn parse(
        ctx: &mut Context<'_>,
        set: &Collection,
        syntax: Syntax,
    ) -> Result<Self, CommandError> {
        let mut query = Self::default();
        let mut index = match syntax {
            Syntax::Radius { .. } => {
                query.center = Some(Center::Position(parse_position(ctx, 2)?));
                query.parse_circle(ctx, 4)?;
                6
            }
            Syntax::RadiusByMember { .. } => {
                query.center = Some(find_member(ctx, set, 2)?);
                // Redis ignores an invalid radius if the key is missing.
                if set.exists() {
                    query.parse_circle(ctx, 3)?;
                }
                5
            }
            Syntax::Search => 2,
            Syntax::SearchStore => {
                query.stored = Some(Stored::Position);
                3
            }
        };
        while index < ctx.command.len() {
            index += 1 + query.parse_option(ctx, set, syntax, index)?;
        }
        query.check(ctx, syntax)?;
        if query.count.is_some() && !query.takes_any {
            query.order.get_or_insert(Order::NearestFirst);
        }
        Ok(query)
    }

    /// `None` if the center is a member of a missing key.
    pub(super) fn area(&self) -> Option<Area> {
        let center = match self.center? {
            Center::Position(position) => position,
            Center::Member(position) => position?,
        };
        Some(Area { center, shape: self.shape? })
    }

    /// Whether each result is an array, instead of just a name.
    pub(super) const fn has_details(&self) -> bool {
        self.with_distance || self.with_hash || self.with_position
    }

    /// Parses the option at `index`, and returns the number of its arguments.
    fn parse_option(
        &mut self,
        ctx: &mut Context<'_>,
        set: &Collection,
        syntax: Syntax,
        index: usize,
    ) -> Result<usize, CommandError> {
        let command = ctx.command;
        let is = |option, n_args| command.arg_is(index, option) && index + n_args < command.len();
        match syntax {
            _ if is("WITHDIST", 0) => self.with_distance = true,
            _ if is("WITHHASH", 0) => self.with_hash = true,
            _ if is("WITHCOORD", 0) => self.with_position = true,
            _ if is("ANY", 0) => self.takes_any = true,
            _ if is("ASC", 0) => self.order = Some(Order::NearestFirst),
            _ if is("DESC", 0) => self.order = Some(Order::FarthestFirst),
            _ if is("COUNT", 1) => {
                let count = usize::try_from(ctx.integer(index + 1)?).ok();
                self.count = Some(count.filter(|it| *it > 0).ok_or("ERR COUNT must be > 0")?);
                return Ok(1);
            }
            Syntax::Radius { may_store } | Syntax::RadiusByMember { may_store } => {
                self.stored = Some(match () {
                    () if may_store && is("STORE", 1) => Stored::Position,
                    () if may_store && is("STOREDIST", 1) => Stored::Distance,
                    () => return Err(SYNTAX_ERROR.into()),
                });
                return Ok(1);
            }
            Syntax::SearchStore if is("STOREDIST", 0) => self.stored = Some(Stored::Distance),
            _ if is("FROMMEMBER", 1) && !matches!(self.center, Some(Center::Position(_))) => {
                self.center = Some(find_member(ctx, set, index + 1)?);
                return Ok(1);
            }
            _ if is("FROMLONLAT", 2) && !matches!(self.center, Some(Center::Member(_))) => {
                self.center = Some(Center::Position(parse_position(ctx, index + 1)?));
                return Ok(2);
            }
            _ if is("BYRADIUS", 2) && !matches!(self.shape, Some(Shape::Box { .. })) => {
                self.parse_circle(ctx, index + 1)?;
                return Ok(2);
            }
            _ if is("BYBOX", 3) && !matches!(self.shape, Some(Shape::Circle { .. })) => {
                self.parse_box(ctx, index + 1)?;
                return Ok(3);
            }
            _ => return Err(SYNTAX_ERROR.into()),
        }
        Ok(0)
    }

    /// Parses the radius at `index`, and the unit that follows it.
    fn parse_circle(&mut self, ctx: &Context<'_>, index: usize) -> Result<(), &'static str> {
        let radius = parse_score(ctx.arg(index)).ok_or("ERR need numeric radius")?;
        if radius < 0.0 {
            return Err("ERR radius cannot be negative");
        }
        self.unit = parse_unit(ctx.arg(index + 1))?;
        self.shape = Some(Shape::Circle { radius: radius * self.unit });
        Ok(())
    }

    /// Parses the width at `index`, and the height and the unit that follow it.
    fn parse_box(&mut self, ctx: &Context<'_>, index: usize) -> Result<(), &'static str> {
        let width = parse_score(ctx.arg(index)).ok_or("ERR need numeric width")?;
        let height = parse_score(ctx.arg(index + 1)).ok_or("ERR need numeric height")?;
        if width < 0.0 || height < 0.0 {
            return Err("ERR height or width cannot be negative");
        }
        self.unit = parse_unit(ctx.arg(index + 2))?;
        self.shape = Some(Shape::Box { width: width * self.unit, height: height * self.unit });
        Ok(())
    }

    /// Fails if the options do not go together.
    fn check(&self, ctx: &Context<'_>, syntax: Syntax) -> Result<(), String> {
        let needs = |options| {
            let name = String::from_utf8_lossy(ctx.arg(0));
            Err(format!("ERR exactly one of {options} can be specified for {name}"))
        };
        if self.stored.is_some() && self.has_details() {
            let subject = match syntax {
                Syntax::SearchStore => "GEOSEARCHSTORE",
                _ => "STORE option in GEORADIUS",
            };
            let options = "WITHDIST, WITHHASH and WITHCOORD options";
            Err(format!("ERR {subject} is not compatible with {options}"))
        } else if self.center.is_none() {
            needs("FROMMEMBER or FROMLONLAT")
        } else if self.shape.is_none() && matches!(syntax, Syntax::Search | Syntax::SearchStore) {
            needs("BYRADIUS and BYBOX")
        } else if self.takes_any && self.count.is_none() {
            Err("ERR the ANY argument requires COUNT argument".to_owned())
        } else {
            Ok(())
        }
    }
}

/// Looks up the member that the argument at `index` names. Fails if only the member is missing.
fn find_member(
    ctx: &mut Context<'_>,
    set: &Collection,
    index: usize,
) -> Result<Center, CommandError> {
    match score_of(set, ctx, ctx.arg(index))? {
        None if set.exists() => Err("ERR could not decode requested zset member".into()),
        score => Ok(Center::Member(score.map(Position::of_score))),
    }
}
