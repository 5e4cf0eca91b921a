//! Whole files: our own, constructed ones, and the public samples of redis/librdb.

use std::fs;
use std::path::Path;

use serde_json::Value as Json;

use super::*;
use crate::time::UnixMs;

fn read(file: &[u8]) -> Result<Vec<Item>, RdbError> {
    let mut reader = Reader::new(file)?;
    std::iter::from_fn(|| reader.next_item().transpose()).collect()
}

/// Each key as `database/key: elements`, and the name of whatever is unsupported.
fn describe(file: &[u8]) -> Vec<String> {
    let lines = read(file).unwrap().into_iter().flat_map(|item| match item {
        Item::Unsupported(what) => vec![what.to_string()],
        Item::Library(source) => vec![format!("library {}", source.escape_ascii())],
        Item::Index(index) => vec![format!("index {}", index.name.escape_ascii())],
        Item::Entry(Entry { database, key, content, .. }) | Item::Part(Entry { database, key, content, .. }) => {
            let value =
                content.value.is_some().then(|| format!("{database}/{}: {}", key.escape_ascii(), text(&content)));
            value.into_iter().chain(content.unsupported.iter().map(ToString::to_string)).collect()
        }
    });
    lines.collect()
}

#[test]
fn a_written_file_is_read_back_and_every_cut_or_flipped_bit_is_noticed() {
    let (mut file, mut expected) = (Vec::new(), Vec::new());
    let mut writer = Writer::new(&mut file, UnixMs(1)).unwrap();
    for (database, expires_at, object) in [(0, Some(UnixMs(77)), &b"\0\x01v"[..]), (9, None, b"\x01\x02\x01a\x01b")] {
        let payload = payload(object);
        writer.entry(database, b"12", expires_at, restore(&payload).unwrap().value.unwrap().as_ref()).unwrap();
        expected.push(Item::Entry(Entry::new(database, b"12".to_vec(), expires_at, restore(&payload).unwrap())));
    }
    writer.finish().unwrap();
    assert_eq!(read(&file).unwrap(), expected);
    for at in 0..file.len() {
        assert!(matches!(read(&file[..at]), Err(RdbError::Truncated)));
        for bit in 0..8 {
            let mut damaged = file.clone();
            damaged[at] ^= 1 << bit;
            // A flipped version may be one without checksums.
            assert!(read(&damaged).ok().is_none_or(|items| at == 7 && items == expected), "{at} {bit}");
        }
    }
}

#[test]
fn unsupported_records_are_named_and_the_next_key_is_found() {
    for (start, name) in [
        (
            &b"REDIS0009\x07\x01k\x81\x45\xe2\x52\x38\xdf\x91\x30\x03\x05\x02{}\x02\x07\0"[..],
            "a value of the module type ReJSON-RM",
        ),
        (b"REDIS0009\xf7\0\x02\x02\x03....\x04........\0", "global data of the module type AAAAAAAAA"),
        (b"REDIS0009\xfa\x14keydb-subexpire-when\x011", "KeyDB's expiries of single members"),
        (b"REDIS0009\x40\x01k\x01s................\x01\x01k\0", "a cron job of KeyDB"),
        (b"REDIS0014\x1c\x01k\x02\0\x05\x03\x01a\x06\x01\x07\0\0\0\0\0\0\0", "an array"),
        (b"REDIS9999\xf5\x0e#!lua name=a\n.", "library #!lua name=a\\n."),
        (b"VALKEY080\xf3\x01j\x01\x02\x03", "an unfinished slot migration"),
    ] {
        let file = [start, b"\xf4\x01\x01\0\xf8\x05\xf9\xff\0\x01k\x01v\xff\0\0\0\0\0\0\0\0"].concat();
        assert_eq!(describe(&file), [name, "0/k: v"]);
    }
    assert!(matches!(read(b"REDIS0099\x63\x01k"), Err(RdbError::UnknownType(99))));
    assert!(matches!(read(b"*2\r\n$6\r\nSELECT"), Err(RdbError::NotRdb)));
}

/// An active replica of `KeyDB` writes a field between a key's expiry and the key.
#[test]
fn an_expiry_of_keydb_belongs_to_the_next_key() {
    let file = b"REDIS0009\xfc\x4d\0\0\0\0\0\0\0\xfa\x0bmvcc-tstamp\xc0\0\0\x01k\x01v\xff\0\0\0\0\0\0\0\0";
    assert!(matches!(read(file).unwrap()[..], [Item::Entry(Entry { expires_at: Some(UnixMs(77)), .. })]));
}

fn sample(name: &str) -> Vec<u8> {
    let directory =
        std::env::var_os("RINGKV_RDB_SAMPLES").expect("RINGKV_RDB_SAMPLES names the directory of the samples");
    fs::read(Path::new(&directory).join(name)).unwrap()
}

#[test]
#[ignore = "needs the test dumps of redis/librdb in the directory RINGKV_RDB_SAMPLES"]
fn samples_hold_what_their_json_files_say() {
    let regular = [
        "hash_lp_v11",
        "hash_zl_v6",
        "multiple_lists_strings",
        "plain_zset_v6",
        "set_is_v11",
        "set_lp_v11",
        "zset_lp_v11",
    ];
    let others = [
        ("ziplist_v3", "ziplist_data"),
        ("set_not_expired_v11", "set_not_expired"),
        ("string_int_encoded", "string_int_encoded"),
    ];
    let regular = regular.map(|name| (name, format!("{name}_data")));
    for (name, json) in regular.into_iter().chain(others.map(|(name, json)| (name, json.to_owned()))) {
        let json = [&b"{"[..], &sample(&format!("{json}.json")), b"}"].concat();
        let mut keys: serde_json::Map<String, Json> = serde_json::from_slice(&json).unwrap();
        for item in read(&sample(&format!("{name}.rdb"))).unwrap() {
            let Item::Entry(Entry { key, content, .. }) = item else { panic!("{name}: {item:?}") };
            let kind = content.value.as_ref().unwrap().as_ref().kind();
            let [found, expected] =
                [text(&content), json_text(&keys.remove(str::from_utf8(&key).unwrap()).unwrap(), kind)];
            let [mut found, mut expected] = [&found, &expected].map(|text| text.split(' ').collect::<Vec<_>>());
            if !matches!(kind, Kind::String | Kind::List) {
                found.sort_unstable();
                expected.sort_unstable();
            }
            assert_eq!(found, expected, "{name}");
        }
        assert!(keys.keys().all(|key| key == "__aux__"), "{name}: {keys:?}");
    }
}

fn json_text(json: &Json, kind: Kind) -> String {
    match json {
        Json::Array(elements) => elements.iter().map(|element| json_text(element, kind)).collect::<Vec<_>>().join(" "),
        Json::Object(pairs) => {
            pairs.iter().map(|(name, value)| format!("{name}={}", json_text(value, kind))).collect::<Vec<_>>().join(" ")
        }
        Json::String(score) if kind == Kind::SortedSet => format!("{:?}", score.parse::<f64>().unwrap()),
        other => other.as_str().unwrap().to_owned(),
    }
}

#[test]
#[ignore = "needs the test dumps of redis/librdb in the directory RINGKV_RDB_SAMPLES"]
fn samples_without_comparable_json_are_read() {
    for (name, part) in [
        ("multiple_dbs", "0/x: 0\n1/y: 1\n2/z: 2"),
        ("stream_v11", "message=Message5 1695893015933-0 field1=value1 field2=value2 field3=value3"),
        ("hash_with_expire_v12", "field2=value2@70368744170063 field1=value1@70368744170663 field3=value3"),
        ("function", "library #!lua name=mylib"),
        ("quicklist2_v11", "0/mylist: val3 val2 val1"),
        ("string_lzf", &format!("0/{}: {}\n", "y".repeat(50), "B".repeat(116))),
    ] {
        let text = describe(&sample(&format!("{name}.rdb"))).join("\n");
        assert!(text.contains(part), "{name}: {text}");
    }
}
