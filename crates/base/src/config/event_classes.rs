//! `notify_keyspace_events`: which changes of keys are published, and on which channels.

use std::fmt::{self, Write};
use std::str::FromStr;

/// The letter of each class, in the order in which they are shown. Its position is the class's bit.
const LETTERS: &str = "g$lshzxetdnKEm";
/// The classes that `A` stands for: the first ten.
const ALL: u16 = (1 << 10) - 1;

/// A set of classes of keyspace notifications, written with the letters of Redis.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EventClasses(pub u16);

impl EventClasses {
    /// Whether commands may publish events, and not only expiry and eviction.
    #[must_use]
    pub fn concern_commands(self) -> bool {
        LETTERS.bytes().enumerate().any(|(bit, letter)| self.0 & (1 << bit) != 0 && !b"KExe".contains(&letter))
    }

    /// Whether the class with this letter is among them.
    #[must_use]
    pub fn contains(self, letter: char) -> bool {
        LETTERS.find(letter).is_some_and(|bit| self.0 & (1 << bit) != 0)
    }
}

impl FromStr for EventClasses {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bits = |letter| if letter == 'A' { Some(ALL) } else { LETTERS.find(letter).map(|bit| 1 << bit) };
        let all = text.chars().try_fold(0, |all, letter| Some(all | bits(letter)?));
        all.map(Self).ok_or_else(|| "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".to_owned())
    }
}

impl fmt::Display for EventClasses {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = *self;
        if self.0 & ALL == ALL {
            formatter.write_char('A')?;
            rest.0 &= !ALL;
        }
        LETTERS.chars().filter(|&letter| rest.contains(letter)).try_for_each(|letter| formatter.write_char(letter))
    }
}
