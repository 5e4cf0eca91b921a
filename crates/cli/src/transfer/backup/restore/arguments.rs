//! The arguments of `ringkv restore`, and the one [`Mode`] that they choose. `ringkv takeover` shares some of them.
//!
//! The modes range from reading a list to deleting all keys, so no flag may be passed over. Each mode therefore *takes*
//! its flags out of [`Flags`], and a flag that is left over is a mistake. Only the mode reaches the code that restores.

use std::ffi::OsString;
use std::mem::take;

use clap::Args;
use ringkv_base::time::UnixMs;

use crate::Failure;
use crate::transfer::arguments::ClusterArguments;
use crate::transfer::backup::arguments::SourceArguments;
use crate::transfer::backup::names::parse_time;

/// Arguments of `ringkv restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreArguments {
    #[command(flatten)]
    pub(super) source: SourceArguments,
    #[command(flatten)]
    flags: Flags,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

/// The flags that say what to do, as they were written.
#[derive(Args, Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
struct Flags {
    #[command(flatten)]
    choice: Choice,
    /// Restore nothing, and show the times that can be reached, with what has changed in each; with --at, those around it
    #[arg(long)]
    list: bool,
    /// With --list: count only the keys whose names match, such as 'user:*'
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,
    /// Keep running, and make the cluster a standby. It serves no keys until `ringkv takeover`
    #[arg(long)]
    follow: bool,
    /// Delete the keys that the cluster has, once it is checked that the cluster can take the backup. With --follow, this turns a
    /// cluster that has served into a standby
    #[arg(long)]
    flush_target: bool,
    /// For jobs: do nothing and exit with 0 if the cluster has keys, or was restored before
    #[arg(long)]
    if_new: bool,
    /// For a job that has to end with a cluster that serves: if that is a standby, do as `ringkv takeover` does
    #[arg(long)]
    or_take_over: bool,
    #[command(flatten)]
    filling: FillingFlags,
}

/// Which moment of the backups is meant. By default it is the newest.
#[derive(Args, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Choice {
    /// Which of the backups there [default: the newest good one that has keys]
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Take the last moment up to this time, such as 2027-01-01T09:41:07Z or 2027-01-01T10:41:07+01:00
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(super) at: Option<UnixMs>,
}

/// The flags of all commands that fill a whole cluster.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct FillingFlags {
    /// Even if the backup does not seem to fit into the memory or the disks of the nodes
    #[arg(long)]
    anyway: bool,
    /// Leave the users, the settings and the rules for hash tags of the cluster as they are
    #[arg(long)]
    only_data: bool,
    /// Begin only when the cluster has so many members, and waits for no change [default: 1]
    #[arg(long, value_name = "COUNT")]
    nodes: Option<usize>,
    /// Do not ask on a terminal before keys are deleted or a standby takes over
    #[arg(long)]
    yes: bool,
}

/// What `ringkv restore` does.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Mode {
    /// Shows the moments of the backups, and asks no cluster.
    List { choice: Choice, pattern: Option<OsString> },
    /// Keeps a standby up to date.
    Follow(Filling),
    /// Gives the cluster all keys of one moment.
    Fill { choice: Choice, filling: Filling, may_take_over: bool },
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
    /// Whether the user has agreed beforehand to whatever is destroyed.
    pub(super) has_agreed: bool,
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

impl Filling {
    pub(super) fn new(if_used: IfUsed, &FillingFlags { anyway, only_data, nodes, yes }: &FillingFlags) -> Self {
        Self { if_used, with_setup: !only_data, ignores_room: anyway, members: nodes.unwrap_or(1), has_agreed: yes }
    }
}

impl Flags {
    fn into_mode(mut self) -> Result<Mode, String> {
        let mode = self.take_mode()?;
        let Some(flag) = self.first_given() else { return Ok(mode) };
        Err(match mode {
            Mode::List { .. } => format!("{flag} cannot be used with --list"),
            Mode::Follow(_) => format!("{flag} cannot be used with --follow"),
            Mode::Fill { .. } => format!("{flag} needs --list; to put only some keys back, use `ringkv undo`"),
        })
    }

    fn take_mode(&mut self) -> Result<Mode, &'static str> {
        Ok(if take(&mut self.list) {
            Mode::List { choice: take(&mut self.choice), pattern: self.pattern.take() }
        } else if take(&mut self.follow) {
            Mode::Follow(self.take_filling()?)
        } else {
            let may_take_over = take(&mut self.or_take_over);
            Mode::Fill { choice: take(&mut self.choice), filling: self.take_filling()?, may_take_over }
        })
    }

    fn take_filling(&mut self) -> Result<Filling, &'static str> {
        let if_used = match (take(&mut self.flush_target), take(&mut self.if_new)) {
            (true, true) => return Err("--flush-target cannot be used with --if-new"),
            (true, false) => IfUsed::Flush,
            (false, true) => IfUsed::Skip,
            (false, false) => IfUsed::Refuse,
        };
        Ok(Filling::new(if_used, &take(&mut self.filling)))
    }

    fn first_given(self) -> Option<&'static str> {
        // The patterns name every field, so that a new flag cannot be forgotten here.
        let Self { choice, list, pattern, follow, flush_target, if_new, or_take_over, filling } = self;
        let Choice { name, at } = choice;
        let FillingFlags { anyway, only_data, nodes, yes } = filling;
        let flags = [
            ("--name", name.is_some()),
            ("--at", at.is_some()),
            ("--match", pattern.is_some()),
            ("--yes", yes),
            ("--list", list),
            ("--follow", follow),
            ("--flush-target", flush_target),
            ("--anyway", anyway),
            ("--only-data", only_data),
            ("--if-new", if_new),
            ("--or-take-over", or_take_over),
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
    const PAIRS: [(&str, &str); 12] = [
        ("--list", "--name --at --match"),
        ("--match=user:*", ""),
        ("--follow", "--flush-target --if-new --anyway --only-data --nodes --yes"),
        ("--name=monday", "--at --or-take-over --flush-target --if-new --anyway --only-data --nodes --yes"),
        ("--at=2027-01-01T09:00:00Z", "--or-take-over --flush-target --if-new --anyway --only-data --nodes --yes"),
        ("--or-take-over", "--flush-target --if-new --anyway --only-data --nodes --yes"),
        ("--flush-target", "--anyway --only-data --nodes --yes"),
        ("--if-new", "--anyway --only-data --nodes --yes"),
        ("--anyway", "--only-data --nodes --yes"),
        ("--only-data", "--nodes --yes"),
        ("--nodes=3", "--yes"),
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
    fn each_accepted_flag_changes_the_mode() {
        for (flags, whole) in accepted_sets() {
            for left_out in &flags {
                let others: Vec<&str> = flags.iter().copied().filter(|flag| flag != left_out).collect();
                assert_ne!(mode(&others).as_ref(), Ok(&whole), "{left_out} in {flags:?}");
            }
        }
    }

    #[test]
    fn a_refusal_names_the_flag_and_the_mode() {
        for (flags, reason) in [
            ("--match=a --yes", "--match needs --list; to put only some keys back, use `ringkv undo`"),
            ("--follow --or-take-over", "--or-take-over cannot be used with --follow"),
            ("--list --anyway", "--anyway cannot be used with --list"),
        ] {
            assert_eq!(mode(&flags.split(' ').collect::<Vec<_>>()).unwrap_err(), reason);
        }
    }
}
