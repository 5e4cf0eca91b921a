//! The command line and the file of a redis-server, and the Unix socket.

use std::fs::{self, File};
use std::io::Write;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};

use crate::harness::{Ports, Program, RawClient, Reply, TIMEOUT, poll, ringkv_command, wait_until};

/// A node that is killed when dropped.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// The exit code and the output of a ringkv that ends by itself.
fn run(directory: &Path, arguments: &str) -> (Option<i32>, String) {
    let output = ringkv_command(None).args(arguments.split(' ')).current_dir(directory).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

pub(super) fn setting(client: &mut RawClient, name: &str) -> String {
    let Reply::Array(pair) = client.ask(&["CONFIG", "GET", name]) else { panic!("no {name}") };
    pair[1].text()
}

fn connect_to_socket(path: &Path) -> RawClient {
    let socket = poll("the socket", TIMEOUT, || UnixStream::connect(path).ok());
    RawClient::from_socket(TcpStream::from(OwnedFd::from(socket))).unwrap()
}

#[test]
fn the_flags_of_a_compose_file_are_taken() {
    let (ports, mut data) = (Ports::reserve(1), None);
    let port = ports.numbers[0];
    let _node = Program::start(ringkv_command(None), port, |command, directory| {
        let flags = "redis-server --save 60 1 --loglevel warning --MaxClients 50 --timeout 300 --io-threads 2 --daemonize no \
                     --bind localhost --appendonly YES --user app on >sesame ~* alldbs -@all +ping +hexpire";
        command.args(flags.split(' ')).args([&format!("--port {port}"), "--hash-max-listpack-entries", "7"]);
        data = Some(directory.to_owned());
    });
    let mut client = RawClient::connect(port);
    let names = ["save", "maxclients", "timeout", "io-threads", "bind", "appendonly", "hash-max-listpack-entries"];
    assert_eq!(names.map(|name| setting(&mut client, name)), ["60 1", "50", "300", "2", "127.0.0.1", "yes", "7"]);
    assert!(data.unwrap().join("ringkv.lock").exists());
    assert_eq!(client.ask(&["AUTH", "app", "sesame"]), Reply::ok());
    assert!(client.ask(&["GET", "k"]).is_error("NOPERM"));
}

#[test]
fn check_takes_a_file_of_either_kind_and_flags() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [
        (
            "redis.conf",
            "port 7000\nappendonly yes\nloadmodule m.so\nunixsocket r.sock\nuser app on alldbs +@all -json.set",
        ),
        ("users.conf", "user app on db=1"),
        ("c.toml", "[[nodes]]\nid = 'a'\naddr = 'a:1'"),
    ] {
        fs::write(directory.path().join(name), text).unwrap();
    }
    for (arguments, exit_code, part) in [
        ("check redis.conf", 0, "127.0.0.1:7000\nnode-1: log in . (appendfsync always), Unix socket r.sock\n"),
        ("--maxclients 7 check redis.conf", 0, "clients <= 7,"),
        ("check redis.conf", 0, "warning: redis.conf: line 3: `loadmodule` is ignored"),
        ("--replicaof h 1 check redis.conf", 2, "`replicaof` cannot be obeyed"),
        ("check users.conf", 2, "`app` on line 1: rule 2 is wrong: A user cannot be limited to some databases"),
        ("--hz 10 check c.toml", 0, "c.toml: valid, but not ready for production"),
        ("--daemonize yes check c.toml", 0, "warning: the command line: `daemonize` is ignored: the node stays"),
        ("--timeout soon check c.toml", 2, "the command line: `timeout`: "),
        ("--user app sesame check redis.conf", 2, "declares this user too"),
        ("--requirepas sesame check c.toml", 2, "--requirepass"),
        ("--timeout 5 man", 2, "--timeout is for serving"),
    ] {
        let (code, text) = run(directory.path(), arguments);
        assert!(code == Some(exit_code) && text.contains(part) && !text.contains("sesame"), "{arguments}: {text}");
    }
    assert!(!directory.path().join("r.sock").exists() && !directory.path().join("ringkv.lock").exists());
}

#[test]
fn a_unix_socket_is_served_alone_and_removed_at_the_end() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("r.sock");
    // As a process that was killed leaves it.
    drop(UnixListener::bind(&path).unwrap());
    fs::write(directory.path().join("redis.conf"), "port 0\nunixsocket r.sock\nunixsocketperm 660\nmaxclients 2")
        .unwrap();
    let mut command = ringkv_command(None);
    let mut node = Node(command.arg("redis.conf").current_dir(&directory).stderr(Stdio::null()).spawn().unwrap());
    let mut client = connect_to_socket(&path);
    let value = "x".repeat(1 << 20);
    assert_eq!(client.ask(&["SET", "k", &value]), Reply::ok());
    assert_eq!(client.ask(&["GET", "k"]), Reply::bulk(&value));
    let line = client.ask(&["CLIENT", "INFO"]).text();
    assert!(line.contains(" addr=r.sock:0 ") && line.contains(" flags=U "), "{line}");
    assert_eq!(
        (setting(&mut client, "port"), fs::metadata(&path).unwrap().permissions().mode() & 0o777),
        ("0".into(), 0o660)
    );

    let mut second = connect_to_socket(&path);
    assert_eq!(second.ask(&["PING"]).text(), "PONG");
    assert!(connect_to_socket(&path).reply().is_error("ERR max number of clients"));
    for taken in ["r.sock", "redis.conf"] {
        let (code, text) = run(directory.path(), &format!("--port 0 --unixsocket {taken}"));
        assert!(
            code == Some(1) && text.contains("choose another path") && directory.path().join(taken).exists(),
            "{text}"
        );
    }
    client.send("SHUTDOWN\r\n");
    wait_until("the end", || node.0.try_wait().unwrap().is_some());
    assert!(!path.exists());
}

/// A node in `directory`, which reads `input`, and a client of its socket `r.sock` there. Its log goes to the file `log`.
fn serve(directory: &Path, arguments: &str, input: &str) -> (Node, RawClient) {
    let socket = directory.join("r.sock");
    let mut command = ringkv_command(None);
    command.args(["--port", "0", "--unixsocket"]).arg(&socket).args(arguments.split(' ')).current_dir(directory);
    let log = File::create(directory.join("log")).unwrap();
    let mut node = Node(command.env_remove("RUST_LOG").stdin(Stdio::piped()).stderr(log).spawn().unwrap());
    node.0.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let mut client = connect_to_socket(&socket);
    // A node listens before it opens its directory. Only a reply shows that it has started, even a refusal.
    client.ask(&["PING"]);
    (node, client)
}

#[test]
fn new_users_and_selectors_have_the_channels_of_acl_pubsub_default() {
    let directory = tempfile::tempdir().unwrap();
    let (node, mut client) =
        serve(directory.path(), "--dir d --user declared +publish --acl-pubsub-default allchannels", "");
    assert_eq!(setting(&mut client, "acl-pubsub-default"), "allchannels");
    for request in [
        "ACL SETUSER new +publish",
        "ACL SETUSER selector (+publish)",
        "ACL SETUSER reset resetchannels reset +publish",
        "ACL SETUSER limited resetchannels +publish",
        "CONFIG SET acl-pubsub-default resetchannels",
        "ACL SETUSER later +publish (+publish)",
    ] {
        assert_eq!(client.ask(&request.split(' ').collect::<Vec<_>>()), Reply::ok(), "{request}");
    }
    let publishers = |mut client: RawClient| {
        let mut users = vec!["declared", "new", "selector", "reset", "limited", "later"];
        users.retain(|user| client.ask(&["ACL", "DRYRUN", user, "PUBLISH", "news", "1"]) == Reply::ok());
        users
    };
    assert_eq!(publishers(client), ["declared", "new", "selector", "reset"]);
    drop(node);
    for channels in ["allchannels", "resetchannels"] {
        let (_node, client) = serve(directory.path(), &format!("--dir d --acl-pubsub-default {channels}"), "");
        assert_eq!(publishers(client), ["new", "selector", "reset"]);
    }
}

#[test]
fn no_file_silently_replaces_a_different_one_beside_a_redis_conf() {
    for (directive, own, other) in [
        ("aclfile", "user app on", "user all on"),
        ("include", "maxclients 5", "maxclients 6"),
        ("tls-port 1\ntls-cert-file c\ntls-key-file k\ntls-ca-cert-file", "one", "two"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
        for folder in ["etc", "data"] {
            fs::create_dir(directory.path().join(folder)).unwrap();
        }
        write("etc/redis.conf", &format!("dir data\n{directive} named"));
        write("etc/outer.conf", "include etc/redis.conf");
        let assert_warns = |expected: bool| {
            for config in ["etc/redis.conf", "etc/outer.conf"] {
                let (code, text) = run(directory.path(), &format!("check {config}"));
                let warns = text.lines().any(|line| line.contains("the different file") && line.contains("etc/named;"));
                assert_eq!((code, warns), (Some(0), expected), "{directive}: {text}");
            }
        };
        write("named", other);
        assert_warns(false);
        write("etc/named", own);
        assert_warns(true);
        write("named", own);
        assert_warns(false);
        fs::remove_file(directory.path().join("named")).unwrap();
        assert_warns(false);
        write("data/named", other);
        assert_warns(true);
    }
}

#[test]
fn an_aclfile_keeps_the_quotes_of_passwords_and_is_named_in_its_errors() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    write("redis.conf", "aclfile users.acl");
    write("users.acl", "# A comment.\nuser app on >b'c' >\"d >e\\x41 (+get ~*)\r\n");
    let (_node, mut client) = serve(directory.path(), "redis.conf", "");
    for (password, is_right) in [("b'c'", true), ("\"d", true), ("e\\x41", true), ("bc", false)] {
        assert_eq!(client.ask(&["AUTH", "app", password]) == Reply::ok(), is_right, "{password}");
    }
    for (text, part) in [
        ("\nuser app on sesame", "users.acl: the user `app` on line 2: rule 2"),
        ("\nrequirepas sesame", "users.acl:2: "),
        ("user app\nuser app", "users.acl:2: "),
        // A file in the style of a redis.conf must not leave the user `default` open.
        (r#"user "default" on >sesame"#, "users.acl:1: in an `aclfile`, quotes"),
        (r#"user def"\x61ult" on >sesame"#, "users.acl:1: in an `aclfile`, quotes"),
        ("user 'default' on >sesame", "users.acl:1: in an `aclfile`, quotes"),
        ("user default on '>sesame'", "users.acl: the user `default` on line 1: rule 2"),
        ("user app\nrequirepass sesame", "users.acl:2: write `user`"),
        ("include more.acl", "users.acl:1: write `user`"),
    ] {
        write("users.acl", text);
        let (code, text) = run(directory.path(), "check redis.conf");
        assert!(
            code == Some(2) && text.contains(part) && !text.contains("redis.conf") && !text.contains("sesame"),
            "{text}"
        );
    }
}

#[test]
fn an_aclfile_may_be_a_pipe() {
    let directory = tempfile::tempdir().unwrap();
    let (_node, mut client) = serve(directory.path(), "--aclfile /dev/stdin", "user default on >sesame");
    assert!(client.ask(&["PING"]).is_error("NOAUTH"));
}

#[test]
fn users_with_more_access_than_is_meant_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = "[[nodes]]\nid = 'a'\naddr = 'a:1'\n[[nodes]]\nid = 'b'\naddr = 'b:1'";
    for (setting, name, rules, exit_code, part) in [
        ("acl_pubsub_default = 'allchannels'", "app", "+publish &news", 2, "resetchannels"),
        ("", "default", "on +get", 2, "set `secret`"),
        ("", "default", "on ~* &* +@all", 2, "set `secret`"),
        ("secret = 'sesame'", "default", "on ~* &* +@all", 0, "cannot log in"),
    ] {
        let file = format!("[cluster]\n{setting}\n{nodes}\n[[users]]\nname = '{name}'\nrules = '{rules}'");
        fs::write(directory.path().join("c.toml"), file).unwrap();
        let (code, report) = run(directory.path(), "check c.toml");
        assert!(code == Some(exit_code) && report.contains(part), "{rules}: {report}");
    }
}

#[test]
fn check_refuses_a_wrong_value_and_lowers_one_that_redis_takes() {
    let directory = tempfile::tempdir().unwrap();
    for (text, flags, exit_code, part) in [
        ("client-query-buffer-limit 512kb", "", 2, "redis.conf:1: `client-query-buffer-limit`: "),
        ("acl-pubsub-default all channels", "", 2, "`acl-pubsub-default`: write exactly one value"),
        ("sentinel-requirepass open sesame", "", 2, "exactly one value"),
        ("", "--maxmemory-clients 200% ", 2, "the command line: `maxmemory-clients`: "),
        ("slowlog-log-slower-than -7", "", 2, "`slowlog-log-slower-than`: "),
        ("", "--save 60 x ", 2, "--save"),
        ("lua-time-limit +9999999", "", 0, "is lowered"),
        ("", "--max-value-bytes +2048 ", 0, "<= 2048"),
    ] {
        fs::write(directory.path().join("redis.conf"), text).unwrap();
        let (code, report) = run(directory.path(), &format!("{flags}check redis.conf"));
        assert!(code == Some(exit_code) && report.contains(part), "{text}{flags}: {report}");
    }
}

#[test]
fn relative_files_are_looked_for_in_the_working_directory_and_then_in_dir() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    fs::create_dir(directory.path().join("d")).unwrap();
    write("bare.conf", "aclfile users.acl");
    write("full.conf", "aclfile users.acl\ndir d\ninclude more.conf");
    write("d/more.conf", "timeout 7");
    for (file, password) in [("d/users.acl", "inner"), ("users.acl", "outer")] {
        write(file, &format!("user app on >{password}"));
        for arguments in ["full.conf", "bare.conf --dir d", "--aclfile users.acl --dir d"] {
            let (_node, mut client) = serve(directory.path(), arguments, "");
            assert_eq!(client.ask(&["AUTH", "app", password]), Reply::ok(), "{arguments}");
        }
    }
    write("d/node.pem", "");
    let tls = "--tls-port 1 --tls-cert-file node.pem --tls-key-file node.pem --tls-auth-clients no check full.conf";
    assert!(run(directory.path(), tls).1.contains("d/node.pem"));
}

#[test]
fn what_starts_a_redis_starts_a_node() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(run(directory.path(), "redis-server -v"), run(directory.path(), "--version"));
    fs::write(directory.path().join("config"), "timeout 1\nproto-max-bulk-len 1gb").unwrap();
    for (arguments, input) in [
        ("-", "timeout 7\nproto-max-bulk-len 1gb\ndatabases 1000\ntcp-keepalive 86400"),
        ("config --hz 10 -", "timeout 7"),
        ("- --timeout 7 --proto-max-bulk-len 1gb --databases 1000 --maxclients 4000000", "timeout 1"),
    ] {
        let (_node, mut client) = serve(directory.path(), arguments, input);
        assert_eq!(["timeout", "proto-max-bulk-len"].map(|name| setting(&mut client, name)), ["7", "536870912"]);
        let log = || fs::read_to_string(directory.path().join("log")).unwrap();
        wait_until("the line", || log().contains("* Ready to accept connections"));
        assert!(log().contains("`proto-max-bulk-len` is lowered to 536870912"), "{}", log());
    }
}

#[test]
fn a_relative_socket_is_in_dir() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = ringkv_command(None);
    command.args(["--port", "0", "--unixsocket", "r.sock", "--dir", "data"]).current_dir(&directory);
    let _node = Node(command.stderr(Stdio::null()).spawn().unwrap());
    assert_eq!(connect_to_socket(&directory.path().join("data/r.sock")).ask(&["PING"]).text(), "PONG");
    assert!(!directory.path().join("r.sock").exists());
}

#[test]
fn a_node_that_is_told_to_save_nothing_keeps_only_a_log_that_it_has() {
    let directory = tempfile::tempdir().unwrap();
    let has_warned = || fs::read_to_string(directory.path().join("log")).unwrap().contains("`appendonly no`");
    for (flags, has_log, is_warned) in [
        ("--dir new --save=", "no", false),
        ("--dir new --save=", "no", false),
        ("--dir used", "yes", false),
        ("--dir used --save=", "yes", true),
    ] {
        let (_node, mut client) = serve(directory.path(), flags, "");
        assert_eq!((setting(&mut client, "appendonly").as_str(), has_warned()), (has_log, is_warned), "{flags}");
        assert_eq!(client.ask(&["INCR", "starts"]), Reply::Integer(1 + i64::from(is_warned)));
    }
}

#[test]
fn a_new_node_does_not_start_without_the_data_that_redis_would_load() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir_all(directory.path().join("d/appendonlydir")).unwrap();
    fs::write(directory.path().join("d/old.rdb"), "REDIS").unwrap();
    let check = |text: &str| {
        fs::write(directory.path().join("redis.conf"), format!("dir d\n{text}")).unwrap();
        run(directory.path(), "check redis.conf")
    };
    assert_eq!(check("").0, Some(0));
    for (text, advice) in
        [("dbfilename old.rdb", "mv d/old.rdb d/old.rdb.old"), ("appendonly yes", "ringkv import --from")]
    {
        let (code, report) = check(text);
        assert!(code == Some(2) && report.contains(advice), "{report}");
    }
    drop(serve(directory.path(), "--dir d", ""));
    assert_eq!(check("dbfilename old.rdb").0, Some(0));
}

#[test]
fn under_the_name_of_redis_its_version_comes_first() {
    let output = ringkv_command(None).arg0("/usr/local/bin/redis-server").arg("--version").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success() && text.starts_with("Redis server v=8.8.0 ringkv "), "{text}");
}
