//! Compares what applications use at the source with what the cluster offers: commands, settings and users.

use std::collections::{BTreeMap, BTreeSet};

use ringkv_base::config::EventClasses;

use super::client::Client;
use super::loader::setting;
use super::source::Source;
use super::{failure, shown};
use crate::connection::{Reply, Request};
use crate::output::for_shell;
use crate::{Failure, print};

/// How the commands begin with which Redis, its replicas and its operators run Redis itself. No application needs them.
const OF_OPERATORS: [&str; 19] = [
    "_",
    "acl|",
    "asking",
    "cluster",
    "commandlog",
    "debug",
    "failover",
    "hotkeys",
    "latency",
    "lolwut",
    "memory|",
    "migrate",
    "module",
    "pfdebug",
    "psync",
    "replicaof",
    "restore-asking",
    "script|debug",
    "slaveof",
];
const NO_EVICTION: &str = "noeviction";

/// What stands in the way of a move.
#[derive(Default)]
pub(super) struct Obstacles {
    /// What would fail, each with its remedy.
    found: BTreeMap<String, String>,
    /// What could not be compared, and why.
    unchecked: BTreeSet<String>,
}

impl Obstacles {
    pub(super) fn add(&mut self, problem: String, remedy: String) {
        self.found.insert(problem, remedy);
    }

    pub(super) fn add_unchecked(&mut self, what: &str, reason: &str) {
        self.unchecked.insert(format!("{what} ({reason})"));
    }

    /// Adds what the clients of these servers would miss in the cluster.
    pub(super) fn compare(&mut self, sources: &mut [Source], cluster: &mut Client) -> Result<(), Failure> {
        self.compare_commands(sources, cluster)?;
        let mut clients = 0;
        for Source { client: source, .. } in sources {
            self.compare_eviction(source, cluster)?;
            self.compare_events(source, cluster)?;
            self.compare_users(source, cluster)?;
            let info = source.call(0, &[b"INFO", b"clients"])?;
            clients += info.info_field("connected_clients").and_then(|count| count.parse::<u64>().ok()).unwrap_or(0);
        }
        if let Some(limit) = setting::<u64>(cluster, "maxclients")?.filter(|&limit| limit < clients) {
            let problem = format!("The source has {clients} clients, and a node takes {limit}.");
            self.add(problem, set_command(cluster, &[format!("max_clients={}", 2 * clients)]));
        }
        Ok(())
    }

    fn compare_commands(&mut self, sources: &mut [Source], cluster: &mut Client) -> Result<(), Failure> {
        let mut calls = BTreeMap::<String, u64>::new();
        for source in sources {
            let info = source.client.call(0, &[b"INFO", b"commandstats"])?;
            let mut commands = info.text().unwrap_or_default().lines().filter_map(successful_calls).peekable();
            if commands.peek().is_none() {
                self.add_unchecked("commands", info.error().unwrap_or("the source has no INFO commandstats"));
            }
            for (name, count) in commands {
                *calls.entry(name).or_default() += count;
            }
        }
        let is_needed =
            |(name, count): &(String, u64)| *count > 0 && !OF_OPERATORS.iter().any(|start| name.starts_with(start));
        let calls: Vec<_> = calls.into_iter().filter(is_needed).collect();
        let requests: Vec<_> =
            calls.iter().map(|(name, _)| Request::new(&[b"COMMAND", b"INFO", name.as_bytes()])).collect();
        cluster.run(0, &requests, |index, replies| {
            let (name, count) = &calls[index];
            match &replies[0] {
                Reply::Array(found) if found[..] == [Reply::Null] => self.add(
                    format!(
                        "Clients of the source call {}, which ringkv lacks (calls: {count}).",
                        shown(name.as_bytes())
                    ),
                    "Change these clients. If they are gone, send CONFIG RESETSTAT to the source.".to_owned(),
                ),
                Reply::Array(_) => {}
                other => self.add_unchecked("commands", other.problem()),
            }
            Ok(())
        })
    }

    fn compare_eviction(&mut self, source: &mut Client, cluster: &mut Client) -> Result<(), Failure> {
        let (Some((wanted, limit)), Some((present, own_limit))) = (eviction_of(source)?, eviction_of(cluster)?) else {
            self.add_unchecked("eviction", "INFO memory does not tell it");
            return Ok(());
        };
        if wanted != present {
            let mut settings = vec![format!("maxmemory_policy={wanted}")];
            settings.extend((own_limit == 0).then(|| format!("maxmemory={limit}")));
            let problem = format!("When memory is full, the source follows {wanted}, and the cluster {present}.");
            self.add(problem, set_command(cluster, &settings));
        }
        Ok(())
    }

    fn compare_events(&mut self, source: &mut Client, cluster: &mut Client) -> Result<(), Failure> {
        const NAME: &str = "notify-keyspace-events";
        let (Some(letters), Some(present)) =
            (setting::<String>(source, NAME)?, setting::<EventClasses>(cluster, NAME)?)
        else {
            self.add_unchecked("keyspace events", "CONFIG GET is refused");
            return Ok(());
        };
        let mut wanted = present;
        for letter in letters.chars() {
            match letter.to_string().parse::<EventClasses>() {
                Ok(class) => wanted.0 |= class.0,
                Err(_) => self.add(
                    format!("The source publishes keyspace events of the class {letter:?}, which ringkv lacks."),
                    format!("Change their subscribers, and remove that letter from {NAME} at the source."),
                ),
            }
        }
        if wanted != present {
            let problem =
                format!("The source publishes the keyspace events {letters:?}, and the cluster not all of them.");
            self.add(problem, set_command(cluster, &[format!("notify_keyspace_events={wanted}")]));
        }
        Ok(())
    }

    fn compare_users(&mut self, source: &mut Client, cluster: &mut Client) -> Result<(), Failure> {
        let (Some(wanted), Some(present)) = (users_of(source)?, users_of(cluster)?) else {
            self.add_unchecked("users", "ACL LIST is refused");
            return Ok(());
        };
        for (name, rules) in wanted.iter().filter(|(_, rules)| has_rule(rules, "on")) {
            let user = shown(name.as_bytes());
            let passwords: Vec<_> = rules.iter().filter(|rule| rule.starts_with('#')).cloned().collect();
            let Some(own) = present.get(name) else {
                self.add(format!("The cluster lacks the user {user}."), set_user_command(cluster, name, rules));
                continue;
            };
            if !has_rule(own, "on") {
                self.add(
                    format!("The user {user} is off in the cluster."),
                    set_user_command(cluster, name, &["on".into()]),
                );
            } else if has_rule(rules, "nopass") && !has_rule(own, "nopass") {
                self.add_unchecked(&format!("the clients of {user}"), "they need a password in the cluster");
            } else if [rules, own].iter().any(|rules| has_rule(rules, "#(hidden)")) {
                self.add_unchecked(&format!("the password of {user}"), "a cluster does not show that of `requirepass`");
            } else if !passwords.iter().all(|password| own.contains(password)) {
                let remedy = match name.as_str() {
                    "default" => set_command(cluster, &["--requirepass-file".into(), "FILE".into()]),
                    _ => set_user_command(cluster, name, &passwords),
                };
                self.add(format!("The cluster lacks a password of the user {user}."), remedy);
            }
        }
        Ok(())
    }

    /// Prints all, and fails if anything would.
    pub(super) fn report(&self) -> Result<(), Failure> {
        for what in &self.unchecked {
            print(&format!("Not checked: {what}\n"))?;
        }
        for (problem, remedy) in &self.found {
            print(&format!("{problem}\n  {remedy}\n"))?;
        }
        if self.found.is_empty() {
            Ok(())
        } else {
            Err(failure("the cluster is not ready for this source, as listed above"))
        }
    }
}

/// The command that gives the cluster these settings.
pub(super) fn set_command(cluster: &Client, settings: &[String]) -> String {
    let settings = settings.iter().map(String::as_str);
    for_shell(["ringkv", "set"].into_iter().chain(settings).chain(["--addr", cluster.address()]))
}

fn set_user_command(cluster: &Client, name: &str, rules: &[String]) -> String {
    let url = format!("redis://{}", cluster.address());
    for_shell(["redis-cli", "-u", &url, "ACL", "SETUSER", name].into_iter().chain(rules.iter().map(String::as_str)))
}

/// The command in a line of `INFO commandstats`, and how often it has succeeded.
fn successful_calls(line: &str) -> Option<(String, u64)> {
    let (name, fields) = line.strip_prefix("cmdstat_")?.rsplit_once(':')?;
    let count = |prefix: &str| fields.split(',').find_map(|field| field.strip_prefix(prefix)?.parse::<u64>().ok());
    Some((name.to_lowercase(), count("calls=")?.saturating_sub(count("failed_calls=").unwrap_or(0))))
}

/// The policy by which a server evicts in effect, and its limit of memory.
fn eviction_of(server: &mut Client) -> Result<Option<(String, u64)>, Failure> {
    let info = server.call(0, &[b"INFO", b"memory"])?;
    let limit = info.info_field("maxmemory").and_then(|bytes| bytes.parse().ok());
    let policy = if limit == Some(0) { Some(NO_EVICTION) } else { info.info_field("maxmemory_policy") };
    Ok(policy.map(|policy| shown(policy.as_bytes())).zip(limit))
}

/// The rules of each user of a server; `None` if it does not tell.
fn users_of(server: &mut Client) -> Result<Option<BTreeMap<String, Vec<String>>>, Failure> {
    let user = |line: &Vec<u8>| {
        let line = String::from_utf8_lossy(line);
        let mut words = line.split(' ').skip(1).map(str::to_owned);
        Some((words.next()?, words.collect()))
    };
    Ok(server.call(0, &[b"ACL", b"LIST"])?.into_strings().map(|lines| lines.iter().filter_map(user).collect()))
}

fn has_rule(rules: &[String], rule: &str) -> bool {
    rules.iter().any(|other| other == rule)
}
