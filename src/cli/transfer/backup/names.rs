//! The names of scheduled backups: a time and a *series*.

use std::fmt;
use std::time::Duration;

use x509_cert::der::DateTime;

use crate::time::UnixMs;

/// The form of a time, with 0 for any digit. Its order as text is that of the times.
const TIME: &str = "0000-00-00T000000.000Z";
const EMPTY: &str = "empty";
const INCONSISTENT: &str = "inconsistent";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Series {
    /// The good backups of the cluster with this id; 0 if it has none.
    Cluster(u64),
    /// Those without keys.
    Empty,
    /// Those that are not of one moment.
    Inconsistent,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Name {
    time: String,
    pub(super) series: Series,
}

impl Name {
    /// `None` if the clock is beyond the year 9999.
    pub(super) fn new(UnixMs(ms): UnixMs, series: Series) -> Option<Self> {
        let seconds = DateTime::from_unix_duration(Duration::from_secs(ms / 1000)).ok()?.to_string();
        Some(Self { time: seconds.replace(':', "").replace('Z', &format!(".{:03}Z", ms % 1000)), series })
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (time, series) = text.split_at_checked(TIME.len())?;
        let series = match series.strip_prefix('-')? {
            EMPTY => Series::Empty,
            INCONSISTENT => Series::Inconsistent,
            id => Series::Cluster(id.parse().ok()?),
        };
        let has_form = time.replace(|sign: char| sign.is_ascii_digit(), "0") == TIME;
        Some(Self { time: time.to_owned(), series }).filter(|name| has_form && name.to_string() == text)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.series {
            Series::Cluster(id) => write!(f, "{}-{id}", self.time),
            Series::Empty => write!(f, "{}-{EMPTY}", self.time),
            Series::Inconsistent => write!(f, "{}-{INCONSISTENT}", self.time),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_names_are_read() {
        let name = Name::new(UnixMs(1_798_705_800_042), Series::Cluster(7)).unwrap();
        assert_eq!(name.to_string(), "2026-12-31T083000.042Z-7");
        assert_eq!(Name::parse(&name.to_string()), Some(name));
        for other in
            ["", "lost+found", "2026-12-31T083000.042Z-07", "2026-12-31T083000.042Z-7.old", "../../-31T083000.042Z.-7"]
        {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }
}
