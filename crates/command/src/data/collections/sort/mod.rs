//! SORT and `SORT_RO`.
//!
//! The keys that patterns name are known only once the collection has been read. The handler asks for them in two
//! steps: first for those of BY, then for those of GET, which are needed only for the elements within LIMIT. Its last
//! run sees all of them at one moment.

mod options;
mod pattern;
mod specs;

use std::cmp::Ordering;

pub(crate) use specs::COMMANDS;

use ringkv_base::value::{Kind, List, Set, SortedSet, ValueRef};
use ringkv_cluster::handler::UpdateContext;

use super::replies::Replies;
use super::{destination, double};
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;
use options::SortOptions;
use pattern::{Named, Pattern, look_up};

fn sort(context: &mut UpdateContext<'_>, may_store: bool) -> Result<(), CommandError> {
    let mut options = SortOptions::parse(&context.args[2..], may_store)?;
    let value = context.current[0].map(|current| current.value);
    match value.map(ValueRef::kind) {
        Some(Kind::Set) => {
            // A set has no order to keep or to reverse. A list that is made of it and a script get a defined one, as in Redis.
            if options.by.is_none() && (options.destination.is_some() || context.is_in_script) {
                (options.by, options.is_alphabetic) = (Some(Pattern::Element), true);
            }
            options.is_descending &= options.by.is_some();
            sort_elements(context, &options, Set::open(value)?.iter())
        }
        Some(Kind::SortedSet) => {
            sort_elements(context, &options, SortedSet::open(value)?.iter().map(|(member, _)| member))
        }
        _ => sort_elements(context, &options, List::open(value)?.iter()),
    }
}

fn sort_elements<'e>(
    context: &mut UpdateContext<'_>,
    options: &SortOptions<'_>,
    elements: impl ExactSizeIterator<Item = &'e [u8]>,
) -> Result<(), CommandError> {
    Work::Elements(elements.len()).announce(context)?;
    // The elements, and two lists of them with their weights.
    reserve::building(context, || elements.len() * 3 * reserve::ELEMENT_BYTES)?;
    let mut elements: Vec<_> = elements.collect();
    if let Some(by) = options.by {
        let Some(weights) = look_up(context, &[by], &elements)? else { return Ok(()) };
        elements = if options.is_alphabetic {
            ordered_by(weights, &elements, options.is_descending)
        } else {
            // Equal numbers are in the order of their elements.
            let numbers =
                weights.iter().zip(&elements).map(|(weight, element)| Ok((number(weight.as_deref())?, element)));
            ordered_by(numbers.collect::<Result<_, CommandError>>()?, &elements, options.is_descending)
        };
    } else if options.is_descending {
        elements.reverse();
    }
    elements.truncate(options.skip.saturating_add(options.take));
    let selected = elements.get(options.skip..).unwrap_or_default();
    let Some(results) = look_up(context, &options.get, selected)? else { return Ok(()) };
    if let Some(name) = options.destination {
        return store(context, name, &results);
    }
    context.array(results.len());
    for result in results {
        context.optional_bulk(result.as_deref());
    }
    Ok(())
}

/// A weight as a number, which is 0 if there is none.
fn number(weight: Option<&[u8]>) -> Result<f64, CommandError> {
    let number = weight.map_or(Some(0.0), double::parse_weight);
    number.ok_or_else(|| CommandError::text("ERR One or more scores can't be converted into double"))
}

/// The elements in the order of their weights. Those of equal weights keep their order.
fn ordered_by<'e, W: PartialOrd>(weights: Vec<W>, elements: &[&'e [u8]], is_descending: bool) -> Vec<&'e [u8]> {
    let mut weighted: Vec<_> = weights.into_iter().zip(elements).collect();
    weighted.sort_by(|(one, _), (other, _)| {
        let order = one.partial_cmp(other).unwrap_or(Ordering::Equal);
        if is_descending { order.reverse() } else { order }
    });
    weighted.into_iter().map(|(_, &element)| element).collect()
}

/// Stores the results as a list, with empty strings for those that are missing.
fn store(context: &mut UpdateContext<'_>, name: &[u8], results: &[Named<'_>]) -> Result<(), CommandError> {
    let mut list = List::default();
    for result in results {
        let element = result.as_deref().unwrap_or_default();
        reserve::building(context, || element.len() + reserve::ELEMENT_BYTES)?;
        list.push_back(element);
    }
    context.length(results.len());
    destination::replace(context, destination::position(context, name)?, list.into_value())
}
