//! What a node says in its [`Hello`](crate::Hello) about where its data come from.

use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Incarnation};

use crate::messages::wire::{parse_incarnation, parse_number};

/// Where a node's data come from. On the wire it is three numbers with commas between; later releases may add more.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct History {
    /// When the oldest of the nodes that it has met began without data; 0 if that is not known. It has a meaning only
    /// while the node knows no cluster id.
    pub began: UnixMs,
    /// The last process of the node that has counted toward quorums with these data; 0 if none has.
    pub counted: Incarnation,
    /// The time of the newest write that this process held; 0 if it held none.
    pub newest: Hlc,
}

impl History {
    /// Whether the node holds writes with which it has counted toward quorums.
    #[must_use]
    pub fn has_writes(self) -> bool {
        self.counted != Incarnation::default() && self.newest != Hlc::default()
    }

    pub(crate) fn to_text(self) -> String {
        format!("{},{},{}", self.began.0, self.counted.get(), self.newest.0)
    }

    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let mut numbers = text.split(|&byte| byte == b',');
        Some(Self {
            began: UnixMs(parse_number(numbers.next()?)?),
            counted: parse_incarnation(numbers.next()?)?,
            newest: Hlc(parse_number(numbers.next()?)?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_keeps_its_form_and_further_numbers_are_ignored() {
        let history = History { began: UnixMs(1), counted: Incarnation::new(2), newest: Hlc(3) };
        assert_eq!(history.to_text(), "1,2,3");
        assert_eq!([b"1,2,3".as_slice(), b"1,2,3,4"].map(History::parse), [Some(history); 2]);
        assert_eq!([b"1,2".as_slice(), b"1,2,x", b""].map(History::parse), [None; 3]);
    }
}
