//! The arguments of `ringkv restore`, and the one [`Mode`] that they choose.
//!
//! The modes range from reading a list to deleting all keys, so no flag may be passed over: it may be `--dry-run`. Each
//! mode therefore *takes* its flags out of [`Flags`], and a flag that is left over is a mistake. Only the mode reaches
//! the code that restores.

use std::ffi::OsString;
use std::mem::take;
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use ringkv_base::time::UnixMs;

use crate::Failure;
use crate::transfer::arguments::ClusterArguments;
use crate::transfer::backup::names::parse_time;

/// Arguments of `ringkv restore`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("source").required(true).args(["from", "remote"]))]
pub(crate) struct RestoreArguments {
    /// The directory that was given to `backup`
    #[arg(long, value_name = "DIR")]
    pub(super) from: Option<PathBuf>,
    /// The remote that was given to it
    #[arg(long, value_name = "REMOTE:PATH")]
    pub(super) remote: Option<String>,
    #[command(flatten)]
    flags: Flags,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

/// The flags that say what to do, as they were written.
#[derive(Args, Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
struct Flags {
    /// Which of the backups there [default: the newest good one that has keys]
    #[arg(long)]
    name: Option<String>,
    /// Take the last moment up to this time, such as 2027-01-01T09:41:07Z or 2027-01-01T10:41:07+01:00
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<UnixMs>,
    /// Put only the keys back whose names match, such as 'user:*', while the cluster keeps serving. With --list, count only these
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,
    /// With --match: take only the keys that have changed between --at and this time, and were not written again since
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    changed_until: Option<UnixMs>,
    /// With --match: only show how many keys would change, and some of their names
    #[arg(long)]
    dry_run: bool,
    /// With --match: do not ask before the keys are written
    #[arg(long)]
    yes: bool,
    /// Restore nothing, and show the times that can be reached, with what has changed in each; with --at, those around it
    #[arg(long)]
    list: bool,
    /// Keep running, and make the cluster a standby. It serves no keys until a restore without this flag has run
    #[arg(long)]
    follow: bool,
    /// Delete the keys that the cluster has, once it is checked that the cluster can take the backup. With --follow, this turns a
    /// cluster that has served into a standby
    #[arg(long)]
    flush_target: bool,
    /// Even if the backup does not seem to fit into the memory or the disks of the nodes
    #[arg(long)]
    anyway: bool,
    /// Leave the users, the settings and the rules for hash tags of the cluster as they are
    #[arg(long)]
    only_data: bool,
    /// For jobs: do nothing and exit with 0 if the cluster has keys, or was restored before
    #[arg(long)]
    if_new: bool,
    /// Begin only when the cluster has so many members, and waits for no change [default: 1]
    #[arg(long, value_name = "COUNT")]
    nodes: Option<usize>,
}

/// What `ringkv restore` does.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Mode {
    /// Shows the moments of the backups, and asks no cluster.
    List { choice: Choice, pattern: Option<OsString> },
    /// Puts some keys back in a cluster that keeps serving.
    PutBack(PutBack),
    /// Keeps a standby up to date.
    Follow(Filling),
    /// Gives the cluster all keys of one moment. A standby takes over.
    Fill { choice: Choice, filling: Filling },
}

/// Which moment of the backups is meant. By default it is the newest.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Choice {
    pub(super) name: Option<String>,
    pub(super) at: Option<UnixMs>,
}

/// Which keys are put back, and whether they may be written.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct PutBack {
    pub(super) choice: Choice,
    pub(super) pattern: OsString,
    /// The end of the mistake. It is later than the time of `choice`.
    pub(super) changed_until: Option<UnixMs>,
    pub(super) consent: Consent,
    /// How many members the cluster needs before the command begins.
    pub(super) members: usize,
}

/// Whether the keys that match may be written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Consent {
    DryRun,
    Given,
    Asked,
}

/// How a whole cluster is filled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Filling {
    pub(super) if_used: IfUsed,
    /// Whether the users, settings and rules of the backup are applied.
    pub(super) with_setup: bool,
    /// Whether a lack of memory or disk is only a warning.
    pub(super) ignores_room: bool,
    /// How many members the cluster needs before the command begins.
    pub(super) members: usize,
}

/// What happens to a cluster that is in use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum IfUsed {
    Refuse,
    Skip,
    Flush,
}

impl RestoreArguments {
    /// Fails unless the mode uses each of the flags.
    pub(super) fn mode(&self) -> Result<Mode, Failure> {
        self.flags.clone().into_mode().map_err(|reason| Failure::usage_error(format!("ringkv: {reason}")))
    }
}

impl Flags {
    fn into_mode(mut self) -> Result<Mode, String> {
        let mode = self.take_mode()?;
        let Some(flag) = self.first_given() else { return Ok(mode) };
        Err(match mode {
            Mode::List { .. } => format!("{flag} cannot be used with --list"),
            Mode::PutBack(_) => format!("{flag} cannot be used with --match"),
            Mode::Follow(_) => format!("{flag} cannot be used with --follow"),
            Mode::Fill { .. } => format!("{flag} needs --match, which puts only some keys back"),
        })
    }

    fn take_mode(&mut self) -> Result<Mode, &'static str> {
        Ok(if take(&mut self.list) {
            Mode::List { choice: self.take_choice(), pattern: self.pattern.take() }
        } else if let Some(pattern) = self.pattern.take() {
            Mode::PutBack(self.take_put_back(pattern)?)
        } else if take(&mut self.follow) {
            Mode::Follow(self.take_filling()?)
        } else {
            Mode::Fill { choice: self.take_choice(), filling: self.take_filling()? }
        })
    }

    fn take_choice(&mut self) -> Choice {
        Choice { name: self.name.take(), at: self.at.take() }
    }

    fn take_put_back(&mut self, pattern: OsString) -> Result<PutBack, &'static str> {
        let choice = self.take_choice();
        let changed_until = self.changed_until.take();
        match (changed_until, &choice) {
            (Some(_), Choice { name: Some(_), .. }) => return Err("--changed-until cannot be used with --name"),
            (Some(_), Choice { at: None, .. }) => return Err("--changed-until needs --at"),
            (Some(until), Choice { at: Some(at), .. }) if until <= *at => {
                return Err("--changed-until has to be later than --at");
            }
            _ => {}
        }
        let consent = match (take(&mut self.dry_run), take(&mut self.yes)) {
            (true, true) => return Err("--dry-run cannot be used with --yes"),
            (true, false) => Consent::DryRun,
            (false, true) => Consent::Given,
            (false, false) => Consent::Asked,
        };
        // This mode always does what --only-data asks for.
        self.only_data = false;
        Ok(PutBack { choice, pattern, changed_until, consent, members: self.take_members() })
    }

    fn take_filling(&mut self) -> Result<Filling, &'static str> {
        let if_used = match (take(&mut self.flush_target), take(&mut self.if_new)) {
            (true, true) => return Err("--flush-target cannot be used with --if-new"),
            (true, false) => IfUsed::Flush,
            (false, true) => IfUsed::Skip,
            (false, false) => IfUsed::Refuse,
        };
        Ok(Filling {
            if_used,
            with_setup: !take(&mut self.only_data),
            ignores_room: take(&mut self.anyway),
            members: self.take_members(),
        })
    }

    fn take_members(&mut self) -> usize {
        self.nodes.take().unwrap_or(1)
    }

    fn first_given(self) -> Option<&'static str> {
        // The pattern names every field, so that a new flag cannot be forgotten here.
        let Self {
            name,
            at,
            pattern,
            changed_until,
            dry_run,
            yes,
            list,
            follow,
            flush_target,
            anyway,
            only_data,
            if_new,
            nodes,
        } = self;
        let flags = [
            ("--dry-run", dry_run),
            ("--name", name.is_some()),
            ("--at", at.is_some()),
            ("--match", pattern.is_some()),
            ("--changed-until", changed_until.is_some()),
            ("--yes", yes),
            ("--list", list),
            ("--follow", follow),
            ("--flush-target", flush_target),
            ("--anyway", anyway),
            ("--only-data", only_data),
            ("--if-new", if_new),
            ("--nodes", nodes.is_some()),
        ];
        flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag))
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    /// Each flag with a value, and the flags that may stand beside it alone. Each such pair is named once.
    const PAIRS: [(&str, &str); 13] = [
        ("--list", "--name --at --match"),
        ("--match=user:*", "--name --at --dry-run --yes --only-data --nodes"),
        ("--follow", "--flush-target --if-new --anyway --only-data --nodes"),
        ("--name=monday", "--at --flush-target --if-new --anyway --only-data --nodes"),
        ("--at=2027-01-01T09:00:00Z", "--flush-target --if-new --anyway --only-data --nodes"),
        ("--flush-target", "--anyway --only-data --nodes"),
        ("--if-new", "--anyway --only-data --nodes"),
        ("--anyway", "--only-data --nodes"),
        ("--only-data", "--nodes"),
        ("--nodes=3", ""),
        ("--changed-until=2027-01-01T10:00:00Z", ""),
        ("--dry-run", ""),
        ("--yes", ""),
    ];

    fn command() -> Command {
        Flags::augment_args(Command::new("restore").no_binary_name(true))
    }

    fn mode(flags: &[&str]) -> Result<Mode, String> {
        Flags::from_arg_matches(&command().try_get_matches_from(flags).unwrap()).unwrap().into_mode()
    }

    fn name_of(flag: &str) -> &str {
        flag.split_once('=').map_or(flag, |(name, _)| name)
    }

    /// Every set of flags that is accepted, with its mode.
    fn accepted_sets() -> impl Iterator<Item = (Vec<&'static str>, Mode)> {
        (0..1_u32 << PAIRS.len()).filter_map(|bits| {
            let chosen = PAIRS.iter().enumerate().filter(|(position, _)| bits & (1 << position) != 0);
            let flags: Vec<&str> = chosen.map(|(_, (flag, _))| *flag).collect();
            mode(&flags).ok().map(|mode| (flags, mode))
        })
    }

    #[test]
    fn only_the_listed_pairs_of_flags_are_accepted() {
        assert_eq!(command().get_arguments().count(), PAIRS.len(), "PAIRS has to name each flag");
        for (position, (first, partners)) in PAIRS.iter().enumerate() {
            for (second, _) in &PAIRS[position + 1..] {
                let is_listed = partners.split(' ').any(|partner| partner == name_of(second));
                let outcome = mode(&[first, second]);
                assert_eq!(outcome.is_ok(), is_listed, "{first} {second}: {outcome:?}");
            }
        }
    }

    #[test]
    fn no_set_of_flags_makes_a_dry_run_write() {
        let dry_runs: Vec<_> = accepted_sets().filter(|(flags, _)| flags.contains(&"--dry-run")).collect();
        assert!(!dry_runs.is_empty());
        for (flags, mode) in dry_runs {
            assert!(matches!(mode, Mode::PutBack(PutBack { consent: Consent::DryRun, .. })), "{flags:?}: {mode:?}");
        }
    }

    #[test]
    fn each_accepted_flag_changes_the_mode() {
        for (flags, whole) in accepted_sets() {
            for left_out in &flags {
                let others: Vec<&str> = flags.iter().copied().filter(|flag| flag != left_out).collect();
                let is_implied = *left_out == "--only-data" && matches!(whole, Mode::PutBack(_));
                assert_eq!(mode(&others).as_ref() == Ok(&whole), is_implied, "{left_out} in {flags:?}");
            }
        }
    }

    #[test]
    fn a_refusal_names_the_flag_and_the_mode() {
        for (flags, reason) in [
            ("--flush-target --dry-run", "--dry-run needs --match, which puts only some keys back"),
            ("--follow --flush-target --dry-run", "--dry-run cannot be used with --follow"),
            ("--match=a --anyway", "--anyway cannot be used with --match"),
            (
                "--match=a --at=2027-01-01T09:00:00Z --changed-until=2027-01-01T09:00:00Z",
                "--changed-until has to be later than --at",
            ),
        ] {
            assert_eq!(mode(&flags.split(' ').collect::<Vec<_>>()).unwrap_err(), reason);
        }
    }
}
