//! What CAPTURE hands to the tools of 0.3.0 and 0.4.0, which know the prefix of a database but no rules for hash tags.

use ringkv_base::database::Database;

use super::setup::run;
use crate::harness::{Cluster, Layout, RawClient, Reply};

fn parts(reply: Reply) -> Vec<Reply> {
    let Reply::Array(parts) = reply else { panic!("{reply:?} is no array") };
    parts
}

fn bytes(reply: &Reply) -> Vec<u8> {
    let Reply::Bulk(bytes) = reply else { panic!("{reply:?} is no string") };
    bytes.clone()
}

/// The sorted keys of those entries that have a value.
fn keys_of(entries: Vec<Reply>) -> Vec<Vec<u8>> {
    let entries = entries.into_iter().map(parts).filter(|entry| !bytes(&entry[2]).is_empty());
    let mut keys: Vec<_> = entries.map(|entry| bytes(&entry[0])).collect();
    keys.sort();
    keys
}

fn all_keys(client: &mut RawClient, id: &str) -> Vec<Vec<u8>> {
    let (mut entries, mut position) = (Vec::new(), 0);
    loop {
        let mut page = parts(client.ask(&["CAPTURE", "PAGE", id, &position.to_string()]));
        entries.extend(parts(page.remove(1)));
        match page[0] {
            Reply::Integer(next @ 1..) => position = next,
            _ => return keys_of(entries),
        }
    }
}

#[test]
fn a_snapshot_and_a_live_capture_show_no_prefix_of_a_hash_tag() {
    let cluster = Cluster::start(&Layout { hash_tags: "mail = ['mail:']".to_owned(), ..Layout::of(3) });
    let (mut first, mut second) = (cluster.node(0).client(), cluster.node(1).client());
    let write = || run(cluster.ports[0], &["INCR mail:a", "INCR plain", "SELECT 3", "INCR mail:b", "WAIT 2 0"]);
    let expected = [b"mail:a".to_vec(), b"plain".to_vec(), Database::new(3).unwrap().qualify(b"mail:b").to_vec()];
    write();
    let snapshot = parts(first.ask(&["CAPTURE", "SNAPSHOT", "5000"]))[0].text();
    assert_eq!(all_keys(&mut second, &snapshot), expected);

    let live = parts(first.ask(&["CAPTURE", "FOLLOW"]));
    let (id, cursor) = (live[0].text(), live[1].text());
    assert_eq!(all_keys(&mut second, &id), expected);
    write();
    let changed = parts(parts(second.ask(&["CAPTURE", "CHANGES", &id, &cursor])).remove(3));
    let mut changed: Vec<_> = changed.iter().map(bytes).collect();
    changed.sort();
    assert_eq!(changed, expected);
    let read = [vec![b"CAPTURE".to_vec(), b"READ".to_vec(), id.into_bytes()], changed].concat();
    assert_eq!(keys_of(parts(first.ask(&read))), expected);
}
