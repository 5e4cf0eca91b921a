//! What the Helm chart renders. `scripts/helm.sh` runs it with the servers of Kubernetes.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Stdio;

use ringkv_base::config::{AppendFsync, ClusterConfig, Consistency, LoadedConfig, Setting};

use crate::harness::{Requirement, require, ringkv_command};

/// The manifests for a file of values.
fn render(values: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, values).unwrap();
    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/helm/ringkv");
    let output =
        Requirement::Helm.command().arg("template").arg(chart).arg("--values").arg(file.path()).output().unwrap();
    assert!(output.status.success(), "{values}\n{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The configuration of the nodes for these settings, whose values are written in YAML. `ringkv check` has passed it.
fn checked_config(settings: &BTreeMap<&str, String>) -> LoadedConfig {
    let entries: Vec<String> = settings.iter().map(|(key, value)| format!("  {key}: {value}")).collect();
    let manifests = render(&format!("settings:\n{}", entries.join("\n")));
    let (before, after) = manifests.split_once("ringkv/cluster.toml: |\n").unwrap();
    let indent = before.rsplit('\n').next().unwrap().to_owned() + " ";
    let lines: Vec<&str> = after.lines().take_while(|line| line.starts_with(&indent) || line.is_empty()).collect();
    // A pod gets its directory from a variable.
    let text = lines.join("\n").replace("[server]", "[server]\ndir = 'data'");
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cluster.toml");
    fs::write(&path, &text).unwrap();
    let output = ringkv_command(None).arg("check").arg(&path).stderr(Stdio::piped()).output().unwrap();
    assert!(output.status.success(), "{text}\n{}", String::from_utf8_lossy(&output.stderr));
    ClusterConfig::load(&path).unwrap()
}

#[test]
fn the_nodes_have_strict_reads_and_sync_each_write() {
    require!(Helm);
    let LoadedConfig { cluster, server } = checked_config(&[("timeout", "0".to_owned())].into());
    assert_eq!((cluster.consistency(), server.appendfsync), (Consistency::Linearizable, AppendFsync::Always));
}

#[test]
fn each_setting_keeps_its_value_with_and_without_quotes() {
    require!(Helm);
    let defaults = LoadedConfig::default();
    let is_set_by_chart = |key: &str| key == "in_memory" || key.starts_with("tls_") || key.starts_with("sentinel_");
    let settings: Vec<&Setting> = Setting::all()
        .filter(|setting| setting.is_of_node() && !is_set_by_chart(setting.key) && !setting.show(&defaults).is_empty())
        .collect();
    assert!(settings.len() > 40);
    for quote in ["", "'"] {
        let values = settings.iter().map(|setting| (setting.key, format!("{quote}{}{quote}", setting.show(&defaults))));
        let config = checked_config(&values.collect());
        for setting in &settings {
            assert_eq!(setting.show(&config), setting.show(&defaults), "{}", setting.key);
        }
    }
}

#[test]
fn values_that_yaml_reads_as_numbers_or_booleans_keep_their_meaning() {
    require!(Helm);
    let first: &[(&str, &str, &str)] = &[
        ("redis_version", "7.4", "7.4"),
        ("maxmemory", "4000000000", "4000000000"),
        ("slowlog_max_len", "9223372036854775807", "9223372036854775807"),
        ("slowlog_log_slower_than", "-1", "-1"),
        ("read_repair_chance", "0.0000001", "0.0000001"),
        ("unixsocketperm", "770", "770"),
        ("appendonly", "on", "yes"),
        ("loglevel", "off", "nothing"),
        ("save", "off", ""),
        ("notify_keyspace_events", "off", ""),
    ];
    let second: &[(&str, &str, &str)] = &[
        ("unixsocketperm", "0770", "770"),
        ("maxmemory", "1.5e+9", "1500000000"),
        ("read_repair_chance", "1.0", "1"),
        ("appendfsync", "no", "no"),
    ];
    for cases in [first, second] {
        let config = checked_config(&cases.iter().map(|&(key, written, _)| (key, written.to_owned())).collect());
        for &(key, written, expected) in cases {
            assert_eq!(Setting::of_key(key).unwrap().show(&config), expected, "{key}: {written}");
        }
    }
    assert!(render("settings: { redis_version: 8.0 }").contains("redis_version = \"8.0\""));
}

#[test]
fn each_pod_can_write_temporary_files() {
    require!(Helm);
    let manifests = [
        render("{ backup: { enabled: true }, restore: { enabled: true } }"),
        render("{ backup: { enabled: true, everySeconds: 10, remote: ':s3:bucket' }, restore: { enabled: true } }"),
        render("restore: { enabled: true, follow: true }"),
        include_str!("../../deploy/kubernetes/ringkv.yaml").to_owned(),
    ];
    let objects = manifests.iter().flat_map(|text| text.split("\n---"));
    let with_pods: Vec<&str> = objects.filter(|object| object.contains(" containers:")).collect();
    assert_eq!(with_pods.len(), 9);
    for object in with_pods {
        assert!(object.contains("{ name: temporary, mountPath: /tmp }"), "{object}");
        assert!(object.contains("{ name: temporary, emptyDir: {} }"), "{object}");
    }
    assert_eq!(include_str!("../../compose.yaml").matches(":/data\", /tmp]").count(), 3);
}
