//! The specifications of the commands of Search. Their versions are those of the module in Redis.

use crate::catalog::common::WRITE_DENYOOM;
use crate::catalog::spec::{Argument, Categories, CommandId, CommandSpec, Events, Flags, Group};

const INDEX: Argument = Argument::string("index");
const ALIAS: Argument = Argument::string("alias");
const QUERY: &[Argument] = &[INDEX, Argument::string("query"), Argument::string("option").optional().multiple()];
const FIELDS: Argument = Argument::string("field").multiple();

const PER_MATCH: &str = "O(N), N being the number of matching documents";
const BUILDS: &str = "O(1), and O(N) in the background, N being the number of keys";

pub(crate) const COMMANDS: &[CommandSpec] = &[
    command(
        CommandId::FtCreate,
        "ft.create",
        -5,
        "Creates an index of the hashes or JSON documents with some prefixes.",
    )
    .documented(Group::Search, "1.0.0", BUILDS)
    .flags(WRITE_DENYOOM.union(Flags::NOSCRIPT))
    .events(Events::None)
    .arguments(&[INDEX, Argument::string("option").optional().multiple(), FIELDS.token("SCHEMA")]),
    command(CommandId::FtAlter, "ft.alter", -6, "Adds fields to an index, which is then built anew.")
        .documented(Group::Search, "1.0.0", BUILDS)
        .flags(WRITE_DENYOOM.union(Flags::NOSCRIPT))
        .events(Events::None)
        .arguments(&[INDEX, Argument::word("schema", "SCHEMA"), FIELDS.token("ADD")]),
    command(CommandId::FtDropIndex, "ft.dropindex", -2, "Drops an index, and with DD deletes its documents.")
        .documented(Group::Search, "2.0.0", "O(1), or with DD O(N), N being the number of documents")
        .flags(WRITE)
        .events(Events::None)
        .also_in(Categories::SEARCH.union(Categories::DANGEROUS))
        .arguments(&[INDEX, Argument::word("dd", "DD").optional()]),
    command(CommandId::FtSearch, "ft.search", -3, "Finds the documents of an index that match a query.")
        .documented(Group::Search, "1.0.0", PER_MATCH)
        .flags(READ)
        .arguments(QUERY),
    command(CommandId::FtAggregate, "ft.aggregate", -3, "Groups, computes, filters and sorts what a query finds.")
        .documented(Group::Search, "1.1.0", PER_MATCH)
        .flags(READ)
        .arguments(QUERY),
    command(CommandId::FtCursor, "ft.cursor", -4, "Reads the next rows of an aggregation, or deletes its cursor.")
        .documented(Group::Search, "1.1.0", "O(N), N being the number of rows")
        .flags(READ)
        .arguments(&[
            Argument::string("action"),
            INDEX,
            Argument::integer("cursor"),
            Argument::integer("count").token("COUNT").optional(),
        ]),
    command(CommandId::FtHybrid, "ft.hybrid", -7, "Fuses the results of a search of texts and one of vectors.")
        .documented(Group::Search, "8.4.0", PER_MATCH)
        .flags(READ)
        .arguments(&[
            INDEX,
            Argument::string("query").token("SEARCH"),
            Argument::string("field").token("VSIM"),
            Argument::string("vector"),
            Argument::string("option").optional().multiple(),
        ]),
    command(CommandId::FtTagVals, "ft.tagvals", 3, "Lists the distinct values of a TAG field.")
        .documented(Group::Search, "1.0.0", "O(N), N being the number of values")
        .flags(READ)
        .arguments(&[INDEX, Argument::string("field")]),
    command(CommandId::FtInfo, "ft.info", 2, "Describes an index, and counts its documents.")
        .documented(Group::Search, "1.0.0", "O(1)")
        .flags(READ)
        .arguments(&[INDEX]),
    command(CommandId::FtList, "ft._list", 1, "Lists the indexes.")
        .documented(Group::Search, "2.0.0", "O(N), N being the number of indexes")
        .flags(READ),
    command(CommandId::FtAliasAdd, "ft.aliasadd", 3, "Gives an index a further name.")
        .documented(Group::Search, "1.0.0", "O(1)")
        .flags(WRITE)
        .events(Events::None)
        .arguments(&[ALIAS, INDEX]),
    command(
        CommandId::FtAliasUpdate,
        "ft.aliasupdate",
        3,
        "Gives an index a further name, which another may have had.",
    )
    .documented(Group::Search, "1.0.0", "O(1)")
    .flags(WRITE)
    .events(Events::None)
    .arguments(&[ALIAS, INDEX]),
    command(CommandId::FtAliasDel, "ft.aliasdel", 2, "Removes a further name of an index.")
        .documented(Group::Search, "1.0.0", "O(1)")
        .flags(WRITE)
        .events(Events::None)
        .arguments(&[ALIAS]),
];

const READ: Flags = Flags::READONLY.union(Flags::NOSCRIPT);
const WRITE: Flags = Flags::WRITE.union(Flags::NOSCRIPT);

const fn command(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).also_in(Categories::SEARCH)
}
