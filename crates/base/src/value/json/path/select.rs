//! Walks a document along a path.

use super::filter::{Filter, Operand, Pattern, Query};
use super::{Location, Match, Matches, Segment, Selector};
use crate::value::json::value::CHILD_STEPS;
use crate::value::json::{Budget, JsonError, JsonType, JsonValue};

/// Each match takes memory until the command has ended.
const MATCHES_MAX: usize = 1 << 22;

/// All values that these segments select.
pub(super) fn all<'a>(
    segments: &[Segment],
    root: JsonValue<'a>,
    budget: &mut Budget,
) -> Result<Matches<'a>, JsonError> {
    let found = first(MATCHES_MAX + 1, segments, (root, root), budget)?;
    if found.len() > MATCHES_MAX { Err(JsonError::TooManyMatches(MATCHES_MAX)) } else { Ok(found) }
}

/// The first so many values that these segments select from a value of the document with this root.
fn first<'a>(
    count: usize,
    segments: &[Segment],
    (root, value): (JsonValue<'a>, JsonValue<'a>),
    budget: &mut Budget,
) -> Result<Matches<'a>, JsonError> {
    let mut found = Matches::default();
    walk(segments, (root, value), budget, &mut |value, location, is_member, budget| {
        // A filter asks for two matches at most, and drops them at once.
        if found.len() >= 2 {
            budget.reserve(2 * size_of::<Match<'_>>() + size_of_val(&**location))?;
        }
        found.0.push(Match { value, location: location.clone(), is_member });
        Ok(found.len() < count)
    })?;
    Ok(found)
}

/// Is shown a value, its location and whether an object holds it. Returns whether the walk goes on.
type Visitor<'a, 'b> = dyn FnMut(JsonValue<'a>, &Location, bool, &mut Budget) -> Result<bool, JsonError> + 'b;

/// Shows the `visitor` what these segments select from a value of the document with this root.
pub(super) fn walk<'a>(
    segments: &[Segment],
    (root, value): (JsonValue<'a>, JsonValue<'a>),
    budget: &mut Budget,
    visitor: &mut Visitor<'a, '_>,
) -> Result<(), JsonError> {
    let mut walk = Walk { root, budget, location: Location::new(), visitor };
    match walk.visit(segments, value, false) {
        Ok(()) | Err(Stop::Enough) => Ok(()),
        Err(Stop::Failed(error)) => Err(*error),
    }
}

/// Why a walk ends early.
enum Stop {
    Enough,
    Failed(Box<JsonError>),
}

impl From<JsonError> for Stop {
    fn from(error: JsonError) -> Self {
        Self::Failed(Box::new(error))
    }
}

/// A walk, depth first. It recurses once for each level of the document.
struct Walk<'a, 'b> {
    root: JsonValue<'a>,
    budget: &'b mut Budget,
    location: Location,
    visitor: &'b mut Visitor<'a, 'b>,
}

impl<'a> Walk<'a, '_> {
    fn visit(&mut self, segments: &[Segment], value: JsonValue<'a>, is_member: bool) -> Result<(), Stop> {
        let Some((segment, rest)) = segments.split_first() else {
            self.budget.spend(CHILD_STEPS * (2 + self.location.len()))?;
            let goes_on = (self.visitor)(value, &self.location, is_member, self.budget)?;
            return if goes_on { Ok(()) } else { Err(Stop::Enough) };
        };
        if matches!(value.json_type(), JsonType::Array | JsonType::Object) {
            segment.selectors.iter().try_for_each(|selector| self.select(selector, rest, value))?;
            if segment.descends {
                self.select(&Selector::Wildcard, segments, value)?;
            }
        }
        Ok(())
    }

    /// Goes on with `rest` at each child of `parent` that the selector takes.
    fn select(&mut self, selector: &Selector, rest: &[Segment], parent: JsonValue<'a>) -> Result<(), Stop> {
        self.budget.spend(CHILD_STEPS)?;
        let is_object = parent.json_type() == JsonType::Object;
        let filter = match *selector {
            Selector::Name(ref name) => {
                let member = parent.member(name, self.budget)?;
                return member.map_or(Ok(()), |member| self.enter(rest, member, true));
            }
            Selector::Index(_) | Selector::Slice { .. } if is_object => return Ok(()),
            Selector::Index(index) => {
                let element = self.element(parent, index)?;
                return element.map_or(Ok(()), |element| self.enter(rest, element, false));
            }
            Selector::Slice { start, end, step } => return self.slice((start, end, step), rest, parent),
            Selector::Wildcard => None,
            Selector::Filter(ref filter) => Some(filter),
        };
        self.budget.spend(parent.lookup_steps())?;
        for (position, (_, child)) in parent.children_from(0).enumerate() {
            self.budget.spend(CHILD_STEPS)?;
            if filter.map_or(Ok(true), |filter| self.passes(filter, child))? {
                self.enter(rest, (position, child), is_object)?;
            }
        }
        Ok(())
    }

    fn enter(
        &mut self,
        rest: &[Segment],
        (position, child): (usize, JsonValue<'a>),
        is_member: bool,
    ) -> Result<(), Stop> {
        self.location.push(position);
        self.visit(rest, child, is_member)?;
        self.location.pop();
        Ok(())
    }

    /// The element with this index, and its position. A negative index counts from the end.
    fn element(&mut self, array: JsonValue<'a>, index: i64) -> Result<Option<(usize, JsonValue<'a>)>, JsonError> {
        let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
        let position = if index < 0 { array.len(self.budget)?.checked_sub(distance) } else { Some(distance) };
        self.budget.spend(array.lookup_steps())?;
        Ok(position.and_then(|position| Some((position, array.children_from(position).next()?.1))))
    }

    fn slice(
        &mut self,
        (start, end, step): (Option<i64>, Option<i64>, i64),
        rest: &[Segment],
        array: JsonValue<'a>,
    ) -> Result<(), Stop> {
        let len = array.len(self.budget)?;
        // Going backwards, the start is included and the end is not, so the range lies one position later.
        let bound = |index: i64| {
            let from_start = i128::from(index) + if index < 0 { len as i128 } else { 0 } + i128::from(step < 0);
            usize::try_from(from_start.max(0)).map_or(len, |position| position.min(len))
        };
        let (low, high) = if step < 0 { (end, start) } else { (start, end) };
        let positions = low.map_or(0, bound)..high.map_or(len, bound);
        self.budget.spend(array.lookup_steps() + CHILD_STEPS * positions.len())?;
        let elements = positions.clone().zip(array.children_from(positions.start).map(|(_, element)| element));
        let distance = usize::try_from(step.unsigned_abs()).unwrap_or(usize::MAX);
        match step {
            0 => Ok(()),
            1.. => elements.step_by(distance).try_for_each(|element| self.enter(rest, element, false)),
            _ => {
                self.budget.reserve(positions.len() / distance * size_of::<(usize, JsonValue<'_>)>())?;
                let taken: Vec<_> =
                    elements.skip(positions.len().saturating_sub(1) % distance).step_by(distance).collect();
                taken.into_iter().rev().try_for_each(|element| self.enter(rest, element, false))
            }
        }
    }

    fn passes(&mut self, filter: &Filter, current: JsonValue<'a>) -> Result<bool, JsonError> {
        self.budget.spend(CHILD_STEPS)?;
        let [digits, other_digits] = &mut [String::new(), String::new()];
        match filter {
            Filter::Any(filters) | Filter::All(filters) => {
                let decisive = matches!(filter, Filter::Any(_));
                for filter in filters {
                    if self.passes(filter, current)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Filter::Not(filter) => Ok(!self.passes(filter, current)?),
            Filter::Exists(query) => Ok(!self.query(1, query, current)?.is_empty()),
            Filter::Compare(left, comparison, right) => {
                let (left, right) =
                    (self.value_of(left, current, digits)?, self.value_of(right, current, other_digits)?);
                comparison.holds(left, right, self.budget)
            }
            Filter::Matches(subject, pattern) => {
                let subject = self.value_of(subject, current, digits)?;
                pattern.finds(subject, self.budget)
            }
            Filter::MatchesValue(subject, pattern, is_whole) => {
                let (subject, pattern) = (self.value_of(subject, current, digits)?, self.query(2, pattern, current)?);
                let [pattern] = &*pattern else { return Ok(false) };
                let pattern = Pattern::of(pattern.value, *is_whole, self.budget)?;
                pattern.map_or(Ok(false), |pattern| pattern.finds(subject, self.budget))
            }
        }
    }

    /// The value of an operand. A query has one only if it selects exactly one. A computed number is kept in `digits`.
    fn value_of<'o>(
        &mut self,
        operand: &'o Operand,
        current: JsonValue<'a>,
        digits: &'o mut String,
    ) -> Result<Option<JsonValue<'o>>, JsonError>
    where
        'a: 'o,
    {
        let number = match operand {
            Operand::Literal(text) => return Ok(Some(text.as_value())),
            Operand::Count(query) => self.query(usize::MAX, query, current)?.len(),
            Operand::Query(query) | Operand::Length(query) => {
                let found = self.query(2, query, current)?;
                let [only] = &*found else { return Ok(None) };
                match (operand, only.value.json_type()) {
                    (Operand::Query(_), _) => return Ok(Some(only.value)),
                    (_, JsonType::String) => String::from_utf8_lossy(&only.value.string(self.budget)?).chars().count(),
                    (_, JsonType::Array | JsonType::Object) => only.value.len(self.budget)?,
                    _ => return Ok(None),
                }
            }
        };
        *digits = number.to_string();
        Ok(Some(JsonValue::Text(digits.as_bytes())))
    }

    fn query(&mut self, count: usize, query: &Query, current: JsonValue<'a>) -> Result<Matches<'a>, JsonError> {
        first(count, &query.segments, (self.root, if query.is_absolute { self.root } else { current }), self.budget)
    }
}
