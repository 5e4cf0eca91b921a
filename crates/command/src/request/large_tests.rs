//! Tests that large values are stored and sent without a copy, for clients and for peers.

use std::sync::Arc;

use ringkv_base::codec::{LARGE_BULK_BYTES, Requests};
use ringkv_base::ring::{NodeNumber, Slot};

use super::batch::quorum_errors::reply_of;
use super::updates::run_batch;
use crate::testing::{NOW, TestBench, request};
use crate::{Flow, RequestBatch};

fn array(words: &[&str]) -> Requests {
    let bulks: Vec<String> = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    request(format!("*{}\r\n{}", words.len(), bulks.concat()).trim_end())
}

/// The address of a key's value in the store.
fn address_of(bench: &TestBench, key: &str) -> Option<*const u8> {
    let (slot, store) = (Slot::of_key(key.as_bytes()), &bench.server.replica.store);
    store.read(slot, key.as_bytes(), NOW, |lookup| Some(lookup.live()?.string()?.as_ptr()))
}

#[test]
fn a_clients_large_value_is_stored_and_sent_without_a_copy() {
    let (mut bench, mut batch) = (TestBench::single_node(), RequestBatch::default());
    let (large, small) = ("v".repeat(LARGE_BULK_BYTES), "v".repeat(LARGE_BULK_BYTES - 1));
    for (words, value) in [
        (vec!["SET", "k", &large], 2),
        (vec!["SET", "k", &large, "EX", "10"], 2),
        (vec!["SETEX", "k", "10", &large], 3),
    ] {
        let requests = array(&words);
        assert_eq!(bench.dispatch_first(&requests, &mut batch), Flow::Next);
        let received = requests.first().arg(value).as_ptr();
        assert_eq!(address_of(&bench, "k"), Some(received), "{}", words[0]);
        drop(requests);
        assert_eq!(bench.dispatch_first(&array(&["GET", "k"]), &mut batch), Flow::Next);
        let sent = batch.take_large();
        let part = sent[0].parts().next().unwrap();
        assert_eq!((sent.len(), part.as_ptr(), part.len()), (1, received, large.len()));
    }
    let requests = array(&["SET", "k", &small]);
    assert_eq!(bench.dispatch_first(&requests, &mut batch), Flow::Next);
    assert_ne!(address_of(&bench, "k"), Some(requests.first().arg(2).as_ptr()), "it is copied");
}

#[tokio::test]
async fn a_large_value_received_with_other_data_is_copied() {
    let (mut bench, mut batch, large) =
        (TestBench::single_node(), RequestBatch::default(), "v".repeat(LARGE_BULK_BYTES));
    let requests = array(&["MSET", "one", &large, "other", &large]);
    assert_eq!(bench.dispatch_first(&requests, &mut batch), Flow::EndBatch, "it is a slow update");
    tokio::spawn(Arc::clone(&bench.server.updates).run());
    let results = run_batch(&bench.server, batch.take_stages(bench.state.quorum).updates, batch.conditions.order).await;
    assert_eq!(results.into_iter().map(reply_of).collect::<Vec<_>>(), ["+OK\r\n"]);
    for (key, argument) in [("one", 2), ("other", 4)] {
        let place = address_of(&bench, key);
        assert!(place.is_some() && place != Some(requests.first().arg(argument).as_ptr()), "{key}");
    }
}

#[test]
fn a_peers_large_value_is_stored_and_sent_without_a_copy() {
    let (mut bench, mut batch, large) =
        (TestBench::single_node(), RequestBatch::default(), "v".repeat(LARGE_BULK_BYTES));
    bench.state.peer = Some(NodeNumber(0));
    let version = "0000000000000001-0000-000000000001";
    let requests = array(&["RSET", "k", &large, version]);
    assert_eq!(bench.dispatch_first(&requests, &mut batch), Flow::Next);
    assert_eq!(bench.dispatch_first(&array(&["RGET", "k"]), &mut batch), Flow::Next);
    let offer = String::from_utf8(std::mem::take(&mut batch.out)).unwrap();
    assert!(offer.starts_with("+OK\r\n") && offer.contains("VALUE"), "{offer}");
    let fetch = array(&["RVALUE", "GET", "1", &LARGE_BULK_BYTES.to_string()]);
    assert_eq!(bench.dispatch_first(&fetch, &mut batch), Flow::Next);
    let (sent, received) = (batch.take_large(), requests.first().arg(2).as_ptr());
    assert_eq!((address_of(&bench, "k"), sent[0].parts().next().unwrap().as_ptr()), (Some(received), received));
    let (head, tail) = batch.out.split_at(sent[0].at);
    let expected = format!("*3\r\n$34\r\n{version}\r\n$1\r\n-\r\n${LARGE_BULK_BYTES}\r\n");
    assert_eq!((String::from_utf8_lossy(head).into_owned(), tail), (expected, &b"\r\n"[..]));
}
