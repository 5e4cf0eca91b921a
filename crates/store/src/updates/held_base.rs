//! The only way to find out that a key holds the base of an update in one round.
//!
//! Whoever finds that out goes on to rely on it, so the record must not be reverted afterwards. The comparison therefore
//! lets it count as read, and returns a proof. A key is reserved, confirmed or accepted only with that proof.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::time::UnixMs;
use ringkv_base::version::Base;

use crate::records::slot_table::{HashedKey, SlotTable};

/// Proves that a key holds its base, and that this replica will not revert it.
#[derive(Clone, Copy)]
pub(crate) struct HeldBase<'a>(HashedKey<'a>);

/// What a base is compared for. All uses follow the same rule, but each can be broken alone.
#[derive(Clone, Copy)]
pub(super) enum BaseUse {
    /// The proposer reserves the key.
    Reserve,
    /// An update changes none of its keys.
    Confirm,
    /// Another replica accepts the update.
    Accept { is_written: bool },
}

impl<'a> HeldBase<'a> {
    /// `None` if the key holds something else. A value that has expired only by the proposer's clock is something else.
    #[inline]
    pub(super) fn of(table: &SlotTable, key: HashedKey<'a>, base: Base, usage: BaseUse, now: UnixMs) -> Option<Self> {
        let newest = table.newest(key);
        let is_held = match newest {
            Some(record) => record.version() == base.version && (base.is_live || !record.is_live(now)),
            None => table.flush_marker(key.bytes) == base.version && !base.is_live,
        };
        if !is_held && !usage.skips_comparison() {
            return None;
        }
        if let Some(record) = newest.filter(|_| !usage.skips_read()) {
            record.mark_observed();
        }
        Some(Self(key))
    }

    /// The same for a base that is the reserved result of an undecided group. `None` if a newer write has been stored.
    pub(super) fn of_reserved(table: &SlotTable, key: HashedKey<'a>, base: Base) -> Option<Self> {
        (table.superseding_version(key) <= base.version || is_on(Mutation::ChildIgnoresNewerWrite)).then_some(Self(key))
    }

    pub(super) fn key(self) -> HashedKey<'a> {
        self.0
    }
}

impl BaseUse {
    #[inline]
    fn skips_comparison(self) -> bool {
        match self {
            Self::Accept { is_written: true } => is_on(Mutation::AnyBaseIsAccepted),
            Self::Accept { is_written: false } => is_on(Mutation::ReadKeyIsNotCompared),
            Self::Reserve | Self::Confirm => false,
        }
    }

    #[inline]
    fn skips_read(self) -> bool {
        matches!(self, Self::Reserve) && is_on(Mutation::ReservedBaseIsReverted)
    }
}
