//! What a seed draws: settings, the operator's work, faults and workloads, each independently of the others.

use std::fmt;
use std::str::FromStr;

use crate::support::rng::SeededRng;

/// Defines [`Feature`] from a table, which has the percentage of the seeds that draw each.
macro_rules! features {
    ($($(#[$doc:meta])* $name:ident $percent:literal,)*) => {
        /// One way in which a seed differs from three idle nodes with R = 1, and logs that are synced every second.
        /// Most seeds draw the features that make these settings the defaults.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub(crate) enum Feature {
            $($(#[$doc])* $name,)*
        }

        impl Feature {
            pub(super) const ALL: &[Self] = &[$(Self::$name),*];

            fn percent(self) -> u64 {
                match self {
                    $(Self::$name => $percent,)*
                }
            }
        }
    };
}

features! {
    // Settings. A feature comes after those that it needs or excludes.
    SingleNode 18,
    FiveNodes 50,
    StrictReads 70,
    WritesToAll 18,
    NoDirectory 15,
    SnapshotsOnly 20,
    SyncAlways 60,
    SyncNever 40,
    MemoryLimit 80,
    EvictsAllKeys 35,
    EvictsVolatileKeys 35,
    ColdValues 70,
    /// The cold values reach their limit, too.
    SmallColdLimit 50,
    Rules 25,
    Events 30,
    /// Clients change several keys by pipelines, and never by transactions or scripts.
    OnlyPipelines 30,
    NoHints 20,
    /// No tombstone waits for an absent node, which is excluded instead.
    NoRoomForTombstones 20,
    NoValueCache 40,
    ReadRepair 20,
    /// The nodes start without the settings that `ringkv set` can change, and get them that way.
    SetAtRunTime 25,
    Distance 40,

    // The operator's work.
    Join 22,
    Leave 45,
    Replace 20,
    ChangeOfSettings 25,
    ChangeOfRules 35,
    RollingRestart 20,
    Backup 20,
    StalledBackup 25,
    Restore 18,
    Standby 18,

    // Faults.
    Crash 22,
    Hang 22,
    Isolation 22,
    BrokenLink 22,
    LinkResets 22,
    SlowNode 22,
    ClockJump 22,
    PowerCutOfOne 22,
    PowerCutOfAll 30,
    FullDisk 30,
    SlowDisk 22,
    LostDisk 25,

    // Workloads. Bystanders always run.
    Cache 60,
    /// A few keys are read all the time while the cache turns over.
    HotKeys 40,
    Backlog 45,
    SmallKeys 35,
    MassDeletion 25,
    Transactions 40,
    Scripts 40,
    /// Random commands, which the model of one Redis judges.
    AllCommands 35,
    Notifications 25,
    Tracking 25,
    Indexes 25,
    /// Several clients count up the same keys, so that the rounds of these overlap.
    BusyKeys 35,
    /// The nodes note each read, which eviction and the sweep of cold values then rely on.
    IdleTimes 25,
    /// Scripts and plain commands list and count keys, while these are created, deleted and flushed.
    Listings 35,
    /// A client at each node caches a key, and waits for its invalidations.
    Invalidations 35,
    /// A large value is copied more often than the memory has room for.
    Copies 25,
    /// Each node has a publisher, and a subscriber that has to get all messages or be closed.
    Messages 30,
    /// Each node has an administrator, and all of them change the same user and load the same libraries.
    Tables 30,
    /// A fault: the connections of a node are refused for a moment, which must close no subscriber of another.
    ShortCuts 22,

    // A new feature goes here. The place of a feature decides its random numbers, on which the scenarios rely.
}

/// A set of features.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Features(u64);

const _: () = assert!(Feature::ALL.len() <= u64::BITS as usize);

impl Feature {
    /// Whether it makes sense beside these features.
    fn is_possible_with(self, others: Features) -> bool {
        let has_peers = !others.has(Self::SingleNode);
        let has_directory = !others.has(Self::NoDirectory);
        let has_log = has_directory && !others.has(Self::SnapshotsOnly);
        match self {
            Self::FiveNodes
            | Self::StrictReads
            | Self::WritesToAll
            | Self::NoHints
            | Self::NoRoomForTombstones
            | Self::ReadRepair
            | Self::Distance
            | Self::Hang
            | Self::Isolation
            | Self::BrokenLink
            | Self::LinkResets
            | Self::ShortCuts
            | Self::SlowNode
            | Self::ClockJump
            // A single node that grows changes its quorums, and with them what the judges may expect.
            | Self::Join
            | Self::Replace => has_peers,
            Self::Leave | Self::NoValueCache => others.has(Self::FiveNodes),
            Self::SnapshotsOnly | Self::PowerCutOfAll | Self::FullDisk | Self::SlowDisk => has_directory,
            Self::SyncAlways => has_log,
            Self::SyncNever => has_log && !others.has(Self::SyncAlways),
            Self::EvictsAllKeys | Self::Copies => others.has(Self::MemoryLimit),
            Self::EvictsVolatileKeys => others.has(Self::MemoryLimit) && !others.has(Self::EvictsAllKeys),
            Self::ColdValues => others.has(Self::MemoryLimit) && has_directory,
            Self::SmallColdLimit => others.has(Self::ColdValues) && others.evicts(),
            Self::HotKeys => others.evicts() && (others.has(Self::SmallColdLimit) || !others.has(Self::ColdValues)),
            // The following would lose acknowledged writes, or be refused.
            Self::RollingRestart | Self::ChangeOfRules => has_peers || has_directory,
            Self::Crash => has_peers || has_log,
            Self::PowerCutOfOne | Self::LostDisk => has_peers && has_directory,
            // A single node may lose its last writes.
            Self::BusyKeys => has_peers && !others.has(Self::EvictsAllKeys),
            // These two models do not know that a key may vanish.
            Self::AllCommands | Self::Notifications => !others.has(Self::EvictsAllKeys),
            _ => true,
        }
    }

    /// Its own stream of random numbers, so that its choices stay when a seed is shrunk.
    pub(super) fn rng(self, seed: u64) -> SeededRng {
        SeededRng::new(SeededRng::new(seed).next() ^ self as u64).fork()
    }
}

impl Features {
    pub(super) fn draw(seed: u64) -> Self {
        let mut rng = SeededRng::new(seed).fork();
        Self::possible_among(Feature::ALL.iter().copied().filter(|feature| rng.happens(feature.percent())))
    }

    /// Those of these features that make sense together. They come in the order of their table.
    fn possible_among(wanted: impl Iterator<Item = Feature>) -> Self {
        let mut features = Self::default();
        for feature in wanted {
            if feature.is_possible_with(features) {
                features.0 |= 1 << feature as u32;
            }
        }
        features
    }

    pub(super) fn has(self, feature: Feature) -> bool {
        self.0 & 1 << feature as u32 != 0
    }

    pub(super) fn evicts(self) -> bool {
        self.has(Feature::EvictsAllKeys) || self.has(Feature::EvictsVolatileKeys)
    }

    pub(super) fn iter(self) -> impl DoubleEndedIterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(move |&feature| self.has(feature))
    }

    /// The set without a feature, and without those that need it.
    pub(super) fn without(self, dropped: Feature) -> Self {
        Self::possible_among(self.iter().filter(|&feature| feature != dropped))
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(|feature| format!("{feature:?}")).collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Features {
    type Err = String;

    fn from_str(list: &str) -> Result<Self, String> {
        let mut wanted = Vec::new();
        for name in list.split(',').filter(|name| !name.is_empty()) {
            let feature = Feature::ALL.iter().copied().find(|feature| format!("{feature:?}") == name);
            wanted.push(feature.ok_or_else(|| format!("{name} is none of {:?}", Feature::ALL))?);
        }
        wanted.sort_unstable();
        let features = Self::possible_among(wanted.iter().copied());
        match wanted.iter().find(|&&feature| !features.has(feature)) {
            Some(feature) => Err(format!("{feature:?} is not possible with {features}")),
            None => Ok(features),
        }
    }
}
