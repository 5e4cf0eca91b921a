//! Real processes that come back with their directories at other addresses.

use std::collections::BTreeSet;
use std::fs;

use ring::signature::Ed25519KeyPair;
use ringkv_base::config::ClusterConfig;
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{AddressBook, AddressFile, MemberAddress};
use ringkv_peer::Announcement;

use crate::harness::machine::{Machine, Process};
use crate::harness::members::run;
use crate::harness::{Layout, RawClient, Reply, TIMEOUT, command, poll, poll_for, wait_until};

impl Machine {
    /// Writes a cluster.toml with the present ports of three nodes, and starts `node` by it.
    fn start_listed(&self, node: usize, settings: &str) -> Process {
        let layout = Layout { settings: settings.to_owned(), request_timeout_ms: 1000, ..Layout::of(3) };
        self.write(&format!("{node}.toml"), &layout.text(&[0, 1, 2].map(|node| self.port(node))));
        self.spawn(node, &format!("--config {node}.toml --node node-{} --dir d{node}", node + 1))
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }

    fn saved(&self, node: usize) -> Option<AddressFile> {
        // Nodes that join at the same time get their numbers in either order.
        let directory = self.directory.path().join(format!("d{node}"));
        (0..4).find_map(|number| AddressFile::load(&directory, NodeNumber(number)).unwrap())
    }

    fn info(&self, node: usize) -> std::io::Result<String> {
        let mut client = RawClient::try_connect(self.port(node))?;
        client.try_send(&command(&["INFO", "ring"]))?;
        Ok(client.try_reply()?.text())
    }

    /// Waits until the first `nodes` are ready, are all linked, and have saved each other's present addresses.
    fn wait_until_all_know(&self, nodes: usize) {
        let addresses: BTreeSet<String> = (0..nodes).map(|node| format!("127.0.0.1:{}", self.port(node))).collect();
        for node in 0..nodes {
            let is_linked = || self.info(node).is_ok_and(|info| info.contains(&format!("peers_up:{}", nodes - 1)));
            let has_saved = |file: AddressFile| {
                file.members.iter().map(|(_, known)| known.address.clone()).collect::<BTreeSet<_>>() == addresses
            };
            let knows = poll_for(TIMEOUT, || (is_linked() && self.saved(node).is_some_and(has_saved)).then_some(()));
            assert!(knows.is_some(), "node {node} has {:?}; its log:\n{}", self.info(node), self.log(node));
            self.wait_for(node, &["READY"], "READY");
            let listed = self.ask(node, &["CLUSTER", "NODES"]).text();
            assert!(addresses.iter().all(|address| listed.contains(&format!("{address}@"))), "{listed}");
        }
    }

    /// Checks that each of three nodes takes a write, and that all see it.
    fn assert_all_write(&self, value: &str) {
        for writer in 0..3 {
            let key = format!("through {writer}");
            self.wait_for(writer, &["SET", &key, value], "OK");
            (0..3).for_each(|reader| self.wait_for(reader, &["GET", &key], value));
        }
    }
}

#[test]
fn a_node_of_the_file_is_found_at_its_new_address_by_nodes_with_the_old_file() {
    let mut machine = Machine::new();
    let secret = "secret = \"0123456789abcdef\"";
    let [first, _second, third] = [0, 1, 2].map(|node| machine.start_listed(node, secret));
    machine.wait_until_all_know(3);
    drop(third);
    machine.move_node(2);
    let third = machine.start_listed(2, secret);
    machine.wait_until_all_know(3);
    machine.assert_all_write("moved");

    drop(first);
    let _first = machine.spawn(0, "--config 0.toml --node node-1 --dir d0");
    machine.wait_until_all_know(3);

    // It comes back where the file says, and has lost its directory and with it its key.
    drop(third);
    fs::remove_dir_all(machine.directory.path().join("d2")).unwrap();
    machine.move_node(2);
    let _third = machine.start_listed(2, secret);
    machine.wait_until_all_know(3);
    machine.assert_all_write("back");
}

#[test]
fn members_that_have_all_moved_say_so_and_find_each_other_by_one_seed() {
    let mut machine = Machine::new();
    let nodes = machine.grow();
    machine.wait_until_all_know(3);
    drop(nodes);
    (0..3).for_each(|node| machine.move_node(node));
    let start = |node, more: &str| machine.spawn(node, &format!("--dir d{node} --port {} {more}", machine.port(node)));
    let lost = start(1, "");
    wait_until("the advice", || machine.log(1).contains("start it with --seed"));
    drop(lost);

    let seed = format!("--seed 127.0.0.1:{}", machine.port(0));
    let nodes = [start(1, &seed), machine.join(2, 0, ""), start(0, &seed)];
    machine.wait_until_all_know(3);
    machine.wait_for(2, &["GET", "orders"], "1000");
    machine.assert_all_write("moved");

    drop(nodes);
    let _nodes = [0, 1, 2].map(|node| machine.spawn(node, &format!("--dir d{node}")));
    machine.wait_until_all_know(3);
    let _fourth = machine.join(3, 1, "");
    machine.wait_until_all_know(4);
    assert!(run(machine.port(3), "status --wait stable 60").unwrap().contains("nodes = 4"));
}

#[test]
fn where_clients_are_restricted_only_the_directory_of_a_member_can_move_it() {
    let mut machine = Machine::new();
    let [_first, _second, third] = [0, 1, 2].map(|node| machine.start_listed(node, ""));
    machine.wait_until_all_know(3);
    assert_eq!(machine.ask(0, &["ACL", "SETUSER", "default", "-flushall"]), Reply::ok());
    drop(third);

    let config = ClusterConfig::load(machine.directory.path().join("0.toml")).unwrap().cluster;
    let known = machine.saved(0).unwrap().members.get(NodeNumber(2)).unwrap().clone();
    let elsewhere = format!("127.0.0.1:{}", machine.port(3));
    let mut members = AddressBook::default();
    members.merge(
        NodeNumber(2),
        &MemberAddress { incarnation: known.incarnation + 1, address: elsewhere.clone(), ..known },
    );
    let right =
        Announcement { fingerprint: config.ring().fingerprint().0, cluster: config.name, cluster_id: None, members };
    let own_key = machine.saved(2).unwrap().private_key;
    for (announcement, secret, key, reason) in [
        (right.clone(), "", [1; 32], "not signed with the key"),
        (right.clone(), "another", own_key, "the cluster secret differs"),
        (Announcement { cluster: "another".to_owned(), ..right.clone() }, "", own_key, "of another cluster"),
        (Announcement { members: AddressBook::default(), ..right }, "", own_key, "speaks for itself"),
    ] {
        let mut client = RawClient::connect(machine.port(0));
        client.send(announcement.to_request(secret.as_bytes(), &Ed25519KeyPair::from_seed_unchecked(&key).unwrap()));
        let reply = client.reply();
        assert!(reply.is_error("NOPERM") && reply.text().contains(reason), "{reply:?}");
        assert!(!machine.info(0).unwrap().contains(&elsewhere));
    }

    machine.move_node(2);
    let _third = machine.start_listed(2, "");
    machine.wait_until_all_know(3);
    machine.assert_all_write("moved");
}

#[test]
fn a_joined_node_starts_as_the_systemd_unit_starts_it_beside_a_first_node_with_a_name() {
    let machine = Machine::new();
    let first = machine.first("--node alpha");
    machine.write("unit.toml", "[server]\ndir = 'state'\n[[nodes]]\nid = 'node-1'\naddr = '127.0.0.1:1'");
    let (seed, port) = (machine.port(0), machine.port(1));
    let joined =
        machine.spawn(1, &format!("join --config unit.toml --seed 127.0.0.1:{seed} --node beta --port {port}"));
    machine.wait_for(1, &["READY"], "READY");
    machine.wait_for(0, &["SET", "k", "v"], "OK");
    poll("its files", TIMEOUT, || machine.directory.path().join("state/beta/addresses.json").exists().then_some(()));
    drop((first, joined));

    let _first = machine.spawn(0, "--dir d0");
    for arguments in ["--config unit.toml", "--config unit.toml --node beta"] {
        let _joined = machine.spawn(1, arguments);
        machine.wait_for(1, &["GET", "k"], "v");
        assert!(machine.info(1).unwrap().contains("alpha"));
    }
}

#[test]
fn nodes_move_with_the_restart_that_changes_their_password() {
    let mut machine = Machine::new();
    let start = |machine: &Machine, node: usize, password: &str| {
        let layout = Layout { server: format!("requirepass = '{password}'"), ..Layout::of(2) };
        machine.write(&format!("{node}.toml"), &layout.text(&[0, 1].map(|node| machine.port(node))));
        machine.spawn(node, &format!("--config {node}.toml --node node-{} --dir d{node}", node + 1))
    };
    let wait_until_known = |machine: &Machine, node: u8| {
        let address = format!("127.0.0.1:{}", machine.port(node.into()));
        let has_it =
            |file: AddressFile| file.members.get(NodeNumber(node.into())).is_some_and(|known| known.address == address);
        wait_until("the address", || machine.saved((1 - node).into()).is_some_and(has_it));
    };
    let before = [0, 1].map(|node| start(&machine, node, "first"));
    (0..2).for_each(|node| wait_until_known(&machine, node));
    let restart = |(node, process): (u8, Process)| {
        drop(process);
        machine.move_node(node.into());
        let process = start(&machine, node.into(), "second");
        wait_until_known(&machine, node);
        process
    };
    let _after: Vec<Process> = (0..).zip(before).map(restart).collect();
    wait_until("the change", || (0..2).all(|node| machine.log(node).contains("all members have the new secret")));
}
