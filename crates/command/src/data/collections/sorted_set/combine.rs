//! Unions, intersections and differences of sorted sets. A plain set takes part with a score of 1 for each member.

use std::cmp::Ordering;

use foldhash::HashMap;
use ringkv_base::value::{Set, SortedSet, ValueRef};
use ringkv_cluster::handler::UpdateContext;

use super::{reply_entries, store_entries};
use crate::data::collections::arguments::{at_least, integer, is};
use crate::data::collections::double;
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// How the members of the inputs are combined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// What becomes of the result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Output {
    Reply,
    /// It replaces the first key.
    Store,
    /// Only its members are counted.
    Count,
}

type Entry<'s> = (&'s [u8], f64);

/// ZUNION, ZINTER and ZDIFF, their forms that store, and ZINTERCARD.
pub(super) fn combine(
    context: &mut UpdateContext<'_>,
    operation: Operation,
    output: Output,
) -> Result<(), CommandError> {
    let mut query = Query::parse(context, operation, output)?;
    if operation != Operation::Difference {
        // An intersection then walks its smallest input. Redis adds scores in this order too, which decides rounding.
        query.inputs.sort_by_key(Input::len);
    }
    let walked = if operation == Operation::Union { &query.inputs[..] } else { &query.inputs[..1] };
    // Each member of the first input is looked up in all others.
    let passes = (query.inputs.len() - walked.len()).max(1);
    Work::Elements(walked.iter().map(Input::len).sum::<usize>().saturating_mul(passes)).announce(context)?;
    if context.must_be_quick() {
        let bytes: usize = walked.iter().flat_map(Input::entries).map(|(member, _)| member.len()).sum();
        Work::Pass(bytes.saturating_mul(passes)).announce(context)?;
    }
    if output == Output::Count {
        context.length(query.entries(operation).take(query.limit).count());
        return Ok(());
    }
    // A union has a table of its members beside their list.
    reserve::building(context, || walked.iter().map(Input::len).sum::<usize>() * 2 * reserve::ELEMENT_BYTES)?;
    let mut entries: Vec<Entry<'_>> = query.entries(operation).collect();
    entries.sort_unstable_by(|one, other| (one.1, one.0).partial_cmp(&(other.1, other.0)).unwrap_or(Ordering::Equal));
    if output == Output::Store {
        return store_entries(context, 0, entries);
    }
    reply_entries(context, entries.len(), entries.iter().copied(), query.with_scores)
}

/// The inputs, of which there is at least one, and the options.
struct Query<'a> {
    inputs: Vec<Input<'a>>,
    aggregate: Aggregate,
    with_scores: bool,
    limit: usize,
}

impl<'a> Query<'a> {
    fn parse(context: &UpdateContext<'a>, operation: Operation, output: Output) -> Result<Self, CommandError> {
        let destinations = usize::from(output == Output::Store);
        let args = &context.args[1 + destinations..];
        let Ok(count @ 1..) = usize::try_from(integer(args[0])?) else {
            let name = String::from_utf8_lossy(context.args[0]).to_ascii_lowercase();
            return Err(CommandError::text(format!("ERR at least 1 input key is needed for '{name}' command")));
        };
        let mut options = args[1..].get(count..).ok_or(CommandError::Syntax)?;
        let values = context.current[destinations..].iter().map(|current| current.map(|current| current.value));
        let inputs = values.map(Input::open).collect::<Result<_, _>>()?;
        let mut query = Self { inputs, aggregate: Aggregate::Sum, with_scores: false, limit: usize::MAX };
        let combines_scores = operation != Operation::Difference && output != Output::Count;
        while let Some(word) = options.split_off_first() {
            let mut values = |count: usize| options.split_off(..count).ok_or(CommandError::Syntax);
            if combines_scores && is(word, "WEIGHTS") {
                for (input, weight) in query.inputs.iter_mut().zip(values(count)?) {
                    input.weight =
                        double::parse(weight).ok_or_else(|| CommandError::text("ERR weight value is not a float"))?;
                }
            } else if combines_scores && is(word, "AGGREGATE") {
                query.aggregate = Aggregate::parse(values(1)?[0])?;
            } else if output == Output::Reply && is(word, "WITHSCORES") {
                query.with_scores = true;
            } else if output == Output::Count && is(word, "LIMIT") {
                let limit = at_least(values(1)?[0], 0, "ERR LIMIT can't be negative")?;
                query.limit = if limit == 0 { usize::MAX } else { limit };
            } else {
                return Err(CommandError::Syntax);
            }
        }
        for input in &mut query.inputs {
            input.ignores_scores = query.aggregate == Aggregate::Count;
        }
        Ok(query)
    }

    /// The entries of the result, in no particular order.
    fn entries(&self, operation: Operation) -> Box<dyn Iterator<Item = Entry<'_>> + '_> {
        let (first, others) = (&self.inputs[0], &self.inputs[1..]);
        match operation {
            Operation::Union => {
                let mut scores = HashMap::default();
                for (member, score) in self.inputs.iter().flat_map(Input::entries) {
                    scores
                        .entry(member)
                        .and_modify(|total| *total = self.aggregate.apply(*total, score))
                        .or_insert(score);
                }
                Box::new(scores.into_iter())
            }
            Operation::Intersection => Box::new(first.entries().filter_map(move |(member, score)| {
                let add = |total, input: &Input<'_>| Some(self.aggregate.apply(total, input.score(member)?));
                Some((member, others.iter().try_fold(score, add)?))
            })),
            Operation::Difference => Box::new(
                first.entries().filter(move |(member, _)| others.iter().all(|input| input.score(member).is_none())),
            ),
        }
    }
}

/// The value of one key, and the factor for its scores.
struct Input<'a> {
    members: Members<'a>,
    weight: f64,
    /// Whether each member has the score 1, as in a plain set.
    ignores_scores: bool,
}

enum Members<'a> {
    Sorted(SortedSet<'a>),
    Plain(Set<'a>),
}

impl<'a> Input<'a> {
    fn open(value: Option<ValueRef<'a>>) -> Result<Self, CommandError> {
        let members = SortedSet::open(value).map(Members::Sorted).or_else(|_| Set::open(value).map(Members::Plain))?;
        Ok(Self { members, weight: 1.0, ignores_scores: false })
    }

    fn len(&self) -> usize {
        match &self.members {
            Members::Sorted(set) => set.len(),
            Members::Plain(set) => set.len(),
        }
    }

    fn weighted(&self, score: f64) -> f64 {
        if self.ignores_scores { self.weight } else { score * self.weight }
    }

    /// The weighted score of a member, which is NaN for zero times infinity.
    fn score(&self, member: &[u8]) -> Option<f64> {
        match &self.members {
            Members::Sorted(set) => set.score(member).map(|score| self.weighted(score)),
            Members::Plain(set) => set.contains(member).then_some(self.weight),
        }
    }

    /// All members with their weighted scores, none of which is NaN.
    fn entries(&self) -> Box<dyn Iterator<Item = Entry<'_>> + '_> {
        match &self.members {
            Members::Sorted(set) => {
                Box::new(set.iter().map(|(member, score)| (member, zero_if_nan(self.weighted(score)))))
            }
            Members::Plain(set) => Box::new(set.iter().map(|member| (member, self.weight))),
        }
    }
}

/// How the scores that a member has in several inputs become one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Aggregate {
    Sum,
    /// The sum of the weights of the inputs that have the member.
    Count,
    Min,
    Max,
}

impl Aggregate {
    fn parse(word: &[u8]) -> Result<Self, CommandError> {
        let names = [("SUM", Self::Sum), ("MIN", Self::Min), ("MAX", Self::Max), ("COUNT", Self::Count)];
        names.into_iter().find_map(|(name, aggregate)| is(word, name).then_some(aggregate)).ok_or(CommandError::Syntax)
    }

    fn apply(self, total: f64, score: f64) -> f64 {
        match self {
            Self::Sum | Self::Count => zero_if_nan(total + score),
            Self::Min if score < total => score,
            Self::Max if score > total => score,
            Self::Min | Self::Max => total,
        }
    }
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
