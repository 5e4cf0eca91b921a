//! `RPACE`, by which a node says whether it is slow, and learns how late its peers are: see `node/pace`.

use std::time::Duration;

use crate::messages::wire::{ParseError, begin_request, bulk_number, number_of, wrong_argument};

/// Why a node is slow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SlowCause {
    /// It has to wait for a processor.
    Processor,
    /// Its replies have to wait for its log.
    Disk,
    /// Messages between it and most other nodes take long.
    Link,
}

impl SlowCause {
    /// All causes. A delay by one of them may also show in the measurements of those after it.
    pub const ALL: [Self; 3] = [Self::Processor, Self::Disk, Self::Link];

    /// Stands in place of the cause of a node that is not slow.
    pub const NONE: &str = "none";

    /// The word for it on the wire and in INFO.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Processor => "processor",
            Self::Disk => "disk",
            Self::Link => "link",
        }
    }
}

/// `RPACE none|processor|disk|link milliseconds`. The reply is the receiver's peak delay in milliseconds, or null if
/// it has no sample yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PaceReport {
    /// Why the sender is slow, if it is.
    pub cause: Option<SlowCause>,
    /// How long the receiver took to answer the report before; zero if it did not answer.
    pub round_trip: Duration,
}

impl PaceReport {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        begin_request(&[b"RPACE", self.cause.map_or(SlowCause::NONE, SlowCause::word).as_bytes()], 1, out);
        bulk_number(u64::try_from(self.round_trip.as_millis()).unwrap_or(u64::MAX), out);
    }

    pub(super) fn parse(word: &[u8], millis: &[u8]) -> Result<Self, ParseError> {
        let cause = SlowCause::ALL.into_iter().find(|cause| cause.word().as_bytes() == word);
        if cause.is_none() && word != SlowCause::NONE.as_bytes() {
            return Err(wrong_argument("cause", word));
        }
        Ok(Self { cause, round_trip: Duration::from_millis(number_of("time", millis)?) })
    }
}
