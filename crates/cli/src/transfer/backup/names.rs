//! The names of scheduled backups, which have a time and a *series*, and those of their increments.

use std::fmt;

use chrono::{DateTime, NaiveDateTime, Utc};
use ringkv_base::time::UnixMs;

/// The form of a time in a name. Its order as text is that of the times.
const TIME: &str = "%Y-%m-%dT%H%M%S%.3fZ";
const YEAR_10000: UnixMs = UnixMs(253_402_300_800_000);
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
    pub(super) time: UnixMs,
    pub(super) series: Series,
}

impl Name {
    /// `None` if the clock is beyond the year 9999.
    pub(super) fn new(time: UnixMs, series: Series) -> Option<Self> {
        (time < YEAR_10000).then_some(Self { time, series })
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (time, series) = split_time(text)?;
        let series = match series {
            EMPTY => Series::Empty,
            INCONSISTENT => Series::Inconsistent,
            id => Series::Cluster(id.parse().ok()?),
        };
        Self::new(time, series).filter(|name| name.to_string() == text)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = date(self.time).format(TIME);
        match self.series {
            Series::Cluster(id) => write!(f, "{time}-{id}"),
            Series::Empty => write!(f, "{time}-{EMPTY}"),
            Series::Inconsistent => write!(f, "{time}-{INCONSISTENT}"),
        }
    }
}

/// The name of an increment. It has all that a list of moments shows, so no file has to be fetched for that.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct IncrementName {
    pub(super) time: UnixMs,
    /// How many keys the cluster had just after the moment.
    pub(super) keys: u64,
}

impl IncrementName {
    /// Reads a path as it is displayed.
    pub(super) fn parse(path: &str) -> Option<Self> {
        let (time, rest) = split_time(path.split_once('/')?.1)?;
        Some(Self { time, keys: rest.strip_suffix(".changes")?.parse().ok()? }).filter(|name| name.to_string() == path)
    }
}

impl fmt::Display for IncrementName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}-{}.changes", hour_of(self.time), date(self.time).format(TIME), self.keys)
    }
}

/// The name of the directory with the increments of an hour.
pub(super) fn hour_of(time: UnixMs) -> String {
    date(time).format("%Y-%m-%dT%H").to_string()
}

/// A time as `--at` takes it.
pub(super) fn show_time(time: UnixMs) -> String {
    date(time).format("%Y-%m-%dT%H:%M:%S%.3fZ").to_string()
}

/// Reads a time of RFC 3339, also without its seconds, or that of a name.
pub(super) fn parse_time(text: &str) -> Result<UnixMs, String> {
    let text = text.trim().to_ascii_uppercase().replacen(' ', "T", 1);
    let with_zone = |text: &str| {
        let forms = ["%Y-%m-%dT%H:%M:%S%.f%#z", "%Y-%m-%dT%H:%M%#z", "%Y-%m-%dT%H%M%S%.f%#z"];
        let time = forms.iter().find_map(|form| DateTime::parse_from_str(text, form).ok())?;
        Some(UnixMs(time.timestamp_millis().try_into().unwrap_or(0)))
    };
    with_zone(&text).ok_or_else(|| match with_zone(&format!("{text}Z")) {
        Some(_) => format!("it has no time zone; write {text}Z for UTC, or add your offset as in {text}+01:00"),
        None => "write a date, a time and a zone, such as 2027-01-01T09:41:07Z; --list shows the times".to_owned(),
    })
}

fn date(time: UnixMs) -> DateTime<Utc> {
    DateTime::from_timestamp_millis(time.0.min(YEAR_10000.0 - 1).cast_signed()).unwrap_or_default()
}

/// The time with which a name begins, and what follows its dash.
fn split_time(text: &str) -> Option<(UnixMs, &str)> {
    let (time, rest) = NaiveDateTime::parse_and_remainder(text, TIME).ok()?;
    Some((UnixMs(time.and_utc().timestamp_millis().try_into().ok()?), rest.strip_prefix('-')?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_zone() {
        for text in
            ["2027-01-01T09:41:00Z", "2027-01-01 10:41+01:00", "2027-01-01t04:41:00-0500", "2027-01-01T094100.000Z"]
        {
            assert_eq!(show_time(parse_time(text).unwrap()), "2027-01-01T09:41:00.000Z");
        }
        assert!(parse_time("2027-01-01 09:41:07").unwrap_err().contains("2027-01-01T09:41:07Z for UTC"));
        assert!(parse_time("yesterday").unwrap_err().contains("--list"));
    }

    #[test]
    fn an_increment_lies_in_the_directory_of_its_hour() {
        let path = "2027-01-01T09/2027-01-01T094107.250Z-12.changes";
        assert_eq!(IncrementName::parse(path).unwrap().keys, 12);
        assert_eq!(IncrementName::parse(&path.replacen("T09", "T10", 1)), None);
        assert_eq!(IncrementName::parse(&format!("{path}.partial")), None);
    }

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
