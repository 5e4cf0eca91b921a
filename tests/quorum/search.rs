//! Search through the commands, on clusters of several sizes. `tests/simulation` has the rules that keep an index up to date.

use ringkv::config::MaxmemoryPolicy;

use super::*;

const CREATE: &str = "FT.CREATE items PREFIX 1 item: SCHEMA name TEXT kind TAG price NUMERIC";
const COUNT: &str = "FT.SEARCH items * LIMIT 0 0";

async fn ask(cluster: &TestCluster, node: usize, command: &str) -> String {
    cluster.connect(node).pipeline(&[command]).await.remove(0).unwrap()
}

async fn count(cluster: &TestCluster, node: usize) -> usize {
    let reply = ask(cluster, node, COUNT).await;
    reply.strip_prefix("*1\r\n:").and_then(|count| count.parse().ok()).unwrap_or_else(|| panic!("{reply}"))
}

/// Creates the index and so many items, which are written one after the other.
async fn with_items(setup: Setup, items: usize) -> Arc<TestCluster> {
    let cluster = setup.start().await;
    assert_eq!(ask(&cluster, 0, CREATE).await, "+OK");
    let mut client = cluster.connect(0);
    for item in 0..items {
        let name = ["tea", "green tea", "tea for tea lovers", "cup", "green cup"][item * item % 7 % 5];
        let command = format!("HSET item:{item} name \"{name}\" kind k{} price {}", item % 3, item * 37 % 101);
        assert_eq!(client.call(&command).await, ClientReply::value(":3"));
        cluster.sleep_ms(2).await;
    }
    cluster
}

fn five() -> Setup {
    Setup::new(5, (3, 2, 1))
}

#[tokio::test(start_paused = true)]
async fn replies_are_the_same_on_one_three_and_five_nodes_and_with_one_down() {
    let requests = [
        "FT.SEARCH items \"tea | green\" WITHSCORES",
        "FT.SEARCH items tea WITHSCORES LIMIT 260 5",
        "FT.SEARCH items * SORTBY price DESC LIMIT 300 7",
        "FT.SEARCH items * LIMIT 499 10",
        "FT.SEARCH items \"tea | green\" SCORER BM25STD.NORM WITHSCORES LIMIT 200 5",
        "FT.SEARCH items \"tea green\" SCORER TFIDF WITHSCORES SLOP 0 HIGHLIGHT SUMMARIZE",
        "FT.AGGREGATE items * APPLY \"split(@name, ' ')\" AS words SORTBY 1 @price MAX 50 GROUPBY 1 @words REDUCE COUNT 0",
        "FT.SEARCH items * LIMIT 600 10",
        "FT.SEARCH items \"@kind:{k1} @price:[10 20]\" RETURN 1 price LIMIT 2 3",
        "FT.AGGREGATE items cup GROUPBY 1 @kind REDUCE AVG 1 @price REDUCE COUNT_DISTINCT 1 @price",
    ];
    let expected = with_items(Setup::new(1, (1, 1, 1)), 500).await.call_all(0, &requests).await;
    assert!(expected.iter().all(|reply| matches!(reply, ClientReply::Value(Some(_)))), "{expected:?}");
    for setup in [three(), five()] {
        let cluster = with_items(setup, 500).await;
        assert_eq!(cluster.call_all(1, &requests).await, expected);
        cluster.crash(0);
        for node in cluster.running() {
            assert_eq!(cluster.call_all(node, &requests).await, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_of_some_key_a_search_is_an_error() {
    for setup in [three(), five()] {
        let cluster = with_items(setup, 50).await;
        let replicas = cluster.replicas_of("item:0");
        replicas[..2].iter().for_each(|&node| cluster.crash(node));
        for node in cluster.running() {
            for request in [COUNT, "FT.AGGREGATE items *", "FT.INFO unknown", "FT._LIST"] {
                let reply = ask(&cluster, node, request).await;
                assert!(reply.starts_with("-NOQUORUM"), "{reply}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_searches_between_its_writes() {
    let cluster = with_items(five(), 0).await;
    let commands = (0..20).flat_map(|item| [format!("HSET item:{item} price 1"), COUNT.to_owned()]);
    let replies = cluster.call_all(0, &commands.collect::<Vec<_>>()).await;
    for (item, replies) in replies.chunks(2).enumerate() {
        assert_eq!(replies[1], ClientReply::value(&format!("*1\r\n:{}", item + 1)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_learns_the_definitions_that_it_has_missed() {
    let cluster = with_items(three(), 5).await;
    cluster.crash(2);
    for command in ["FT.ALTER items SCHEMA ADD size NUMERIC", "FT.ALIASADD stock items"] {
        assert_eq!(ask(&cluster, 0, command).await, "+OK");
    }
    ask(&cluster, 0, "HSET item:1 size 4").await;
    cluster.start(2);
    cluster.until_in_sync().await;
    assert_eq!(ask(&cluster, 2, "FT.SEARCH stock @size:[4] NOCONTENT").await, "*2\r\n:1\r\n$6\r\nitem:1");

    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert_eq!(ask(&cluster, 0, "FT.DROPINDEX stock").await, "+OK");
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    assert_eq!(ask(&cluster, 2, COUNT).await, "-items: no such index");
    assert_eq!(ask(&cluster, 2, "FT.ALIASDEL stock").await, "-Alias does not exist");
}

#[tokio::test(start_paused = true)]
async fn dropping_an_index_deletes_its_documents_only_with_dd_and_frees_its_memory() {
    let cluster = with_items(five(), 30).await;
    ask(&cluster, 0, "HSET other name tea").await;
    for (drop, keys) in [("FT.DROPINDEX items", 31), ("FT.DROPINDEX items DD", 1), ("FLUSHALL", 0)] {
        assert_eq!(ask(&cluster, 1, drop).await, "+OK");
        cluster.sleep_ms(200).await;
        assert_eq!(cluster.count(0).await, Ok(keys));
        for node in cluster.indices() {
            assert_eq!(ask(&cluster, node, "FT._LIST").await, "*0");
            assert!(ask(&cluster, node, "INFO memory").await.contains("used_memory_indexes:0\r\n"));
        }
        assert_eq!(ask(&cluster, 2, CREATE).await, "+OK");
    }
}

#[tokio::test(start_paused = true)]
async fn documents_follow_renames_other_types_expiries_and_databases() {
    let cluster = with_items(five(), 10).await;
    for (command, expected) in [
        ("RENAME item:0 other", 9),
        ("COPY other item:copy", 10),
        ("SET item:1 text", 9),
        ("MOVE item:2 1", 8),
        ("EVAL redis.call('DEL','item:3') 0", 7),
        ("PEXPIRE item:4 500", 7),
    ] {
        ask(&cluster, 0, command).await;
        assert_eq!(count(&cluster, 3).await, expected, "{command}");
    }
    cluster.sleep_ms(500).await;
    assert_eq!(count(&cluster, 4).await, 6);
}

#[tokio::test(start_paused = true)]
async fn indexing_is_no_use_of_a_key_and_evicted_documents_leave() {
    let cluster = with_items(three().with(|config| config.maxmemory_policy = MaxmemoryPolicy::AllKeysLfu), 20).await;
    assert_eq!(ask(&cluster, 0, "CONFIG SET maxmemory 4gb").await, "+OK");
    let frequency = ask(&cluster, 0, "OBJECT FREQ item:0").await;
    assert!(frequency.starts_with(':'), "{frequency}");
    assert_eq!(ask(&cluster, 0, "FT.ALTER items SCHEMA ADD size NUMERIC").await, "+OK");
    for node in cluster.indices() {
        assert_eq!(count(&cluster, node).await, 20);
    }
    assert_eq!(ask(&cluster, 0, "OBJECT FREQ item:0").await, frequency);
    cluster.node(0).local().memory.set_limit(1);
    cluster.sleep_ms(3_000).await;
    assert_eq!((cluster.count(1).await, count(&cluster, 1).await), (Ok(0), 0));
}

#[tokio::test(start_paused = true)]
async fn a_user_searches_only_indexes_whose_keys_it_may_read() {
    let cluster = with_items(three(), 3).await;
    ask(&cluster, 0, "FT.CREATE everything SCHEMA name TEXT").await;
    ask(&cluster, 0, "FT.ALIASADD all everything").await;
    ask(&cluster, 0, "ACL SETUSER reader on >secret %R~item:* +@search").await;
    let mut client = cluster.connect(1);
    client.call("AUTH reader secret").await;
    assert_eq!(client.call(COUNT).await, ClientReply::value("*1\r\n:3"));
    for command in [
        "FT.SEARCH everything *",
        "FT.AGGREGATE all *",
        "FT.INFO everything",
        "FT.CREATE own SCHEMA name TEXT",
        "FT.DROPINDEX items DD",
        "FT.ALIASUPDATE all items",
    ] {
        let reply = client.pipeline(&[command]).await.remove(0).unwrap();
        assert!(reply.starts_with("-NOPERM"), "{command}: {reply}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_searcher_of_the_manual_changes_nothing() {
    let rule =
        include_str!("../../docs/search.md").lines().find(|line| line.starts_with("ACL SETUSER searcher")).unwrap();
    let cluster = with_items(three(), 3).await;
    ask(&cluster, 0, "FT.ALIASADD goods items").await;
    ask(&cluster, 0, &rule.replace("product:", "item:")).await;
    let mut client = cluster.connect(1);
    client.call("AUTH searcher PASSWORD").await;
    for (command, start) in [
        ("FT.DROPINDEX items", "-NOPERM"),
        ("FT.DROPINDEX items DD", "-NOPERM"),
        ("FT.ALTER items SCHEMA ADD more TAG", "-NOPERM"),
        ("FT.CREATE own PREFIX 1 item: SCHEMA name TEXT", "-NOPERM"),
        ("FT.ALIASADD own items", "-NOPERM"),
        ("FT.ALIASUPDATE goods items", "-NOPERM"),
        ("FT.ALIASDEL goods", "-NOPERM"),
        ("FLUSHDB", "-NOPERM"),
        ("FT.SEARCH goods *", "*"),
        ("FT.AGGREGATE items *", "*"),
        ("FT.INFO items", "*"),
        ("FT._LIST", "*"),
    ] {
        let reply = client.pipeline(&[command]).await.remove(0).unwrap();
        assert!(reply.starts_with(start), "{command}: {reply}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_is_refused_in_a_script_and_served_in_a_transaction() {
    let cluster = with_items(three(), 3).await;
    assert!(ask(&cluster, 0, "EVAL return(redis.call('FT.SEARCH','items','*')) 0").await.contains("not allowed"));
    let reply = cluster.connect(0).transaction([COUNT.to_owned(), COUNT.to_owned()]).await;
    assert_eq!(reply, ClientReply::value("*2\r\n*1\r\n:3\r\n*1\r\n:3"));
}

#[tokio::test(start_paused = true)]
async fn large_documents_and_results_cross_the_links() {
    let cluster = with_items(five(), 0).await;
    let blob = "x".repeat(600_000);
    for item in 0..20 {
        ask(&cluster, 0, &format!("HSET item:{item} price {item} blob {blob}")).await;
    }
    let reply = ask(&cluster, 1, "FT.SEARCH items * LIMIT 0 20").await;
    assert_eq!(reply.lines().filter(|line| *line == blob).count(), 20);
}

#[tokio::test(start_paused = true)]
async fn older_clients_find_the_items_of_info_by_position_and_can_drop_an_index() {
    let cluster = with_items(three(), 2).await;
    let info = ask(&cluster, 1, "FT.INFO items").await;
    let from_eighth: Vec<_> =
        info.lines().skip_while(|&line| line != "+num_docs").filter(|&line| line != "$1").collect();
    assert_eq!(
        [9, 42, 43, 45, 47].map(|position| from_eighth[position - 8]),
        [":2", "+percent_indexed", "1", "*0", "*0"]
    );
    assert_eq!(ask(&cluster, 1, "FT.DROPINDEX items \"\"").await, "+OK");
    assert_eq!(ask(&cluster, 1, "DBSIZE").await, ":2");
}

#[tokio::test(start_paused = true)]
async fn a_cursor_is_read_at_any_node_until_it_ends_is_deleted_or_expires() {
    let cluster = with_items(five(), 10).await;
    assert_eq!(ask(&cluster, 0, "FT.CREATE other SCHEMA t TAG").await, "+OK");
    let open = async || ask(&cluster, 1, "FT.AGGREGATE items * LOAD 1 @__key WITHCURSOR COUNT 3 MAXIDLE 5000").await;
    let id_in = |reply: &str| reply.rsplit(':').next().unwrap().to_owned();
    let mut pages = vec![open().await];
    let id = id_in(&pages[0]);
    assert!(ask(&cluster, 0, &format!("FT.CURSOR READ other {id}")).await.starts_with("-Cursor not found"));
    for (node, option) in [(0, ""), (1, "COUNT 2"), (4, "")] {
        pages.push(ask(&cluster, node, &format!("FT.CURSOR READ items {id} {option}")).await);
    }
    let items = |page: &String| page.lines().filter_map(|line| line.strip_prefix("item:")).collect::<String>();
    assert_eq!(pages.iter().map(items).collect::<Vec<_>>(), ["012", "345", "67", "89"]);
    assert_eq!(id_in(&pages[3]), "0");

    let idle = id_in(&open().await);
    cluster.sleep_ms(5000).await;
    let (deleted, lost) = (id_in(&open().await), id_in(&open().await));
    assert_eq!(ask(&cluster, 2, &format!("FT.CURSOR DEL items {deleted}")).await, "+OK");
    for id in [id, idle, deleted, (1_u64 << 52).to_string(), u64::MAX.to_string()] {
        assert_eq!(
            ask(&cluster, 2, &format!("FT.CURSOR READ items {id}")).await,
            format!("-Cursor not found, id: {id}")
        );
    }
    cluster.crash(1);
    assert!(ask(&cluster, 2, &format!("FT.CURSOR READ items {lost}")).await.ends_with("repeat the aggregation"));
}

const OPEN_CURSOR: &str = "FT.AGGREGATE items * LOAD 1 @__key WITHCURSOR COUNT 1";

async fn open_cursor(cluster: &TestCluster, node: usize) -> u64 {
    ask(cluster, node, OPEN_CURSOR).await.rsplit(':').next().unwrap().parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_id_of_a_cursor_fits_into_31_bits_and_leads_every_node_to_it() {
    let cluster = with_items(five(), 10).await;
    for owner in cluster.indices() {
        let id = open_cursor(&cluster, owner).await;
        assert!(i32::try_from(id).is_ok(), "{id}");
        for reader in cluster.indices() {
            let page = ask(&cluster, reader, &format!("FT.CURSOR READ items {id}")).await;
            assert!(page.contains("item:") && page.ends_with(&format!(":{id}")), "{page}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_id_from_before_a_restart_reads_no_new_cursor() {
    let cluster = with_items(three(), 10).await;
    // Both processes count from the same number on.
    fastrand::seed(1);
    let stale = open_cursor(&cluster, 1).await;
    cluster.start(1);
    cluster.until_in_sync().await;
    cluster.sleep_ms(2000).await;
    fastrand::seed(1);
    for _ in 0..20 {
        assert_ne!(open_cursor(&cluster, 1).await, 0);
    }
    assert!(ask(&cluster, 0, &format!("FT.CURSOR READ items {stale}")).await.starts_with("-Cursor not found"));
}

#[tokio::test(start_paused = true)]
async fn the_old_index_serves_its_fields_while_an_altered_one_is_built() {
    let cluster = with_items(three(), 0).await;
    let writes: Vec<_> = (0..6000).map(|item| format!("HSET item:{item} name w{item} kind k{item} size 1")).collect();
    cluster.call_all(0, &writes).await;
    cluster.sleep_ms(2000).await;
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), 10));
    assert_eq!(ask(&cluster, 0, "FT.ALTER items SCHEMA ADD size NUMERIC").await, "+OK");
    assert_eq!(ask(&cluster, 0, "HSET item:new kind k7 size 1").await, ":2");
    let began = cluster.elapsed_ms();
    let timed = async |query| {
        (ask(&cluster, 0, &format!("FT.SEARCH items {query} LIMIT 0 0")).await, cluster.elapsed_ms() - began)
    };
    let (old, new) = tokio::join!(timed("@kind:{k7}"), timed("@size:[1]"));
    assert_eq!([&old.0, &new.0], ["*1\r\n:2", "*1\r\n:6001"]);
    assert!(old.1 <= 60 && new.1 > 60, "{old:?}, {new:?}");
}

#[tokio::test(start_paused = true)]
async fn tagvals_lists_each_tag_that_some_document_still_has_once() {
    let cluster = with_items(five(), 30).await;
    cluster.call_all(0, &["HSET item:0 kind Rare,gone", "HSET item:0 kind Rare"]).await;
    assert_eq!(ask(&cluster, 1, "FT.TAGVALS items kind").await, "*4\r\n$2\r\nk0\r\n$2\r\nk1\r\n$2\r\nk2\r\n$4\r\nrare");
    assert_eq!(ask(&cluster, 1, "FT.TAGVALS items name").await, "-The index has no TAG field `name`");
}

#[tokio::test(start_paused = true)]
async fn each_of_hundreds_of_idle_indexes_finds_its_documents_also_after_a_restart() {
    let cluster = five().start().await;
    let for_all = |command: &str| (0..300).map(|tenant| command.replace('#', &tenant.to_string())).collect::<Vec<_>>();
    cluster.call_all(0, &for_all("HSET t#:a v 1")).await;
    assert_eq!(
        cluster.call_all(0, &for_all("FT.CREATE i# PREFIX 1 t#: SCHEMA v TAG")).await,
        vec![ClientReply::value("+OK"); 300]
    );
    cluster.sleep_ms(3000).await;
    cluster.crash(1);
    cluster.call_all(0, &for_all("HSET t#:b v 1")).await;
    cluster.start(1);
    cluster.until_in_sync().await;
    cluster.sleep_ms(3000).await;
    assert_eq!(
        cluster.call_all(1, &for_all("FT.SEARCH i# * LIMIT 0 0")).await,
        vec![ClientReply::value("*1\r\n:2"); 300]
    );
}

#[tokio::test(start_paused = true)]
async fn an_idle_index_follows_writes_and_expiries_without_a_search() {
    let cluster = with_items(three(), 0).await;
    let is_empty = async || ask(&cluster, 1, "INFO memory").await.contains("used_memory_indexes:0\r");
    cluster.sleep_ms(70_000).await;
    assert!(is_empty().await);
    cluster.call_all(0, &["HSET item:0 name tea", "EXPIRE item:0 10"]).await;
    cluster.sleep_ms(300).await;
    assert!(!is_empty().await);
    cluster.sleep_ms(12_000).await;
    assert!(is_empty().await);
}

#[tokio::test(start_paused = true)]
async fn an_index_with_a_filter_has_only_its_documents() {
    let create = "FT.CREATE adults FILTER @age>17 SCHEMA age NUMERIC";
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    for command in ["HSET a age 30", "HSET b age 9", create, "HSET c age 40", "HSET a age 3"] {
        ask(&cluster, 0, command).await;
    }
    for node in cluster.indices() {
        assert_eq!(ask(&cluster, node, "FT.SEARCH adults * NOCONTENT").await, "*2\r\n:1\r\n$1\r\nc");
    }
    assert_eq!(ask(&cluster, 1, "FT.DROPINDEX adults DD").await, "+OK");
    assert_eq!(ask(&cluster, 2, "EXISTS a b c").await, ":2");
}
