//! Gives a cluster the rules for hash tags of a backup. As with users and settings, what the cluster had of its own stays.

use std::collections::{BTreeMap, BTreeSet};

use ringkv_base::hash_tags::{HashTags, RuleChange};
use ringkv_base::mutation::{Mutation, is_on};

use crate::transfer::backup::members::wait_for_members;
use crate::transfer::backup::setup::rules_of;
use crate::transfer::client::{Client, Target};
use crate::transfer::progress::Warnings;
use crate::{Failure, print};

/// Nobody uses the keys of a cluster that is being restored, so they may take a day to move.
const PAUSE_MAX: [&str; 2] = ["MAXPAUSE", "86400"];

/// The tags of the rules that a cluster has of its own. `None` until its rules were compared with those of a backup.
pub(super) type OwnTags = Option<BTreeSet<String>>;

/// The way from the rules of a cluster to those of a backup.
pub(super) struct Plan {
    /// The rules at its end.
    rules: HashTags,
    changes: Vec<RuleChange>,
    /// A line for each rule that differs.
    applied: Vec<String>,
    left_out: Vec<String>,
}

impl Plan {
    /// A rule that the backup has in the same form is not the cluster's own, so it follows later backups.
    fn new(backup: &HashTags, present: &HashTags, own: &mut OwnTags) -> Self {
        let [wanted, had] = [backup, present].map(|rules| rules.iter().collect::<BTreeMap<_, _>>());
        let own = own.get_or_insert_with(|| had.keys().map(|&tag| tag.to_owned()).collect());
        own.retain(|tag| had.get(tag.as_str()).is_some_and(|prefixes| wanted.get(tag.as_str()) != Some(prefixes)));
        let mut plan = Self { rules: present.clone(), changes: Vec::new(), applied: Vec::new(), left_out: Vec::new() };
        for (&tag, _) in had.iter().filter(|(tag, prefixes)| wanted.get(*tag) != Some(prefixes) && !own.contains(**tag))
        {
            let what = (!wanted.contains_key(tag)).then(|| format!("the deletion of the rule {tag}"));
            plan.push(RuleChange::Drop(tag.to_owned()), what);
        }
        for (&tag, prefixes) in wanted.iter().filter(|(tag, prefixes)| had.get(*tag) != Some(prefixes)) {
            let rule = format!("{tag}={prefixes}");
            if own.contains(tag) || is_on(Mutation::RestoreDropsRules) {
                plan.left_out.push(format!("the rule {rule}: this cluster has its own"));
            } else {
                plan.push(RuleChange::add(&rule), Some(format!("the rule {rule}")));
            }
        }
        plan
    }

    fn push(&mut self, change: RuleChange, what: Option<String>) {
        match self.rules.after(std::slice::from_ref(&change)) {
            Ok(rules) => {
                self.rules = rules;
                self.changes.push(change);
                self.applied.extend(what);
            }
            Err(reason) => self.left_out.extend(what.map(|what| format!("{what}: {reason}"))),
        }
    }

    /// The words of the CLUSTER TAGS that makes its changes.
    fn command(&self) -> Vec<String> {
        let mut words = vec!["CLUSTER".to_owned(), "TAGS".to_owned()];
        for change in &self.changes {
            match change {
                RuleChange::Drop(tag) => words.extend(["DROP".to_owned(), tag.clone()]),
                // A whole rule may be longer than a word of this command.
                RuleChange::Add(tag, prefixes) if !prefixes.is_empty() => {
                    words.extend(prefixes.iter().flat_map(|prefix| ["ADD".to_owned(), format!("{tag}={prefix}")]));
                }
                RuleChange::Add(tag, _) => words.extend(["ADD".to_owned(), format!("{tag}=")]),
            }
        }
        words.extend(PAUSE_MAX.map(str::to_owned));
        words
    }

    /// Sends that command with further `options`. Returns the reason if the cluster refuses.
    fn request(&self, cluster: &mut Client, options: &[&str]) -> Result<Option<String>, Failure> {
        let words = self.command();
        let words = words.iter().map(String::as_str).chain(options.iter().copied());
        let reply = cluster.call(0, &words.map(str::as_bytes).collect::<Vec<_>>())?;
        Ok(reply.error().map(str::to_owned))
    }
}

/// The command by which a first restore gives a cluster the rules of a `backup`; `None` if it needs none. The simulation sends it.
#[must_use]
pub fn command_to_restore_rules(backup: &HashTags, present: &HashTags) -> Option<Vec<String>> {
    let plan = Plan::new(backup, present, &mut None);
    if plan.changes.is_empty() { None } else { Some(plan.command()) }
}

/// The rules that a cluster is going to have once it is emptied and given those of a `backup`. It changes nothing.
pub(super) fn expected(cluster: &mut Client, backup: Option<&HashTags>, mut own: OwnTags) -> Result<HashTags, Failure> {
    let present = rules_of(cluster)?;
    let Some(backup) = backup else { return Ok(present) };
    let plan = Plan::new(backup, &present, &mut own);
    // The memory of the present keys does not matter.
    let is_possible = plan.changes.is_empty() || plan.request(cluster, &["ANYWAY", "DRYRUN"])?.is_none();
    Ok(if is_possible { plan.rules } else { present })
}

/// Applies the rules of a `backup`, and prints each difference. False if the cluster refuses them, as it does while a node is down.
/// That does not hold up the keys.
pub(super) fn apply(
    (target, cluster): (&Target, &mut Client),
    backup: &HashTags,
    own: &mut OwnTags,
    warnings: &Warnings,
) -> Result<bool, Failure> {
    let plan = Plan::new(backup, &rules_of(cluster)?, own);
    for line in &plan.left_out {
        warnings.add(format!("left out {line}"));
    }
    if plan.changes.is_empty() {
        return Ok(true);
    }
    let retries = cluster.retries;
    let refusal = plan.request(cluster, &[])?;
    // A request that had to be repeated may be refused because the first one has begun the change.
    if refusal.is_none() || cluster.retries > retries {
        wait_for_members(target, 1)?;
    }
    if rules_of(cluster)? == plan.rules {
        return plan.applied.iter().try_for_each(|what| print(&format!("Applied {what}\n"))).map(|()| true);
    }
    let reason = refusal.unwrap_or_else(|| "the change was cancelled".to_owned());
    for what in &plan.applied {
        warnings.add_missing(format!("{what} is not restored: {reason}. `ringkv tags` can make up for that"));
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_follow_the_backups_except_those_that_the_cluster_had_chosen() {
        let mut present: HashTags = "same=s: other=o: mine=m:".parse().unwrap();
        let mut own = None;
        for (backup, expected, left_out) in [
            ("same=s: other=p: new=n: rival=m:", "mine=m: new=n: other=o: same=s:", 2),
            ("same=s:,t: moved=n:", "mine=m: moved=n: other=o: same=s:,t:", 0),
            ("", "mine=m: other=o:", 0),
        ] {
            let plan = Plan::new(&backup.parse().unwrap(), &present, &mut own);
            assert_eq!((plan.rules.to_string().as_str(), plan.left_out.len()), (expected, left_out));
            present = present.after(&plan.changes).unwrap();
            assert_eq!(present, plan.rules);
        }
    }
}
