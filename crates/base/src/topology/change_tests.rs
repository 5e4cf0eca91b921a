//! Tests of requests, and of the placement that they lead to.

use super::*;
use crate::config::{ClusterConfig, NodeConfig};

pub(in crate::topology) fn config(nodes: u16) -> ClusterConfig {
    let node =
        |number| NodeConfig { id: format!("n{number}").as_str().into(), addr: format!("n{number}:1"), announce: None };
    let (replication_factor, nodes) = (nodes.min(3), (0..nodes).map(node).collect());
    ClusterConfig {
        replication_factor,
        write_quorum: replication_factor / 2 + 1,
        nodes,
        ..ClusterConfig::single_node()
    }
}

fn join(name: &str, replaces: Option<&str>) -> ChangeRequest {
    let (address, replaces) = (format!("{name}:1"), replaces.map(String::from));
    ChangeRequest::Join(NewMember { name: name.into(), address, replaces, ..NewMember::default() })
}

fn set(name: &str, value: u16) -> ChangeRequest {
    ChangeRequest::Set(vec![Setting::parse(name, &value.to_string()).unwrap()])
}

fn done(state: &ClusterState, request: &ChangeRequest) -> ClusterState {
    let begun = state.after(request, ChangeOptions::default(), None).unwrap().unwrap();
    assert_eq!(begun.after(request, ChangeOptions::default(), None), Ok(None), "a request may be repeated");
    let mut done = begun.switched(0);
    done.members.retain(|member| member.role.stays());
    assert_eq!(done.after(request, ChangeOptions::default(), None), Ok(None), "also when it is done");
    done
}

#[test]
fn a_replacement_takes_exactly_the_places_of_the_replaced() {
    let config = config(6);
    let state = ClusterState::initial(&config);
    let replaced = done(&state, &join("new", Some("n2")));
    let (before, after) = (state.topology(&config), replaced.topology(&config));
    for slot in Slot::all() {
        let expected = before.replicas(slot).as_slice().iter().map(|node| if node.0 == 2 { 6 } else { node.0 });
        assert!(expected.eq(after.replicas(slot).iter().map(|node| node.0)));
    }
    assert_eq!((after.name(NodeNumber(2)), after.name(NodeNumber(6)), after.number_limit()), ("?", "new", 7));
    let again = done(&replaced, &join("n2", None));
    assert_eq!(again.named("n2").map(|member| (member.number, member.label())), Some((7, "n2 7")));
}

#[test]
fn a_join_copies_little_more_than_the_share_of_the_new_node() {
    for nodes in [3, 5, 9] {
        let config = config(nodes);
        let state = ClusterState::initial(&config);
        let (before, after) = (state.topology(&config), done(&state, &join("new", None)).topology(&config));
        let copied = |slot| after.replicas(slot).iter().filter(|&&node| before.must_copy(&after, node, slot)).count();
        let (copies, share) = (Slot::all().map(copied).sum::<usize>(), 3 * 16384 / usize::from(nodes + 1));
        assert!(100 * copies <= 105 * share, "{nodes} nodes: {copies} copies for a share of {share}");
    }
}

#[test]
fn a_single_node_grows_to_three_copies() {
    let mut state = ClusterState::initial(&config(1));
    for (name, expected) in [("a", (2, 2)), ("b", (3, 2)), ("c", (3, 2))] {
        state = done(&state, &join(name, None));
        assert_eq!((state.settings.replication_factor, state.settings.write_quorum), expected);
    }
}

#[test]
fn impossible_requests_are_refused_with_the_reason() {
    let state = ClusterState::initial(&config(3));
    let at = |name: &str, address: &str| {
        ChangeRequest::Join(NewMember { name: name.into(), address: address.into(), ..NewMember::default() })
    };
    for (request, reason) in [
        (ChangeRequest::Leave(vec!["n1".into()]), "the 2 nodes that stay"),
        (ChangeRequest::Leave(vec!["x".into()]), "the members are n0, n1, n2"),
        (at("n1", "x:1"), "choose another name"),
        (at("x", "n1:1"), "the address of n1"),
        (join("n1", Some("n1")), "needs another name"),
        (set("write_quorum", 4), "write_quorum would be 4"),
        (set("read_quorum", 0), "read_quorum would be 0"),
        (set("virtual_nodes", 0), "virtual_nodes must be"),
        (set("zone.x", 1), "no member is named x"),
        (ChangeRequest::Recover(["n0", "n1", "n2"].map(String::from).into()), "restore a backup"),
    ] {
        let error = state.after(&request, ChangeOptions::default(), None).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn invalid_settings_are_refused_with_advice() {
    for (name, value, advice) in [
        ("name", "x", "name cannot be set"),
        ("Request-Timeout-MS", "9", "from 10 to 600000"),
        ("move_rate", "0", "at least 1kb"),
        ("write_quorum", "-1", "a whole number"),
        ("secret", "", "write 1 to 1024"),
        ("zone.n1", "a b", "without spaces"),
    ] {
        let error = Setting::parse(name, value).unwrap_err();
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn numbers_last_for_32768_members() {
    let state = ClusterState { next_number: 32_767, ..ClusterState::initial(&config(3)) };
    let state = done(&done(&state, &join("last", None)), &ChangeRequest::Leave(vec!["n0".into()]));
    assert!(state.after(&join("more", None), ChangeOptions::default(), None).unwrap_err().contains("no number left"));
}

#[test]
fn a_state_is_read_with_its_settings_under_any_name_that_was_ever_stored() {
    let state = ClusterState::initial(&config(1));
    for name in ["virtual_nodes", "hint_ttl_ms", "zone.n0", "secret", "move_rate"] {
        let next = state.after(&set(name, 2000), ChangeOptions::default(), None).unwrap().unwrap();
        let json = serde_json::to_string(&next).unwrap();
        for field in ["settings", "extended_settings", "tagged_settings"] {
            let stored = json.replacen(r#""settings":"#, &format!(r#""{field}":"#), 1);
            assert_eq!(serde_json::from_str::<ClusterState>(&stored).unwrap(), next, "{name} in {field}");
        }
    }
}
