//! Long work of some clients holds up no shorter work of others.

use super::*;

#[test]
fn slow_commands_pass_more_endless_scripts_than_there_are_threads() {
    let cluster = Cluster::start(&Layout { server: "script_time_limit_ms = 60000".to_owned(), ..Layout::of(1) });
    let node = cluster.node(0);
    let mut endless: Vec<_> = (0..20).map(|_| node.client()).collect();
    for (number, client) in endless.iter_mut().enumerate() {
        client.send(command(&["EVAL", "while true do end", "1", &number.to_string()]));
    }
    let mut other = node.client();
    for _ in 0..3 {
        assert_eq!(other.ask(&["SETRANGE", "large", "2999999", "a"]), Reply::Integer(3_000_000));
        assert_eq!(other.ask(&["GETDEL", "large"]).text().len(), 3_000_000);
    }
    for client in &endless {
        client.stream().set_nonblocking(true).unwrap();
        assert!(client.stream().peek(&mut [0]).is_err(), "a script has ended");
    }
}

#[test]
fn a_long_search_ends_with_its_client() {
    let cluster = Cluster::start(&Layout { request_timeout_ms: 200, ..Layout::of(1) });
    let mut client = cluster.node(0).client();
    let words =
        |count, mark| (0..count).map(|number| format!("{mark}w{number:07}{mark}")).collect::<Vec<_>>().join("|");
    assert_eq!(client.ask(&["FT.CREATE", "index", "SCHEMA", "text", "TEXT", "NOSTEM"]), Reply::ok());
    assert_eq!(client.ask(&["HSET", "k", "text", &words(50_000, "")]), Reply::Integer(1));
    client.send(command(&["FT.SEARCH", "index", &words(10_000, "%"), "DIALECT", "2"]));
    client.end_sending();
    assert!(client.reply().is_error("ERR the search was ended"));
}
