//! Intersections, unions and differences of sets.

use std::collections::BTreeSet;

use ringkv_base::value::Set;
use ringkv_cluster::handler::UpdateContext;
use smallvec::SmallVec;

use super::open;
use crate::data::collections::arguments::{at_least, is};
use crate::data::collections::destination;
use crate::data::collections::replies::Replies;
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// About what an integer of a result takes, as a number and as a text.
const INTEGER_BYTES: usize = 80;

/// How one or more sets are combined.
#[derive(Clone, Copy)]
pub(super) enum Operation {
    Intersection,
    Union,
    Difference,
}

impl Operation {
    /// The result is built anew, so that its encoding and order depend on its own members and not on those of an
    /// operand.
    fn apply(
        self,
        context: &mut UpdateContext<'_>,
        sets: &mut [Set<'_>],
        first_key: usize,
    ) -> Result<Set<'static>, CommandError> {
        match self {
            Self::Intersection => collect(context, &mut common_members(sets)),
            Self::Union => collect(context, &mut sets.iter().flat_map(Set::iter)),
            Self::Difference => {
                // The parts of the first set that lose a member are copied.
                let first = context.current[first_key];
                reserve::building(context, || first.map_or(0, |first| first.value.memory_len()))?;
                collect(context, &mut difference(sets).iter())
            }
        }
    }

    /// The result in ascending order, if the sets are stored as integers. Such a set is decoded once here, because
    /// each lookup of a member would pass over it.
    fn apply_to_integers(
        self,
        context: &mut UpdateContext<'_>,
        sets: &[Set<'_>],
    ) -> Result<Option<Vec<i64>>, CommandError> {
        let Some(first) = sets[0].integers() else { return Ok(None) };
        let mut result = BTreeSet::from_iter(first);
        for set in &sets[1..] {
            let Some(other) = set.integers() else { return Ok(None) };
            match self {
                Self::Intersection => result.retain(|number| other.binary_search(number).is_ok()),
                Self::Difference => result.retain(|number| other.binary_search(number).is_err()),
                Self::Union => {
                    let before = result.len();
                    result.extend(other);
                    reserve::building(context, || (result.len() - before) * INTEGER_BYTES)?;
                }
            }
        }
        Ok(Some(result.into_iter().collect()))
    }

    fn work(self, sets: &[Set<'_>]) -> Work {
        let mut lengths = sets.iter().map(Set::len);
        Work::Elements(match self {
            Self::Intersection => lengths.min().unwrap_or(0).saturating_mul(sets.len().saturating_sub(1).max(1)),
            Self::Union => lengths.sum(),
            Self::Difference => {
                let first = lengths.next().unwrap_or(0);
                lengths.map(|other| other.min(first)).sum::<usize>().max(first)
            }
        })
    }
}

fn collect(
    context: &mut UpdateContext<'_>,
    members: &mut dyn Iterator<Item = &[u8]>,
) -> Result<Set<'static>, CommandError> {
    let mut set = Set::default();
    for member in members {
        if set.insert(member) {
            reserve::building(context, || member.len() + reserve::ELEMENT_BYTES)?;
        }
    }
    Ok(set)
}

/// Each step goes through the smaller of its two sets, so that neither many small operands nor a huge one are slow.
fn difference<'a>(sets: &[Set<'a>]) -> Set<'a> {
    let mut rest = sets[0].clone();
    for other in &sets[1..] {
        if other.len() < rest.len() {
            for member in other.iter() {
                rest.remove(member);
            }
        } else {
            let before = rest.clone();
            for member in before.common_members(std::slice::from_ref(other)) {
                rest.remove(member);
            }
        }
    }
    rest
}

/// The members of the smallest set that are in all others.
fn common_members<'a>(sets: &'a mut [Set<'_>]) -> impl Iterator<Item = &'a [u8]> {
    sets.sort_by_key(Set::len);
    sets[0].common_members(&sets[1..])
}

/// SINTER key \[key ...\].
pub(super) fn sinter(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut sets = operands(context, 0, Operation::Intersection)?;
    if let Some(numbers) = Operation::Intersection.apply_to_integers(context, &sets)? {
        return reply_with_integers(context, &numbers);
    }
    reserve::building(context, || sets.iter().map(Set::len).min().unwrap_or(0) * size_of::<&[u8]>())?;
    let members: Vec<_> = common_members(&mut sets).collect();
    context.set(members.len());
    context.bulks(members.iter().copied())
}

/// SUNION or SDIFF key \[key ...\].
pub(super) fn reply(context: &mut UpdateContext<'_>, operation: Operation) -> Result<(), CommandError> {
    let mut sets = operands(context, 0, operation)?;
    if let Some(numbers) = operation.apply_to_integers(context, &sets)? {
        return reply_with_integers(context, &numbers);
    }
    let result = operation.apply(context, &mut sets, 0)?;
    context.set(result.len());
    context.bulks(result.iter())
}

fn reply_with_integers(context: &mut UpdateContext<'_>, numbers: &[i64]) -> Result<(), CommandError> {
    let texts: Vec<String> = numbers.iter().map(i64::to_string).collect();
    context.set(texts.len());
    context.bulks(texts.iter().map(String::as_bytes))
}

/// SINTERSTORE, SUNIONSTORE or SDIFFSTORE destination key \[key ...\]. The destination loses its type and its expiry.
pub(super) fn store(context: &mut UpdateContext<'_>, operation: Operation) -> Result<(), CommandError> {
    let mut sets = operands(context, 1, operation)?;
    let result = match operation.apply_to_integers(context, &sets)? {
        Some(numbers) => Set::of_integers(&numbers),
        None => operation.apply(context, &mut sets, 1)?,
    };
    context.length(result.len());
    destination::replace(context, 0, result.into_value())
}

/// SINTERCARD numkeys key \[key ...\] \[LIMIT limit\].
pub(super) fn sintercard(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let keys = at_least(context.args[1], 1, "ERR numkeys should be greater than 0")?;
    let mut limit = 0;
    for option in context.args[2..].get(keys..).ok_or(CommandError::TooFewKeys)?.chunks(2) {
        match *option {
            [word, number] if is(word, "LIMIT") => limit = at_least(number, 0, "ERR LIMIT can't be negative")?,
            _ => return Err(CommandError::Syntax),
        }
    }
    let mut sets = operands(context, 0, Operation::Intersection)?;
    let limit = if limit == 0 { usize::MAX } else { limit };
    let count = match Operation::Intersection.apply_to_integers(context, &sets)? {
        Some(numbers) => numbers.len().min(limit),
        None => common_members(&mut sets).take(limit).count(),
    };
    context.length(count);
    Ok(())
}

/// The sets of the command's keys from `first` on.
fn operands<'a>(
    context: &mut UpdateContext<'a>,
    first: usize,
    operation: Operation,
) -> Result<SmallVec<[Set<'a>; 4]>, CommandError> {
    let sets: SmallVec<_> = (first..context.current.len()).map(|key| open(context, key)).collect::<Result<_, _>>()?;
    operation.work(&sets).announce(context)?;
    if !context.must_be_quick() {
        return Ok(sets);
    }
    // They are few, but may be long.
    let walked = match operation {
        Operation::Intersection => sets.iter().min_by_key(|set| set.len()).map(std::slice::from_ref),
        Operation::Union => Some(&sets[..]),
        Operation::Difference => sets.get(..1),
    };
    let bytes: usize = walked.into_iter().flatten().flat_map(Set::iter).map(<[u8]>::len).sum();
    let passes = if matches!(operation, Operation::Union) { 1 } else { sets.len() };
    Work::Pass(bytes.saturating_mul(passes)).announce(context)?;
    Ok(sets)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::TestBench;

    fn members_of(reply: &str) -> BTreeSet<i64> {
        reply.split("\r\n").filter_map(|line| line.parse().ok()).collect()
    }

    /// Sets on both sides of the limit for integers, with members of all lengths.
    fn integer_set() -> impl Strategy<Value = BTreeSet<i64>> {
        prop::collection::btree_set(prop_oneof![-400..400_i64, any::<i64>()], 0..600)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn sets_of_any_sizes_have_their_common_members(sizes in prop::collection::vec(1..3000_usize, 1..7)) {
            let members = |(step, size): (usize, usize)| (0..size).map(move |number| format!("m{}", number * step));
            let texts: Vec<BTreeSet<String>> = (1..).zip(sizes).map(|set| members(set).collect()).collect();
            let mut sets: Vec<Set<'_>> = texts.iter().map(|set| set.iter().map(String::as_bytes).collect()).collect();
            let expected = texts[0].iter().filter(|member| texts.iter().all(|set| set.contains(*member)));
            let mut found: Vec<&[u8]> = common_members(&mut sets).collect();
            found.sort_unstable();
            prop_assert_eq!(found, expected.map(String::as_bytes).collect::<Vec<_>>());
        }

        #[test]
        fn sets_of_integers_combine_as_sets_of_numbers_do(one in integer_set(), other in integer_set()) {
            let mut bench = TestBench::single_node();
            for (key, set) in [("a", &one), ("b", &other)] {
                for number in set {
                    bench.ask(&format!("SADD {key} {number}"));
                }
            }
            let results = [("SINTER", &one & &other), ("SUNION", &one | &other), ("SDIFF", &one - &other)];
            for (command, expected) in results {
                prop_assert_eq!(&members_of(&bench.ask(&format!("{command} a b"))), &expected);
                prop_assert_eq!(bench.ask(&format!("{command}STORE c a b")), format!(":{}\r\n", expected.len()));
                prop_assert_eq!(&members_of(&bench.ask("SMEMBERS c")), &expected);
                let is_intset = bench.ask("OBJECT ENCODING c").contains("intset");
                prop_assert_eq!(is_intset, (1..=512).contains(&expected.len()));
            }
            let common = (&one & &other).len();
            prop_assert_eq!(bench.ask("SINTERCARD 2 a b LIMIT 20"), format!(":{}\r\n", common.min(20)));
        }
    }
}
