//! The descriptions of SORT and `SORT_RO`.

use crate::catalog::common::{COUNT, OFFSET, WRITE_DENYOOM};
use crate::catalog::spec::{
    Argument, ArgumentKind, Categories, CommandId, CommandSpec, Events, Flags, Group, KeySearch, KeySpec,
};

use super::sort;

const SOURCE: KeySpec = KeySpec::first(&["RO", "access"]);
const PATTERNS: KeySpec = KeySpec::movable(KeySearch::SortPatterns, 2, &["RO", "access"]);
const DESTINATION: KeySpec = KeySpec::movable(KeySearch::SortDestination, 2, &["OW", "update"]);

const CATEGORIES: Categories =
    Categories::LIST.union(Categories::SET).union(Categories::SORTED_SET).union(Categories::DANGEROUS);
const COMPLEXITY: &str = "O(N log N), N being the number of elements";

const BY: Argument = Argument::new("by-pattern", ArgumentKind::Pattern).token("BY").optional();
const LIMIT: Argument = Argument::block("limit", &[OFFSET, COUNT]).token("LIMIT").optional();
const GET: Argument = Argument::new("get-pattern", ArgumentKind::Pattern).token("GET").optional().multiple_with_token();
const ORDER: Argument =
    Argument::one_of("order", &[Argument::word("asc", "ASC"), Argument::word("desc", "DESC")]).optional();
const ALPHA: Argument = Argument::word("sorting", "ALPHA").optional();
const STORE: Argument = Argument::key_of(2, "destination").token("STORE").optional();

pub(crate) const COMMANDS: &[CommandSpec] = &[
    CommandSpec::new(CommandId::Sort, "sort", -2, "Returns or stores the elements of a collection in order.")
        .documented(Group::Generic, "1.0.0", COMPLEXITY)
        .flags(WRITE_DENYOOM)
        .also_in(CATEGORIES)
        .keys(SOURCE.then(&PATTERNS.then(&DESTINATION)))
        .arguments(&[Argument::key(), BY, LIMIT, GET, ORDER, ALPHA, STORE])
        .handler(|context| sort(context, true))
        .events(Events::Replace('l', "sortstore"))
        .uses_unnamed_keys(),
    CommandSpec::new(CommandId::SortRo, "sort_ro", -2, "Returns the elements of a collection in order.")
        .documented(Group::Generic, "7.0.0", COMPLEXITY)
        .flags(Flags::READONLY)
        .also_in(CATEGORIES)
        .keys(SOURCE.then(&PATTERNS))
        .arguments(&[Argument::key(), BY, LIMIT, GET, ORDER, ALPHA])
        .handler(|context| sort(context, false))
        .uses_unnamed_keys(),
];
