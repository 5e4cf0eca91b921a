//! The arguments of GEOSEARCH, GEORADIUS and their relatives.

use ringkv_base::util::earth::Point;
use ringkv_base::value::SortedSet;

use super::area::{Area, Shape};
use super::geohash;
use super::point::{parse_point, parse_unit};
use crate::data::collections::arguments::{integer, is};
use crate::data::collections::double;
use crate::errors::CommandError;

/// The syntax of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// `key longitude latitude radius unit`, then options.
    Radius { may_store: bool },
    /// `key member radius unit`, then options.
    RadiusByMember { may_store: bool },
    /// `key`, then options that include the area.
    Search,
    /// `destination key`, then options that include the area.
    SearchStore,
}

/// The order of the results, by their distance from the center.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Order {
    Ascending,
    Descending,
}

/// What a reply tells of each member besides its name.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Details {
    pub(super) distance: bool,
    pub(super) hash: bool,
    pub(super) point: bool,
}

impl Details {
    pub(super) fn count(self) -> usize {
        usize::from(self.distance) + usize::from(self.hash) + usize::from(self.point)
    }
}

/// How the center was given. A later option may replace it only by one of the same kind.
#[derive(Clone, Copy, Debug)]
enum Center {
    Member(Point),
    Coordinates(Point),
}

/// The options of a search.
#[derive(Default, Debug)]
pub(super) struct Query<'a> {
    center: Option<Center>,
    shape: Option<Shape>,
    /// The length in meters of the client's unit.
    pub(super) unit: f64,
    pub(super) order: Option<Order>,
    pub(super) count: Option<usize>,
    /// Whether the first `count` members that are found will do.
    pub(super) takes_any: bool,
    pub(super) details: Details,
    pub(super) destination: Option<&'a [u8]>,
    /// Whether the scores in the destination are distances instead of geohashes.
    pub(super) stores_distances: bool,
}

impl<'a> Query<'a> {
    /// Parses a whole request. A member that is named as the center is looked up in `set`.
    pub(super) fn parse(args: &[&'a [u8]], form: Form, set: &SortedSet<'_>) -> Result<(Area, Self), CommandError> {
        let mut query = Self::default();
        let mut options = match form {
            Form::Radius { .. } => {
                query.center = Some(Center::Coordinates(parse_point(args[2], args[3])?));
                query.take_circle(&args[4..6])?;
                &args[6..]
            }
            Form::RadiusByMember { .. } => {
                query.center = Some(member_center(set, args[2])?);
                // Redis does not look at the radius if the key does not exist.
                query.take_circle(if set.is_empty() { &[b"0", b"m"] } else { &args[3..5] })?;
                &args[5..]
            }
            Form::Search => &args[2..],
            Form::SearchStore => {
                query.destination = Some(args[1]);
                &args[3..]
            }
        };
        while let Some(word) = options.split_off_first() {
            query.take_option(word, &mut options, form, set)?;
        }
        Ok((query.checked_area(&String::from_utf8_lossy(args[0]), form)?, query))
    }

    /// Takes the option `word`, and removes its values from `rest`.
    fn take_option(
        &mut self,
        word: &[u8],
        rest: &mut &[&'a [u8]],
        form: Form,
        set: &SortedSet<'_>,
    ) -> Result<(), CommandError> {
        let mut values = |count: usize| rest.split_off(..count).ok_or(CommandError::Syntax);
        let is_search = matches!(form, Form::Search | Form::SearchStore);
        let may_store = matches!(form, Form::Radius { may_store: true } | Form::RadiusByMember { may_store: true });
        match word.to_ascii_uppercase().as_slice() {
            b"WITHDIST" => self.details.distance = true,
            b"WITHHASH" => self.details.hash = true,
            b"WITHCOORD" => self.details.point = true,
            b"ANY" => self.takes_any = true,
            b"ASC" => self.order = Some(Order::Ascending),
            b"DESC" => self.order = Some(Order::Descending),
            b"COUNT" => match usize::try_from(integer(values(1)?[0])?) {
                Ok(count @ 1..) => self.count = Some(count),
                _ => return Err(CommandError::text("ERR COUNT must be > 0")),
            },
            b"STORE" | b"STOREDIST" if may_store => {
                self.destination = Some(values(1)?[0]);
                self.stores_distances = is(word, "STOREDIST");
            }
            b"STOREDIST" if form == Form::SearchStore => self.stores_distances = true,
            b"FROMMEMBER" if is_search && !matches!(self.center, Some(Center::Coordinates(_))) => {
                self.center = Some(member_center(set, values(1)?[0])?);
            }
            b"FROMLONLAT" if is_search && !matches!(self.center, Some(Center::Member(_))) => {
                let degrees = values(2)?;
                self.center = Some(Center::Coordinates(parse_point(degrees[0], degrees[1])?));
            }
            b"BYRADIUS" if is_search && !matches!(self.shape, Some(Shape::Box { .. })) => {
                self.take_circle(values(2)?)?;
            }
            b"BYBOX" if is_search && !matches!(self.shape, Some(Shape::Circle { .. })) => self.take_box(values(3)?)?,
            _ => return Err(CommandError::Syntax),
        }
        Ok(())
    }

    /// Takes `radius unit`.
    fn take_circle(&mut self, args: &[&[u8]]) -> Result<(), CommandError> {
        let radius = length(args[0], "radius")?;
        if radius < 0.0 {
            return Err(CommandError::text("ERR radius cannot be negative"));
        }
        self.unit = parse_unit(args[1])?;
        self.shape = Some(Shape::Circle { radius: radius * self.unit });
        Ok(())
    }

    /// Takes `width height unit`.
    fn take_box(&mut self, args: &[&[u8]]) -> Result<(), CommandError> {
        let (width, height) = (length(args[0], "width")?, length(args[1], "height")?);
        if width < 0.0 || height < 0.0 {
            return Err(CommandError::text("ERR height or width cannot be negative"));
        }
        self.unit = parse_unit(args[2])?;
        self.shape = Some(Shape::Box { half_width: width * self.unit / 2.0, half_height: height * self.unit / 2.0 });
        Ok(())
    }

    /// The area, if the options are complete and fit together.
    fn checked_area(&self, command: &str, form: Form) -> Result<Area, CommandError> {
        if self.destination.is_some() && self.details.count() > 0 {
            let storing = if form == Form::SearchStore { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            return Err(CommandError::text(format!(
                "ERR {storing} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )));
        }
        let missing =
            |options| CommandError::text(format!("ERR exactly one of {options} can be specified for {command}"));
        let (Center::Member(center) | Center::Coordinates(center)) =
            self.center.ok_or_else(|| missing("FROMMEMBER or FROMLONLAT"))?;
        let shape = self.shape.ok_or_else(|| missing("BYRADIUS and BYBOX"))?;
        if self.takes_any && self.count.is_none() {
            return Err(CommandError::text("ERR the ANY argument requires COUNT argument"));
        }
        Ok(Area { center, shape })
    }
}

/// The position of a member. If the key does not exist, any point will do, because nothing is found around it.
fn member_center(set: &SortedSet<'_>, member: &[u8]) -> Result<Center, CommandError> {
    match set.score(member) {
        Some(score) => Ok(Center::Member(geohash::decode(score))),
        None if set.is_empty() => Ok(Center::Member(Point::default())),
        None => Err(CommandError::text("ERR could not decode requested zset member")),
    }
}

fn length(arg: &[u8], name: &str) -> Result<f64, CommandError> {
    double::parse(arg).ok_or_else(|| CommandError::text(format!("ERR need numeric {name}")))
}
