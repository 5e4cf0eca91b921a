//! Clients that wait for elements, at any node, while others leave and nodes die.

use super::*;

/// A new client of a node, which waits in `line`.
fn block(cluster: &Cluster, index: usize, line: &str) -> RawClient {
    let mut client = cluster.node(index).client();
    let Reply::Integer(id) = ask(&mut client, "CLIENT ID") else { panic!("an id is a number") };
    // The reply to what comes before it in a pipeline does not wait.
    client.send(format!("PING\r\n{line}\r\n"));
    assert_eq!(client.reply().text(), "PONG");
    let mut other = cluster.node(index).client();
    wait_until("the client waits", || ask(&mut other, &format!("CLIENT LIST ID {id}")).text().contains("flags=b"));
    // A request to every node follows the entry in the wait queue on the same link.
    ask(&mut other, "DBSIZE");
    client
}

fn strings(texts: &[&str]) -> Reply {
    Reply::Array(texts.iter().copied().map(Reply::bulk).collect())
}

#[test]
fn clients_of_all_nodes_are_served_in_the_order_in_which_they_came() {
    for nodes in [1, 5] {
        let cluster = Cluster::start(&Layout::of(nodes));
        let mut producer = cluster.node(0).client();
        let mut consumers: Vec<_> = (0..5).map(|turn| block(&cluster, turn * 3 % nodes, "BLPOP idle jobs 0")).collect();
        drop(consumers.remove(1));
        for (consumer, job) in consumers.iter_mut().zip(["a", "b", "c", "d"]) {
            ask(&mut producer, &format!("RPUSH jobs {job}"));
            assert_eq!(consumer.reply(), strings(&["jobs", job]), "a client that has left takes nothing");
        }

        let mut mover = block(&cluster, 1 % nodes, "BLMOVE {q}in {q}out LEFT LEFT 0");
        let mut last = block(&cluster, 2 % nodes, "BRPOP {q}out 0");
        ask(&mut producer, "RPUSH {q}in e");
        assert_eq!((mover.reply(), last.reply()), (Reply::bulk("e"), strings(&["{q}out", "e"])));

        let mut scored = block(&cluster, 3 % nodes, "BZPOPMIN scores 0");
        ask(&mut producer, "ZADD scores 2 b 1 a");
        assert_eq!(scored.reply(), strings(&["scores", "a", "1"]));

        ask(&mut producer, "XADD events 1-0 old v");
        ask(&mut producer, "XGROUP CREATE events g $");
        let mut readers: Vec<_> =
            (0..nodes).map(|node| block(&cluster, node, "XREAD BLOCK 0 STREAMS idle events $ $")).collect();
        readers.push(block(&cluster, 0, "XREADGROUP GROUP g one BLOCK 0 STREAMS events >"));
        let mut second = block(&cluster, 4 % nodes, "XREADGROUP GROUP g other BLOCK 0 STREAMS events >");
        ask(&mut producer, "XADD events 2-0 new v");
        let new = ask(&mut producer, "XREAD STREAMS events 1-0");
        for reader in &mut readers {
            assert_eq!(reader.reply(), new);
        }
        ask(&mut producer, "XGROUP DESTROY events g");
        assert!(second.reply().is_error("NOGROUP"));
    }
}

#[test]
fn a_wait_outlasts_any_other_node_and_ends_when_it_is_told_to() {
    let mut cluster = Cluster::start(&Layout::of(3));
    let keys: Vec<String> = (0..12).map(|number| format!("queue{number}")).collect();
    let mut consumers: Vec<_> = keys.iter().map(|key| block(&cluster, 0, &format!("BRPOP {key} 0"))).collect();
    cluster.kill(1);
    for node in [0, 2] {
        wait_until("the loss is noticed", || cluster.node(node).info("peers_up").as_deref() == Some("1"));
    }
    let mut producer = cluster.node(2).client();
    for (key, consumer) in keys.iter().zip(&mut consumers) {
        assert_eq!(producer.ask(&["LPUSH", key, "job"]), Reply::Integer(1));
        assert_eq!(consumer.reply(), strings(&[key, "job"]));
    }

    let Reply::Integer(id) = ask(&mut producer, "CLIENT ID") else { panic!("an id is a number") };
    producer.send("BLPOP idle 0\r\n");
    let mut other = cluster.node(2).client();
    wait_until("it is unblocked", || ask(&mut other, &format!("CLIENT UNBLOCK {id} ERROR")) == Reply::Integer(1));
    assert!(producer.reply().is_error("UNBLOCKED"));
    assert_eq!(cluster.node(2).info("blocked_clients").as_deref(), Some("0"));
}

#[test]
fn waits_are_renewed_and_come_back_after_they_have_expired() {
    let cluster = Cluster::start(&Layout { request_timeout_ms: 400, ..Layout::of(3) });
    let keys: Vec<String> = (0..12).map(|number| format!("queue{number}")).collect();
    let block_on = |node| keys.iter().map(|key| block(&cluster, node, &format!("BLPOP {key} 0"))).collect::<Vec<_>>();
    let (stopped, renewed) = (block_on(0), block_on(1));
    cluster.node(0).signal(Signal::Stop);
    // An entry that is not renewed is dropped after three timeouts, by a sweep that takes one more.
    let mut producer = cluster.node(2).client();
    assert_eq!(ask(&mut producer, "XREAD BLOCK 1800 STREAMS idle 0"), Reply::Null);
    cluster.node(0).signal(Signal::Continue);
    cluster.wait_all_ready();
    for ((key, mut first), mut second) in keys.iter().zip(stopped).zip(renewed) {
        ask(&mut producer, &format!("RPUSH {key} job job"));
        assert_eq!([first.reply(), second.reply()], [strings(&[key, "job"]), strings(&[key, "job"])]);
    }
}

#[test]
fn an_element_goes_back_if_its_client_leaves_during_the_pop() {
    let cluster =
        Cluster::start(&Layout { has_proxies: true, write_quorum: 3, request_timeout_ms: 10_000, ..Layout::of(3) });
    let consumer = block(&cluster, 0, "BLPOP jobs 0");
    // The pop is seen at another replica long before its reply can have reached the consumer's node.
    for other in [1, 2] {
        cluster.links.as_ref().unwrap().delay_one_way(other, 0, Duration::from_millis(300));
        cluster.links.as_ref().unwrap().delay_one_way(0, other, Duration::from_millis(300));
    }
    let (mut producer, mut observer) = (cluster.node(1).client(), cluster.node(1).client());
    producer.send("RPUSH jobs a b\r\n");
    wait_until("it is popped", || ask(&mut observer, "LRANGE jobs 0 -1") == strings(&["b"]));
    drop(consumer);
    wait_until("it is back", || ask(&mut observer, "LRANGE jobs 0 -1") == strings(&["a", "b"]));
}

#[test]
fn a_pop_takes_from_its_first_key_when_one_transaction_fills_several() {
    for nodes in [1, 3, 5] {
        let cluster = Cluster::start(&Layout::of(nodes));
        let mut producer = cluster.node(0).client();
        for turn in 0..20 {
            let (high, low) = (format!("high{turn}"), format!("low{turn}"));
            let line = format!("BRPOP {high} {low} 0");
            // Half of the consumers wait, and the others come at the same moment as the transaction.
            let mut consumer =
                if turn % 2 == 0 { block(&cluster, turn % nodes, &line) } else { cluster.node(turn % nodes).client() };
            if turn % 2 == 1 {
                consumer.send(format!("{line}\r\n"));
            }
            let fill = "redis.call('LPUSH', KEYS[2], 'later') redis.call('LPUSH', KEYS[1], 'first')";
            assert_eq!(producer.ask(&["EVAL", fill, "2", &high, &low]), Reply::Null);
            assert_eq!(consumer.reply(), strings(&[&high, "first"]), "{nodes} nodes");
        }
    }
}
