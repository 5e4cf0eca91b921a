//! `ringkv set`: changes settings of all nodes, and says which nodes have them.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Args;
use ringkv_base::config::{Assignment, Secret};
use ringkv_base::health::Survey;
use ringkv_base::health::node_report::NodeReport;
use ringkv_base::health::settings::refusal;
use ringkv_base::topology::Setting;

use super::connection::Request;
use super::membership::{ChangeArguments, REQUEST_TIMEOUT, SURVEY_TIMEOUT, block_on, call, members};
use super::output::{FAILURE, Failure, print, warn};
use super::secrets::{mark_warnings, secret_file};
use super::status::survey;

/// Arguments of `ringkv set`.
#[derive(Args, Debug)]
pub(crate) struct SetArguments {
    /// Any setting that CONFIG SET changes on one node, such as `maxmemory` or `loglevel`, or `replication_factor`,
    /// `write_quorum`, `read_quorum`, `virtual_nodes`, `request_timeout_ms`, `max_clock_drift_ms`, `sync_timeout_ms`,
    /// `hint_ttl_ms`, `move_rate` or `zone.MEMBER`, with the new value
    #[arg(value_name = "NAME=VALUE", required_unless_present_any = ["reset", "secret_file", "requirepass_file"])]
    settings: Vec<String>,
    /// A setting of CONFIG SET for which each node is to use its own configuration again; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    reset: Vec<String>,
    /// A file with the new secret of the nodes
    #[arg(long, value_name = "FILE", value_parser = secret_file)]
    secret_file: Option<Secret>,
    /// A file with the new password of the user `default`
    #[arg(long, value_name = "FILE", value_parser = secret_file)]
    requirepass_file: Option<Secret>,
    /// Even if that takes a node above its maxmemory, or costs it most of its keys or clients
    #[arg(long)]
    anyway: bool,
    #[command(flatten)]
    cluster: ChangeArguments,
}

/// A checked CLUSTER SET.
#[derive(Default)]
struct Plan {
    words: Vec<String>,
    /// The keys of the settings that each node applies by itself.
    assigned: Vec<&'static str>,
    needs_switch: bool,
}

impl SetArguments {
    pub(super) fn run(mut self, config: Option<&Path>) -> Result<(), Failure> {
        let Plan { mut words, assigned, needs_switch } =
            self.plan().map_err(|reason| Failure::usage_error(format!("ringkv: {reason}")))?;
        warn(mark_warnings(&[
            ("the new secret", self.secret_file.as_ref()),
            ("the new password", self.requirepass_file.as_ref()),
        ]));
        if !words.is_empty() {
            words.extend(self.anyway.then(|| "ANYWAY".to_owned()));
            self.cluster.no_wait |= !needs_switch;
            self.cluster.run("SET", &words, config)?;
        }
        let (seeds, access) = self.cluster.target(config)?;
        block_on(async {
            if !assigned.is_empty() {
                print(&outcome(&survey(&seeds, &access, SURVEY_TIMEOUT).await, &assigned)?)?;
            }
            // This comes last, because the steps before log in with the former password.
            let Some(password) = &self.requirepass_file else { return Ok(()) };
            let rule = format!(">{}", password.reveal());
            let request = Request::new(&[b"ACL", b"SETUSER", b"default", b"resetpass", rule.as_bytes()]);
            call(&members(seeds, &access).await[0], &access, request, REQUEST_TIMEOUT).await?;
            print("the user default has the new password\n")
        })
    }

    /// Checks the arguments. That is not left to clap, which would repeat a secret.
    fn plan(&self) -> Result<Plan, String> {
        let mut plan = Plan::default();
        let resets = self.reset.iter().map(|name| Some((Assignment::RESET, name.as_str())));
        for pair in resets.chain(self.settings.iter().map(|text| text.split_once('='))) {
            let (name, value) = pair.ok_or("write NAME=VALUE, such as write_quorum=3")?;
            match Assignment::parse(name, value)? {
                Some(assignment) => plan.assigned.push(assignment.setting.key),
                None => match Setting::parse(name, value)? {
                    Setting::Secret(_) => return Err("other users can read arguments; use --secret-file".to_owned()),
                    setting => plan.needs_switch |= !matches!(setting, Setting::MoveRate(_)),
                },
            }
            plan.words.extend([name, value].map(String::from));
        }
        if let Some(secret) = &self.secret_file {
            plan.words.extend(["secret", secret.reveal()].map(String::from));
            plan.needs_switch = true;
        }
        Ok(plan)
    }
}

/// Which nodes have the settings with these `keys`. It is a failure if a node cannot use one of them.
fn outcome(survey: &Survey, keys: &[&str]) -> Result<String, Failure> {
    let mut lines = vec![format!("changed for the whole cluster: {}", keys.join(", "))];
    let mut is_refused = false;
    for id in survey.reports.values().flat_map(NodeReport::names).collect::<BTreeSet<_>>() {
        match survey.reports.values().find(|report| report.id == id).map(|report| &report.settings) {
            None => {
                lines
                    .push(format!("{id} does not answer here; it takes the change as soon as it reaches another node"));
            }
            Some(settings) => {
                for (key, reason) in settings.refusals.iter().filter(|(key, _)| keys.contains(&key.as_str())) {
                    lines.push(refusal(id, key, reason));
                    is_refused = true;
                }
            }
        }
    }
    let message = lines.join("\n");
    if is_refused { Err(Failure { exit_code: FAILURE, message }) } else { Ok(message + "\n") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_without_the_change_are_named_and_only_a_refusal_fails() {
        let infos = ["node_id:a\ncluster_settings:save\nrefused_setting_save:no disk\npeer0:id=c", "node_id:b"];
        let reports = infos.into_iter().map(|info| (info.to_owned(), NodeReport::parse(info).unwrap())).collect();
        let survey = Survey { reports, ..Survey::default() };
        let text = outcome(&survey, &["timeout"]).unwrap();
        assert!(!text.contains("\nb ") && text.contains("\nc does not answer"), "{text}");
        let failure = outcome(&survey, &["timeout", "save"]).unwrap_err();
        assert!(failure.exit_code == FAILURE && failure.message.contains("a cannot use the save"), "{failure:?}");
    }
}
