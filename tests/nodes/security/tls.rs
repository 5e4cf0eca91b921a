//! TLS for clients and between nodes.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use ringkv_base::tls::{BlockingStream, ClientOptions, Connector};
use tempfile::TempDir;

use super::{edit_config, failed_start, layout};
use crate::harness::{
    Cluster, Layout, Ports, Program, RawClient, Reply, Requirement, TIMEOUT, command, require, ringkv_command,
    wait_until,
};

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -addext subjectAltName=IP:127.0.0.1";
const SIGN_REQUEST: &str = "x509 -req -in node.csr -copy_extensions copy -CA ca.crt -CAkey ca.key";

/// An authority `ca`, and a certificate `node` that it has signed.
struct Certificates(TempDir);

impl Certificates {
    fn new() -> Self {
        let this = Self(tempfile::tempdir().unwrap());
        this.openssl(&format!("req -x509 {NEW_KEY} -subj /CN=ca -keyout ca.key -out ca.crt"));
        this.openssl(&format!("req {NEW_KEY} -subj /CN=node -keyout node.key -out node.csr"));
        this.openssl(&format!("{SIGN_REQUEST} -out node.crt"));
        this
    }

    fn openssl(&self, arguments: &str) {
        let output = Requirement::Openssl.command().args(arguments.split(' ')).current_dir(&self.0).output();
        let output = output.expect("the program openssl is installed");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Nodes with these certificates and more lines for `[server]`, and without TLS ports yet.
    fn configure(&self, nodes: usize, more: &str) -> Cluster {
        let [cert, key, ca] = ["node.crt", "node.key", "ca.crt"].map(|name| self.path(name));
        let server = format!("tls_cert_file = {cert:?}\ntls_key_file = {key:?}\ntls_ca_cert_file = {ca:?}\n{more}");
        Cluster::configure(Layout { server, ..layout(nodes) })
    }

    /// What redis-cli prints when it trusts the authority and presents the certificate `identity`.
    fn cli(&self, port: u16, identity: Option<&str>, request: &str) -> String {
        let mut cli = Command::new("timeout");
        cli.arg("60").arg(Requirement::RedisCliWithTls.command().get_program());
        cli.args(["--tls", "--cacert", "ca.crt", "-p", &port.to_string()]).current_dir(&self.0);
        if let Some(name) = identity {
            cli.args(["--cert", &format!("{name}.crt"), "--key", &format!("{name}.key")]);
        }
        String::from_utf8(cli.args(request.split(' ')).output().unwrap().stdout).unwrap().trim().to_owned()
    }

    fn connect(&self, port: u16, server_name: &str) -> std::io::Result<BufReader<BlockingStream>> {
        let [cert_file, key_file, ca_cert_file] =
            ["node.crt", "node.key", "ca.crt"].map(|name| Some(PathBuf::from(self.path(name))));
        let options = ClientOptions { ca_cert_file, cert_file, key_file, server_name: Some(server_name.to_owned()) };
        let address = format!("127.0.0.1:{port}");
        let socket = TcpStream::connect(&address)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        Connector::new(&options).unwrap().connect_blocking(&address, socket).map(BufReader::new)
    }
}

fn set_tls_ports(cluster: &Cluster, ports: &[u16]) {
    for (port, number) in ports.iter().zip(1..) {
        let id = format!("id = \"node-{number}\"");
        edit_config(cluster, &id, &format!("{id}\ntls_port = {port}"));
    }
}

/// Starts the nodes with a TLS port beside the plain one.
fn start(mut cluster: Cluster) -> (Cluster, Ports) {
    let ports = Ports::reserve(cluster.ports.len());
    set_tls_ports(&cluster, &ports.numbers);
    (0..ports.numbers.len()).for_each(|index| cluster.spawn(index));
    cluster.wait_all_ready();
    (cluster, ports)
}

/// The first line of the reply.
fn ask(client: &mut BufReader<BlockingStream>, words: &[&[u8]]) -> String {
    client.get_mut().write_all(&command(words)).unwrap();
    let mut line = String::new();
    client.read_line(&mut line).unwrap();
    line.trim_end().to_owned()
}

#[test]
fn long_pipelines_end_over_tls() {
    require!(Openssl);
    let files = Certificates::new();
    let (_cluster, ports) = start(files.configure(1, ""));
    crate::harness::assert_long_pipelines(files.connect(ports.numbers[0], "127.0.0.1").unwrap().get_mut());
}

#[test]
fn nodes_without_a_plain_port_replicate_values_larger_than_any_buffer() {
    require!(Openssl, RedisCliWithTls);
    let files = Certificates::new();
    let mut cluster = files.configure(2, "tls_replication = true");
    set_tls_ports(&cluster, &cluster.ports);
    (0..2).for_each(|index| cluster.spawn(index));
    wait_until("ready", || cluster.ports.iter().all(|&port| files.cli(port, Some("node"), "READY") == "READY"));
    let value: Vec<u8> = (0..=250).cycle().take(12 << 20).collect();
    let [mut writer, mut reader] = [0, 1].map(|index| files.connect(cluster.ports[index], "127.0.0.1").unwrap());
    assert_eq!(ask(&mut writer, &[b"SET", b"k", &value]), "+OK");
    assert_eq!(ask(&mut reader, &[b"GET", b"k"]), format!("${}", value.len()));
    reader.get_mut().write_all(b"QUIT\r\n").unwrap();
    let mut rest = Vec::new();
    reader.read_to_end(&mut rest).unwrap();
    assert!(rest.strip_suffix(b"\r\n+OK\r\n") == Some(&value));

    let mut plain = RawClient::connect(cluster.ports[0]);
    plain.send("PING\r\n");
    assert!(plain.try_reply().is_err());
}

#[test]
fn clients_need_a_valid_certificate_as_far_as_the_setting_says() {
    require!(Openssl, RedisCliWithTls);
    let (files, foreign) = (Certificates::new(), Certificates::new());
    files.openssl("x509 -req -in node.csr -copy_extensions copy -CA ca.crt -CAkey ca.key -days 0 -out expired.crt");
    fs::copy(files.path("node.key"), files.path("expired.key")).unwrap();
    let (cluster, ports) = start(files.configure(1, ""));
    let (port, foreign_node, foreign_ca) = (ports.numbers[0], foreign.path("node"), foreign.path("ca"));
    wait_until("the expiry", || files.cli(port, Some("expired"), "PING") != "PONG");
    let identities = [Some("node"), Some("ca"), None, Some("expired"), Some(&foreign_node), Some(&foreign_ca)];
    for (setting, admitted) in [("yes", 2), ("optional", 3), ("no", 6)] {
        assert_eq!(cluster.node(0).client().ask(&["CONFIG", "SET", "tls-auth-clients", setting]), Reply::ok());
        for (index, identity) in identities.into_iter().enumerate() {
            assert_eq!(files.cli(port, identity, "PING") == "PONG", index < admitted, "{setting}: {identity:?}");
        }
    }
    assert!(files.connect(port, "another-name").is_err() && foreign.connect(port, "127.0.0.1").is_err());
    wait_until("failed handshakes free their places", || cluster.node(0).info("connected_clients").unwrap() == "1");
}

#[test]
fn files_may_have_byte_order_marks() {
    require!(Openssl);
    let (files, foreign) = (Certificates::new(), Certificates::new());
    let marked = |files: &Certificates, name| format!("\u{feff}{}", fs::read_to_string(files.path(name)).unwrap());
    for name in ["node.crt", "node.key"] {
        fs::write(files.path(name), marked(&files, name)).unwrap();
    }
    fs::write(files.path("ca.crt"), marked(&foreign, "ca.crt") + &marked(&files, "ca.crt")).unwrap();
    let (_cluster, ports) = start(files.configure(1, ""));
    assert!(ask(&mut files.connect(ports.numbers[0], "127.0.0.1").unwrap(), &[b"PING"]).contains("PONG"));
}

#[test]
fn a_self_signed_certificate_is_trusted_only_until_it_expires() {
    require!(Openssl);
    let files = Certificates::new();
    let (cluster, ports) = start(files.configure(1, "tls_auth_clients = \"no\""));
    for (days, is_trusted) in [(1, true), (0, false)] {
        files.openssl(&format!("x509 -in ca.crt -key ca.key -days {days} -out own.crt"));
        fs::copy(files.path("own.crt"), files.path("ca.crt")).unwrap();
        let request = ["CONFIG", "SET", "tls-cert-file", &files.path("ca.crt"), "tls-key-file", &files.path("ca.key")];
        assert_eq!(cluster.node(0).client().ask(&request), Reply::ok());
        wait_until("the verdict", || files.connect(ports.numbers[0], "127.0.0.1").is_ok() == is_trusted);
    }
}

#[test]
fn changed_files_are_used_once_they_fit_together() {
    require!(Openssl, RedisCliWithTls);
    let (files, renewed) = (Certificates::new(), Certificates::new());
    let (cluster, ports) = start(files.configure(1, "tls_auth_clients = \"no\""));
    let port = ports.numbers[0];
    let mut connected = files.connect(port, "127.0.0.1").unwrap();
    let refusal = cluster.node(0).client().ask(&["CONFIG", "SET", "tls-key-file", &renewed.path("node.key")]);
    assert!(refusal.text().contains("not the key of the certificate"), "{refusal:?}");

    fs::copy(renewed.path("node.crt"), files.path("node.crt")).unwrap();
    wait_until("a warning", || cluster.node(0).log().contains("the previous ones stay in use"));
    assert_eq!(files.cli(port, None, "PING"), "PONG");
    fs::copy(renewed.path("node.key"), files.path("node.key")).unwrap();
    wait_until("the new certificate", || renewed.cli(port, None, "PING") == "PONG");
    assert_eq!(ask(&mut connected, &[b"PING"]), "+PONG");
}

#[test]
fn a_full_node_tells_clients_so_and_admits_peers() {
    require!(Openssl, RedisCliWithTls);
    let files = Certificates::new();
    let (mut cluster, ports) = start(files.configure(2, "tls_replication = true"));
    let (port, mut only) = (ports.numbers[0], cluster.node(0).client());
    assert!(files.cli(port, Some("node"), "CLUSTER NODES").contains(&format!(":{}@", ports.numbers[1])));
    assert!(only.ask(&["CLUSTER", "NODES"]).text().contains(&format!(":{}@", cluster.ports[1])));
    assert_eq!(only.ask(&["CONFIG", "SET", "maxclients", "1"]), Reply::ok());
    wait_until("the refusal", || files.cli(port, Some("node"), "PING") == "ERR max number of clients reached");
    cluster.kill(1);
    cluster.spawn(1);
    wait_until("the link", || cluster.node(1).info("peers_up").as_deref() == Some("1"));
}

#[test]
fn a_node_does_not_start_with_a_file_that_it_cannot_use() {
    require!(Openssl);
    let files = Certificates::new();
    let mut cluster = files.configure(1, "");
    set_tls_ports(&cluster, &cluster.ports);
    fs::write(files.path("node.key"), "no key").unwrap();
    assert!(failed_start(&mut cluster).contains("node.key: it must hold a private key"));
}

/// The status of the response to a request in plain HTTP.
fn plain_http(port: u16, target: &str, credentials: Option<&str>) -> Option<u16> {
    let body = if target.contains("set") { r#"{"key":"k","value":"v"}"# } else { r#"{"key":"k"}"# };
    let login = credentials.map(|text| format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(text)));
    let head = format!("Connection: close\r\nContent-Length: {}\r\n{}", body.len(), login.unwrap_or_default());
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(format!("{target} HTTP/1.1\r\n{head}\r\n{body}").as_bytes()).ok()?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).ok()?;
    line.split(' ').nth(1)?.parse().ok()
}

#[test]
fn plain_http_is_no_way_around_client_certificates() {
    require!(Openssl, RedisCliWithTls);
    let (files, http) = (Certificates::new(), Ports::reserve(1));
    let mut cluster = files.configure(1, &format!("http = '127.0.0.1:{}'\nhttp_anonymous_kv = true", http.numbers[0]));
    set_tls_ports(&cluster, &cluster.ports);
    cluster.spawn(0);
    let status = |target, credentials| plain_http(http.numbers[0], target, credentials);
    let run = |request| assert_eq!(files.cli(cluster.ports[0], Some("node"), request), "OK");
    wait_until("ready", || status("GET /health/ready", None) == Some(200));
    run("ACL SETUSER open on nopass ~* +@all");
    run("ACL SETUSER app on >sesame ~* +@all");
    for target in ["POST /kv/set", "POST /kv/get", "POST /kv/delete", "GET /overview", "GET /metrics", "GET /"] {
        let statuses = [None, Some("default:any"), Some("open:any"), Some("app:wrong"), Some("app:sesame")];
        assert_eq!(statuses.map(|login| status(target, login).unwrap()), [403, 403, 403, 401, 200], "{target}");
    }
    assert_eq!(status("GET /health/live", None), Some(200));

    let mut secure = files.connect(http.numbers[0], "127.0.0.1").unwrap();
    secure.get_mut().write_all(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
    assert_eq!(secure.lines().next().unwrap().unwrap(), "HTTP/1.1 200 OK");
    run("CONFIG SET tls-auth-clients optional");
    assert_eq!(status("POST /kv/set", None), Some(200));
}

#[test]
fn a_node_does_not_start_with_an_authority_whose_signatures_it_cannot_verify() {
    require!(Openssl);
    for (key, digest, named) in [
        ("ec -pkeyopt ec_paramgen_curve:P-256", " -sha512", "node.crt: a certificate is signed by ECDSA with SHA-512"),
        ("rsa:2048", " -sha1", "node.crt: a certificate is signed by RSA with SHA-1"),
        ("ec -pkeyopt ec_paramgen_curve:P-521", "", "ca.crt: an authority has a key of the type P-521"),
        ("ed448", "", "ca.crt: an authority has a key of the type Ed448"),
        ("rsa:1024", "", "ca.crt: an authority has a key of the type RSA with fewer than 2048 bits"),
    ] {
        let files = Certificates::new();
        files.openssl(&format!("req -x509 -newkey {key} -nodes -subj /CN=ca -keyout ca.key -out ca.crt"));
        files.openssl(&format!("{SIGN_REQUEST} -out node.crt{digest}"));
        let mut cluster = files.configure(1, "");
        set_tls_ports(&cluster, &cluster.ports);
        let log = failed_start(&mut cluster);
        assert!(log.contains(named), "{log}");
    }
}

#[test]
fn an_unsupported_signature_matters_only_where_it_is_verified_and_is_then_named() {
    require!(Openssl, RedisCliWithTls);
    let files = Certificates::new();
    files.openssl("x509 -in ca.crt -key ca.key -sha512 -out signed.crt");
    fs::copy(files.path("signed.crt"), files.path("ca.crt")).unwrap();
    files.openssl(&format!("{SIGN_REQUEST} -out client.crt -sha512"));
    fs::copy(files.path("node.key"), files.path("client.key")).unwrap();
    let (cluster, ports) = start(files.configure(1, ""));
    let port = ports.numbers[0];
    assert_eq!(files.cli(port, Some("node"), "PING"), "PONG");
    assert_ne!(files.cli(port, Some("client"), "PING"), "PONG");
    wait_until("the name in the log", || cluster.node(0).log().contains("signed by ECDSA with SHA-512"));

    let request = ["CONFIG", "SET", "tls-cert-file", &files.path("client.crt"), "tls-auth-clients", "no"];
    assert!(cluster.node(0).client().ask(&request[..4]).text().contains("ECDSA with SHA-512"));
    assert_eq!(cluster.node(0).client().ask(&request), Reply::ok());
    assert_eq!(files.cli(port, None, "PING"), "PONG");
    assert!(files.connect(port, "127.0.0.1").unwrap_err().to_string().contains("ECDSA with SHA-512"));
}

#[test]
fn a_subcommand_says_which_argument_for_tls_is_missing() {
    require!(Openssl);
    let (files, foreign) = (Certificates::new(), Certificates::new());
    let (cluster, ports) = start(files.configure(1, ""));
    let (plain, secure, [other_ca, other_node]) =
        (cluster.ports[0], ports.numbers[0], ["ca", "node"].map(|name| foreign.path(name)));
    for (port, arguments, remedy) in [
        (secure, String::new(), "add --tls"),
        (plain, " --tls --cacert ca.crt".to_owned(), "does not speak TLS"),
        (secure, format!(" --tls --cacert {other_ca}.crt"), "with --cacert"),
        (secure, " --tls --cacert ca.crt --sni other".to_owned(), "with --sni"),
        (secure, " --tls --cacert ca.crt".to_owned(), "add --cert and --key"),
        (secure, format!(" --tls --cacert ca.crt --cert {other_node}.crt --key {other_node}.key"), "does not accept"),
    ] {
        for subcommand in ["status --timeout 20000", "cancel"] {
            let line = format!("{subcommand} --addr 127.0.0.1:{port}{arguments}");
            let output = ringkv_command(None).args(line.split(' ')).current_dir(&files.0).output().unwrap();
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert!(text.contains(remedy) && !text.contains("no node answers"), "{line}: {text}");
        }
    }
}

#[test]
fn the_files_beside_a_configuration_outrank_those_of_the_working_directory() {
    require!(Openssl);
    let (files, foreign, ports) = (Certificates::new(), Certificates::new(), Ports::reserve(1));
    let port = ports.numbers[0];
    let text = format!(
        "[server]\ntls_port = {port}\ntls_cert_file = 'node.crt'\ntls_key_file = 'node.key'\ntls_ca_cert_file = 'ca.crt'\n\
         [[nodes]]\nid = 'a'\naddr = '127.0.0.1:{port}'\n"
    );
    // The third folder has only the configuration.
    let [own, other, bare] = [files.path("c.toml"), foreign.path("c.toml"), foreign.path("bare/c.toml")];
    fs::create_dir(foreign.path("bare")).unwrap();
    for config in [&own, &other, &bare] {
        fs::write(config, &text).unwrap();
    }
    let mut log = PathBuf::new();
    let _node = Program::start(ringkv_command(None), port, |command, directory| {
        for name in ["node.crt", "node.key", "ca.crt"] {
            fs::copy(foreign.path(name), directory.join(name)).unwrap();
        }
        command.args(["--config", &own]);
        log = directory.join("log");
    });
    let warning = format!("`ca.crt` is read from {}, and not from the different file", files.path("ca.crt"));
    wait_until("the node warns", || fs::read_to_string(&log).unwrap().contains(&warning));

    let run = |words: &[&str], config: &str, directory: &Certificates| {
        ringkv_command(None).args(words).args(["--config", config]).current_dir(&directory.0).output().unwrap()
    };
    let status = ["status", "--timeout", "20000"];
    wait_until("the node is healthy", || run(&status, &own, &files).status.success());
    for (config, directory, is_trusted) in
        [(&own, &foreign, true), (&other, &files, false), (&bare, &files, true), (&bare, &foreign, false)]
    {
        let output = run(&status, config, directory);
        assert_eq!(output.status.success(), is_trusted, "{config}: {output:?}");
    }
    let checked_in = |directory| String::from_utf8(run(&["check"], &own, directory).stdout).unwrap();
    assert!(checked_in(&foreign).contains(&warning));
    assert!(!checked_in(&files).contains("different file"));
}

#[test]
fn the_end_of_a_certificate_is_announced_until_it_is_renewed() {
    require!(Openssl);
    let files = Certificates::new();
    let sign = |days| {
        files.openssl(&format!(
            "x509 -req -in node.csr -copy_extensions copy -CA ca.crt -CAkey ca.key -days {days} -out node.crt"
        ));
    };
    sign(0);
    let (cluster, _ports) = start(files.configure(1, ""));
    let node = cluster.node(0);
    wait_until("the log warns", || node.log().contains("a TLS certificate of this node has expired"));
    let status = ringkv_command(None).args(["status", "--addr", &format!("127.0.0.1:{}", node.port)]).output().unwrap();
    assert!(String::from_utf8(status.stdout).unwrap().contains("warning: a TLS certificate of node-1 has expired"));
    sign(2);
    wait_until("it is renewed", || node.info("tls_cert_expires_soon").as_deref() == Some("0"));
    let left: u64 = node.info("tls_server_cert_expires_in_seconds").unwrap().parse().unwrap();
    assert!((86_400..=172_800).contains(&left) && node.info("tls_ca_cert_expires_in_seconds").is_some());
}
