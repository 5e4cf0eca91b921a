//! A search that takes minutes, beside other clients of the same index.

use super::*;

fn index_memory(client: &mut RawClient) -> usize {
    let info = client.ask(&["INFO", "memory"]).text();
    info.lines().find_map(|line| line.strip_prefix("used_memory_indexes:")?.parse().ok()).unwrap()
}

#[test]
fn a_long_search_holds_up_neither_writes_nor_the_searches_that_have_to_see_them() {
    let cluster = Cluster::start(&Layout::of(1));
    let [mut slow, mut quick] = [(); 2].map(|()| cluster.node(0).client());
    assert_eq!(quick.ask(&["FT.CREATE", "texts", "SCHEMA", "text", "TEXT"]), Reply::ok());
    let text = "red green ".repeat(200) + "blue wood";
    for key in 0..1000 {
        assert_eq!(quick.ask(&["HSET", &key.to_string(), "text", &text]), Reply::Integer(1));
    }
    let count = ["FT.SEARCH", "texts", "*", "LIMIT", "0", "0"];
    assert_eq!(quick.ask(&count), Reply::Array(vec![Reply::Integer(1000)]));
    let (memory, mut documents) = (index_memory(&mut quick), 1000);

    slow.send(command(&["FT.SEARCH", "texts", &"\"blue wood\" ".repeat(50_000), "DIALECT", "2"]));
    wait_until("the long search has been left a copy of the index", || {
        documents += 1;
        assert_eq!(quick.ask(&["HSET", &documents.to_string(), "text", "new"]), Reply::Integer(1));
        assert_eq!(quick.ask(&count), Reply::Array(vec![Reply::Integer(documents)]));
        index_memory(&mut quick) >= 2 * memory
    });
    slow.stream().set_nonblocking(true).unwrap();
    assert!(slow.try_reply().is_err(), "the long search has ended");
}
