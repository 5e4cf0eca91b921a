//! Checks the bytes of a document that come from another node or from the disk.
//!
//! The spelling of numbers is not checked, so that a later release may spell them otherwise and still read these.

use serde::de::IgnoredAny;

use super::layout::{self, BY_POSITION, Key, NAMES, OUTERMOST};
use super::{DEPTH_MAX, text};
use crate::value::tree::Entry;

/// Whether this is JSON without spaces that may lie within `depth` arrays and objects.
pub(super) fn is_valid_text(text: &[u8], depth: usize) -> bool {
    str::from_utf8(text).is_ok_and(|json| serde_json::from_str::<IgnoredAny>(json).is_ok())
        && text::outside_strings(text).all(|byte| byte > b' ')
        && depth + text::depth(text) <= DEPTH_MAX
}

/// What has to be remembered of the entries of a document's trees so far.
#[derive(Clone, Default)]
pub(in crate::value) struct Containers {
    /// The containers that a child stands for and that have not come yet, each with the depth of that child.
    awaited: foldhash::HashMap<u64, usize>,
    current: Option<Current>,
}

/// The container whose entries are being read.
#[derive(Clone, Copy)]
struct Current {
    number: u64,
    opening: u8,
    /// Within how many arrays and objects its children lie.
    depth: usize,
    is_empty: bool,
}

impl Containers {
    /// Whether the tree with this index may go on with an entry. `note_name` gets each entry that the names have or must have.
    pub(in crate::value) fn allow(
        &mut self,
        tree: usize,
        last_key: Option<&[u8]>,
        (key, value): Entry<'_>,
        mut note_name: impl FnMut(Entry<'_>),
    ) -> bool {
        let Some((number, suffix)) = layout::split_number(key) else { return false };
        if last_key > Some(key) || last_key == Some(key) && (tree == NAMES || suffix != [BY_POSITION]) {
            return false;
        }
        if tree == NAMES {
            note_name((key, value));
            return true;
        }
        if suffix.is_empty() {
            return self.begin(number, value);
        }
        let Some(current) = self.current.as_mut().filter(|current| current.number == number) else { return false };
        let (was_empty, Current { opening, depth, .. }) = (std::mem::take(&mut current.is_empty), *current);
        match opening {
            b'{' => {
                let (name, child) = text::split_member(value);
                let name_key: Key = layout::key_of(number, text::inside(name));
                note_name((&name_key, suffix));
                layout::split_number(suffix)
                    .is_some_and(|(serial, rest)| (1..u64::MAX).contains(&serial) && rest.is_empty())
                    && is_valid_string(name)
                    && value.get(name.len()) == Some(&b':')
                    && self.allow_child(number, depth, child)
            }
            _ if suffix != [BY_POSITION] => false,
            b'"' => is_valid_string(value),
            _ => (was_empty || number != OUTERMOST) && self.allow_child(number, depth, value),
        }
    }

    fn begin(&mut self, number: u64, head: &[u8]) -> bool {
        let depth = match self.current {
            None => (number == OUTERMOST && head == b"[").then_some(0),
            Some(_) => self.awaited.remove(&number).map(|depth| depth + usize::from(!head.starts_with(b"\""))),
        };
        let (Some(depth), [opening @ (b'[' | b'{')] | [opening @ b'"', _, ..]) = (depth, head) else { return false };
        self.current = Some(Current { number, opening: *opening, depth, is_empty: true });
        depth <= DEPTH_MAX
    }

    fn allow_child(&mut self, container: u64, depth: usize, child: &[u8]) -> bool {
        let Some(inner) = layout::referenced(child) else { return is_valid_text(child, depth) };
        (container + 1..u64::MAX / 2).contains(&inner) && self.awaited.insert(inner, depth).is_none()
    }

    /// Whether the entries may end here.
    pub(in crate::value) fn allow_end(&self) -> bool {
        self.awaited.is_empty() && self.current.is_some_and(|last| last.number != OUTERMOST || !last.is_empty)
    }
}

fn is_valid_string(text: &[u8]) -> bool {
    text.starts_with(b"\"") && is_valid_text(text, 0)
}
