//! Reads `examples.txt`, and says why each other command has no example.

use ringkv::codec::reply;
use ringkv::command::catalog::spec::CommandSpec;
use ringkv::command::catalog::table;

const TEXT: &str = include_str!("examples.txt");
const ELEMENTS: usize = 2000;

pub(crate) const SCRIPT: &str = "return(redis.call('SMEMBERS',KEYS[1]))";
pub(crate) const LIBRARY: &str = "#!lua name=examples\nredis.register_function{function_name='members',\
    callback=function(keys)return(redis.call('SMEMBERS',keys[1]))end,flags={'no-writes'}}";

/// The commands without an example, and why they need none.
const EXCEPTED: &[(&str, &str)] = &[
    ("acl config function script|flush script|kill", "administration, which has to work on a full node"),
    ("bgrewriteaof bgsave capture lastsave replconf save shutdown sync", "administration of disks and backups"),
    ("cluster command info latency memory|stats module ready role slowlog", "reports that do not grow with the keys"),
    ("pubsub|channels pubsub|numpat pubsub|shardchannels", "reports on names that count for their subscribers"),
    ("auth client hello quit quorum readonly readwrite reset select", "the setup of a connection"),
    ("ft.cursor", "its rows are those of FT.AGGREGATE with WITHCURSOR"),
    ("discard exec multi", "each example is also sent in a transaction"),
    ("flushall flushdb time unwatch wait waitaof", "they keep nothing, and have short replies"),
    ("monitor", "its cost is unread output, which needs a real socket: see nodes/server/client_memory.rs"),
    (
        "ft.aliasadd ft.aliasdel ft.aliasupdate ft.alter ft.create ft.dropindex",
        "their cost comes later: see indexes.rs",
    ),
];

pub(crate) fn examples() -> impl Iterator<Item = &'static str> {
    TEXT.lines().filter(|line| line.starts_with(char::is_uppercase)).flat_map(|line| line.split(", "))
}

/// The form of an example that a full cache has to answer. Most have no other one.
pub(crate) fn answerable(example: &'static str) -> &'static str {
    let mut pairs = TEXT.lines().filter_map(|line| line.strip_prefix("reduce ")?.split_once(" to "));
    pairs.find(|(costly, _)| *costly == example).map_or(example, |(_, reduced)| reduced)
}

/// Whether a full cache has to answer this form only for values of the usual size.
pub(crate) fn stays_small(example: &str) -> bool {
    TEXT.lines()
        .filter_map(|line| line.strip_prefix("small "))
        .flat_map(|line| line.split(", "))
        .any(|it| it == example)
}

/// The requests that make what the examples need beside their keys: a script, a library, and an index of some hashes.
pub(crate) fn definitions() -> Vec<u8> {
    let mut requests = vec![encode(&["SCRIPT", "LOAD", SCRIPT]), encode(&["FUNCTION", "LOAD", LIBRARY])];
    requests.extend((0..100).map(|number| encode(&["HSET", &format!("doc:{number}"), "text", &"a".repeat(20_000)])));
    let lines = [
        "FT.CREATE index PREFIX 1 doc: SCHEMA text TAG vector VECTOR FLAT 6 TYPE INT8 DIM 4 DISTANCE_METRIC L2",
        "FT.SEARCH index *",
    ];
    requests.extend(lines.map(|line| encode(&words_of(line, 0))));
    requests.concat()
}

pub(crate) fn spec_of(example: &str) -> &'static CommandSpec {
    table::resolve(words_of(example, 0).iter().map(Vec::as_slice)).unwrap()
}

/// Each key, with the commands that make it.
pub(crate) fn fillings() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    let lines = TEXT.lines().filter_map(|line| line.strip_prefix("fill "));
    lines.map(|line| (line.split(' ').nth(1).unwrap(), line.split(", ").collect()))
}

/// The words of an example in one of its repetitions.
pub(crate) fn words_of(example: &str, repetition: usize) -> Vec<Vec<u8>> {
    scaled_words_of(example, repetition, 1)
}

/// The words of an example whose repeated parts, huge strings and documents are `scale` times as large.
pub(crate) fn scaled_words_of(example: &str, repetition: usize, scale: usize) -> Vec<Vec<u8>> {
    let line = match example.split(['{', '}']).collect::<Vec<_>>()[..] {
        [before, part, after] => {
            let parts: Vec<_> = (1..=scale * ELEMENTS).map(|number| part.replace('%', &number.to_string())).collect();
            [before, &parts.join(" "), after].concat()
        }
        _ => example.to_owned(),
    };
    let expand = |(position, word): (usize, &str)| match word {
        _ if position == 0 => word.into(),
        "COMPRESSED" => compressed_payload(),
        "DOCUMENT" => format!(
            "[{}]",
            vec![format!(r#"{{"text":"{}","list":[1,true]}}"#, "a".repeat(4000)); scale * 500].join(",")
        )
        .into(),
        "SCRIPT" => SCRIPT.into(),
        "DIGEST" => sha1_smol::Sha1::from(SCRIPT).digest().to_string().into(),
        _ => {
            let named = word.replace("NEW", &format!("new{repetition}"));
            let size = [("~", 1000), ("LONG", 100_000), ("HUGE", scale * 2_000_000)]
                .into_iter()
                .find(|(mark, _)| word.contains(mark));
            size.map(|(mark, bytes)| named.replace(mark, &"a".repeat(bytes))).unwrap_or(named).into_bytes()
        }
    };
    line.split(' ').enumerate().map(expand).collect()
}

pub(crate) fn encode(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut out = Vec::new();
    reply::array(&mut out, words.len());
    for word in words {
        reply::bulk(&mut out, word.as_ref());
    }
    out
}

/// One byte, and the longest references of LZF to it.
fn compressed_payload() -> Vec<u8> {
    const REFERENCES: u32 = 11_000;
    let mut payload = vec![0, 0xC3];
    for length in [2 + 3 * REFERENCES, 1 + 264 * REFERENCES] {
        payload.push(0x80);
        payload.extend(length.to_be_bytes());
    }
    payload.extend([&b"\0a"[..], &[0xE0, 0xFF, 0].repeat(REFERENCES as usize), &[9, 0]].concat());
    let shift = |sum: u64, _| (sum >> 1) ^ ((sum & 1) * 0x95AC_9329_AC4B_C9B5);
    let checksum = payload.iter().fold(0, |sum, &byte| (0..8).fold(sum ^ u64::from(byte), shift));
    payload.extend(checksum.to_le_bytes());
    payload
}

#[test]
fn each_command_has_a_costly_example_or_a_reason() {
    let shown: Vec<_> = examples().map(|example| spec_of(example).name).collect();
    let specs = table::visible()
        .flat_map(|spec| if spec.subcommands.is_empty() { std::slice::from_ref(spec) } else { spec.subcommands });
    let mut missing = Vec::new();
    for spec in specs.filter(|spec| spec.short_name() != "help" && !shown.contains(&spec.name)) {
        let covers = |name| spec.name == name || spec.name.split('|').next() == Some(name);
        if spec.keys.is_some() || !EXCEPTED.iter().flat_map(|(names, _reason)| names.split(' ')).any(covers) {
            missing.push(spec.name);
        }
    }
    assert!(missing.is_empty(), "add these to examples.txt: {missing:?}");
}
