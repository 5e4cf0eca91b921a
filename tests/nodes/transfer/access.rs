//! Addresses, passwords and certificates.

use std::fs;
use std::path::Path;

use super::setup::{Redis, Transfer, ask};
use crate::harness::{Cluster, Layout, Reply, Requirement, require, wait_until};

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

fn openssl(directory: &Path, arguments: &str) {
    let output = Requirement::Openssl.command().args(arguments.split(' ')).current_dir(directory).output();
    let output = output.expect("the program openssl is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_address_and_the_password_come_from_the_file_or_the_environment() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    ask(redis.port, "SET key value");
    let (port, file, directory) = (cluster.ports[0], redis.save(), tempfile::tempdir().unwrap());
    let (variables, export) = ([("RINGKV_REQUIREPASS", "secret")], format!("export --addr 127.0.0.1:{port}"));
    // A node without a password serves all the same.
    Transfer::start_in(&variables, &export).expect(0, "Exported 0 keys");
    ask(port, "CONFIG SET requirepass secret");
    let config = directory.path().join("cluster.toml");
    fs::write(&config, Layout { server: "requirepass = \"secret\"".to_owned(), ..Layout::of(1) }.text(&[port]))
        .unwrap();
    let with_config = |arguments: &str| Transfer::start_in(&[], &format!("{arguments} --config {}", config.display()));
    with_config(&format!("import {}", file.display())).expect(0, "Imported 1 key");
    with_config(&format!("backup --to {}", directory.path().display())).expect(0, "with 1 key");
    with_config("export").expect(0, "Exported 1 key");
    with_config("export --password wrong").expect(1, "WRONGPASS");
    Transfer::start_in(&variables, &export).expect(0, "Exported 1 key");
    Transfer::start_in(&[], &export).expect(1, "NOAUTH");
}

#[test]
fn a_source_whose_certificate_has_another_name_or_none_is_trusted_on_request() {
    require!(Redis7, Openssl);
    let (cluster, directory) = (Cluster::start(&Layout::of(1)), tempfile::tempdir().unwrap());
    let (directory, at) = (directory.path(), directory.path().display());
    // The two authorities have the same name.
    for name in ["ca", "other"] {
        openssl(directory, &format!("req -x509 {NEW_KEY} -subj /CN=ca -keyout {name}.key -out {name}.crt"));
    }
    openssl(directory, &format!("req {NEW_KEY} -subj /CN=redis -keyout redis.key -out redis.csr"));
    let sign = "x509 -req -in redis.csr -CA ca.crt -CAkey ca.key";
    for (name, extension) in [("named", "subjectAltName=DNS:cache.test"), ("nameless", "keyUsage=digitalSignature")] {
        fs::write(directory.join("extension"), extension).unwrap();
        openssl(directory, &format!("{sign} -extfile extension -out {name}.crt"));
    }
    // Before OpenSSL 3.2, these have version 1 of X.509.
    openssl(directory, &format!("{sign} -out plain.crt"));
    openssl(directory, &format!("{sign} -set_serial 0x{} -out long.crt", "7b".repeat(32)));
    openssl(directory, &format!("{sign} -days 0 -out expired.crt"));

    let files = format!("--tls-cert-file {at}/named.crt --tls-key-file {at}/redis.key --tls-ca-cert-file {at}/ca.crt");
    let redis = Redis::start_with(None, &format!("--tls-port PORT {files}"));
    ask(redis.port, "SET key value");
    let import = |own: &str, options: &str| {
        let identity = format!("--from-cert {at}/{own}.crt --from-key {at}/redis.key");
        let from = format!("--from rediss://127.0.0.1:{}", redis.second_port);
        Transfer::start(&format!("import --scan --replace {from} {identity} {options}"), cluster.ports[0])
    };
    let serve = |name: &str| ask(redis.port, &format!("CONFIG SET tls-cert-file {at}/{name}.crt"));
    let (trusted, untrusted) = (format!("--from-cacert {at}/ca.crt"), format!("--from-cacert {at}/other.crt"));
    import("named", &trusted).expect(1, "add --from-sni");
    import("named", &format!("{trusted} --from-sni other.test")).expect(1, "add --from-sni");
    import("named", &format!("{trusted} --from-sni cache.test")).expect(0, "Imported 1 key");
    import("named", "--from-any-name").expect(2, "--from-cacert");
    for (name, protocol) in [("nameless", "TLSv1.3"), ("plain", "TLSv1.3"), ("long", "TLSv1.3"), ("plain", "TLSv1.2")] {
        serve(name);
        ask(redis.port, &format!("CONFIG SET tls-protocols {protocol}"));
        import("named", &trusted).expect(1, "add --from-any-name");
        import(name, &format!("{untrusted} --from-any-name")).expect(1, "invalid peer certificate");
        import(name, &format!("{trusted} --from-any-name")).expect(0, "Imported 1 key");
    }
    serve("expired");
    let is_refused = || {
        let mut import = import("named", &format!("{trusted} --from-any-name"));
        import.exit_code() == Some(1) && import.text().to_lowercase().contains("expired")
    };
    // The certificate is valid for the second in which it was made.
    wait_until("the certificate has expired", is_refused);
    assert_eq!(ask(cluster.ports[0], "GET key"), Reply::bulk("value"));
}
