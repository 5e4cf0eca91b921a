//! The descriptions of the commands on positions.

use crate::catalog::common::{COUNT, KEY, MEMBER, WRITE_DENYOOM};
use crate::catalog::spec::{
    Argument, ArgumentKind, Categories, CommandId, CommandSpec, Events, Flags, Group, KeySearch, KeySpec,
};

use super::members;
use super::query::Form;
use super::search::search;

const READ: &[&str] = &["RO", "access"];
const OVERWRITTEN: &[&str] = &["OW", "update"];

const PER_MEMBER: &str = "O(log N) for each member, N being the size of the sorted set";
const SEARCH: &str = "O(log N + M log M) for M members in or near the area, of N in all";

const DESTINATION: Argument = Argument::key_of(0, "destination");
const SOURCE: Argument = Argument::key_of(1, "source");
const CONDITION: Argument =
    Argument::one_of("condition", &[Argument::word("nx", "NX"), Argument::word("xx", "XX")]).optional();
const CH: Argument = Argument::word("ch", "CH").optional();
const LONGITUDE: Argument = Argument::new("longitude", ArgumentKind::Double);
const LATITUDE: Argument = Argument::new("latitude", ArgumentKind::Double);
const RADIUS: Argument = Argument::new("radius", ArgumentKind::Double);
const WIDTH: Argument = Argument::new("width", ArgumentKind::Double);
const HEIGHT: Argument = Argument::new("height", ArgumentKind::Double);
const UNIT: Argument = Argument::one_of(
    "unit",
    &[Argument::word("m", "M"), Argument::word("km", "KM"), Argument::word("ft", "FT"), Argument::word("mi", "MI")],
);
const ORDER: Argument =
    Argument::one_of("order", &[Argument::word("asc", "ASC"), Argument::word("desc", "DESC")]).optional();
const ANY: Argument = Argument::word("any", "ANY").optional();
const WITHCOORD: Argument = Argument::word("withcoord", "WITHCOORD").optional();
const WITHDIST: Argument = Argument::word("withdist", "WITHDIST").optional();
const WITHHASH: Argument = Argument::word("withhash", "WITHHASH").optional();
const LIMIT: Argument = Argument::block("limit", &[COUNT.token("COUNT"), ANY]).optional();
const POINT: Argument = Argument::block("point", &[LONGITUDE, LATITUDE]);
const CIRCLE: Argument = Argument::block("circle", &[RADIUS, UNIT]);
const BOX: Argument = Argument::block("box", &[WIDTH, HEIGHT, UNIT]);
const FROM: Argument = Argument::one_of("from", &[MEMBER.token("FROMMEMBER"), POINT.token("FROMLONLAT")]);
const BY: Argument = Argument::one_of("by", &[CIRCLE.token("BYRADIUS"), BOX.token("BYBOX")]);
const STORE: Argument = Argument::key_of(1, "key").token("STORE").optional();
const STOREDIST: Argument = Argument::key_of(2, "key").token("STOREDIST").optional();

pub(crate) const COMMANDS: &[CommandSpec] = &[
    command(CommandId::GeoAdd, "geoadd", -5, "Adds members with their positions, or moves them.")
        .documented(Group::Geo, "3.2.0", PER_MEMBER)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[KEY, CONDITION, CH, Argument::block("data", &[LONGITUDE, LATITUDE, MEMBER]).multiple()])
        .handler(members::geoadd)
        .events(Events::Edit('z', "zadd"))
        .in_place(),
    command(CommandId::GeoDist, "geodist", -4, "Tells how far two members are apart.")
        .documented(Group::Geo, "3.2.0", PER_MEMBER)
        .arguments(&[KEY, MEMBER, MEMBER, UNIT.optional()])
        .handler(members::geodist),
    command(CommandId::GeoHash, "geohash", -2, "Returns the geohashes of members as text.")
        .documented(Group::Geo, "3.2.0", PER_MEMBER)
        .arguments(&[KEY, MEMBER.optional().multiple()])
        .handler(members::geohash),
    command(CommandId::GeoPos, "geopos", -2, "Returns the positions of members.")
        .documented(Group::Geo, "3.2.0", PER_MEMBER)
        .arguments(&[KEY, MEMBER.optional().multiple()])
        .handler(members::geopos),
    command(CommandId::GeoSearch, "geosearch", -7, "Returns the members within a circle or a box.")
        .documented(Group::Geo, "6.2.0", SEARCH)
        .arguments(&[KEY, FROM, BY, ORDER, LIMIT, WITHCOORD, WITHDIST, WITHHASH])
        .handler(|context| search(context, Form::Search)),
    command(CommandId::GeoSearchStore, "geosearchstore", -8, "Stores the members within a circle or a box.")
        .documented(Group::Geo, "6.2.0", SEARCH)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(OVERWRITTEN).then(&KeySpec::second(READ)))
        .arguments(&[DESTINATION, SOURCE, FROM, BY, ORDER, LIMIT, Argument::word("storedist", "STOREDIST").optional()])
        .handler(|context| search(context, Form::SearchStore))
        .events(Events::Replace('z', "geosearchstore")),
    command(CommandId::GeoRadius, "georadius", -6, "Returns or stores the members near a point.")
        .documented(Group::Geo, "3.2.0", SEARCH)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(READ).then(&destination("STORE", 6).then(&destination("STOREDIST", 6))))
        .arguments(&[KEY, POINT, CIRCLE, WITHCOORD, WITHDIST, WITHHASH, LIMIT, ORDER, STORE, STOREDIST])
        .handler(|context| search(context, Form::Radius { may_store: true }))
        .events(Events::Replace('z', "georadiusstore")),
    command(CommandId::GeoRadiusRo, "georadius_ro", -6, "Returns the members near a point.")
        .documented(Group::Geo, "3.2.10", SEARCH)
        .arguments(&[KEY, POINT, CIRCLE, WITHCOORD, WITHDIST, WITHHASH, LIMIT, ORDER])
        .handler(|context| search(context, Form::Radius { may_store: false })),
    command(CommandId::GeoRadiusByMember, "georadiusbymember", -5, "Returns or stores the members near a member.")
        .documented(Group::Geo, "3.2.0", SEARCH)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(READ).then(&destination("STORE", 5).then(&destination("STOREDIST", 5))))
        .arguments(&[KEY, MEMBER, CIRCLE, WITHCOORD, WITHDIST, WITHHASH, LIMIT, ORDER, STORE, STOREDIST])
        .handler(|context| search(context, Form::RadiusByMember { may_store: true }))
        .events(Events::Replace('z', "georadiusstore")),
    command(CommandId::GeoRadiusByMemberRo, "georadiusbymember_ro", -5, "Returns the members near a member.")
        .documented(Group::Geo, "3.2.10", SEARCH)
        .arguments(&[KEY, MEMBER, CIRCLE, WITHCOORD, WITHDIST, WITHHASH, LIMIT, ORDER])
        .handler(|context| search(context, Form::RadiusByMember { may_store: false })),
];

/// A command that reads its first argument, unless other flags and keys are given.
const fn command(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .also_in(Categories::GEO)
        .flags(Flags::READONLY)
        .keys(KeySpec::first(READ))
}

/// The key behind `keyword`, in a command whose options begin at `options_at`.
const fn destination(keyword: &'static str, options_at: u8) -> KeySpec {
    KeySpec::movable(KeySearch::Keyword(keyword), options_at, OVERWRITTEN)
}
