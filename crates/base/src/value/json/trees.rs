//! Writes the trees of a large document: splits text into containers, applies edits, and removes containers.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::Range;

use super::edits::{Edit, Placed, divide};
use super::layout::{self, BY_POSITION, CHILDREN, Container, Key, NAMES, OUTERMOST, key_of, ordered};
use super::path::Location;
use super::rewrite::write_edited;
use super::text::{self, Children};
use crate::value::{Tree, TreeValue, wire};

/// A longer value is split. So an edit rewrites no more text than a leaf holds.
const TEXT_BYTES_MAX: usize = 1024;
/// An array of numbers stays text up to this size until it is edited, since embeddings are written and read whole.
const VECTOR_BYTES_MAX: usize = 64 << 10;
/// A long string is divided into parts of about this size, which fits a block of the allocator.
const PART_BYTES: usize = 4000;

/// Whether a value that a client has sent is split.
fn is_split(text: &[u8]) -> bool {
    let is_vector = || {
        let is_of_number = |byte: &u8| matches!(byte, b'0'..=b'9' | b',' | b'.' | b'-' | b'+' | b'e');
        text.len() <= VECTOR_BYTES_MAX && text[0] == b'[' && text::inside(text).iter().all(is_of_number)
    };
    text.len() > TEXT_BYTES_MAX && !is_vector()
}

/// The value of an entry.
fn entry_of<'t>(name: &[u8], child: &'t [u8]) -> Cow<'t, [u8]> {
    if name.is_empty() { child.into() } else { [name, b":", child].concat().into() }
}

fn quoted(part: &[u8]) -> Vec<u8> {
    [b"\"", part, b"\""].concat()
}

fn string_head(len: usize) -> Vec<u8> {
    let mut head = vec![b'"'];
    wire::put_number(&mut head, len);
    head
}

/// The trees of a document while they are written.
///
/// A container keeps its position while those within it come and go, since these have higher numbers.
pub(super) struct TreeEditor<'a>(pub(super) &'a mut TreeValue);

impl TreeEditor<'_> {
    /// Fills empty trees with the document of this text.
    pub(super) fn fill(&mut self, text: &[u8]) {
        self.push(&ordered(OUTERMOST), b"[");
        self.push(&key_of(OUTERMOST, &[BY_POSITION]), b"null");
        self.edit_root(&[Placed { location: Location::new(), edit: Edit::Replace(text.into()) }]);
    }

    /// Applies sorted edits, none of which removes the root.
    pub(super) fn edit_root(&mut self, edits: &[Placed<'_>]) {
        if !edits.is_empty() {
            self.edit_child(OUTERMOST, false, layout::ROOT_AT, edits, 0);
        }
    }

    /// Applies the edits within the child whose entry is at this position of the tree.
    fn edit_child(&mut self, container: u64, has_name: bool, at: usize, edits: &[Placed<'_>], depth: usize) {
        let (key, value) = self.0.trees[CHILDREN].get_at(at).expect("an edit is made for a value that was found");
        let (name, child) = if has_name { text::split_member(value) } else { (&[][..], value) };
        let (key, name, referenced) = (Key::from_slice(key), Key::from_slice(name), layout::referenced(child));
        let mut edited = Vec::new();
        let child = match (Some(&edits[0].edit).filter(|_| edits[0].location.len() == depth), referenced) {
            (Some(Edit::Remove), _) => return self.remove_children(container, has_name, at..at + 1),
            (Some(Edit::Replace(text)), _) => {
                if let Some(old) = referenced {
                    self.remove_container(old);
                }
                self.store(text, is_split(text))
            }
            (_, Some(inner)) => return self.edit_container(inner, edits, depth),
            (_, None) => {
                write_edited(&mut edited, child, edits, depth);
                self.store(&edited, edited.len() > TEXT_BYTES_MAX)
            }
        };
        self.children().replace_at(at, &key, &entry_of(&name, &child));
    }

    fn edit_container(&mut self, number: u64, edits: &[Placed<'_>], depth: usize) {
        let Container { start, opening, .. } = Container::open(self.0, number);
        let (own, by_child) = divide(edits, depth);
        for (position, edits) in by_child.rev() {
            self.edit_child(number, opening == b'{', start + position, edits, depth + 1);
        }
        for Placed { edit, .. } in own {
            match edit {
                Edit::Splice(removed, inserted) => {
                    self.remove_children(number, false, start + removed.start..start + removed.end);
                    for (at, (_, element)) in (start + removed.start..).zip(Children::of(inserted)) {
                        let child = self.store(element, is_split(element));
                        self.children().insert_at(at, &key_of(number, &[BY_POSITION]), &child);
                    }
                }
                Edit::Keep(kept) => {
                    self.remove_children(number, false, start + kept.end..self.end_of(number));
                    self.remove_children(number, false, start..start + kept.start);
                }
                Edit::Add(name, text) => self.add_member(number, name, text),
                Edit::Append(suffix) => self.append(number, suffix),
                Edit::Replace(_) | Edit::Remove => unreachable!("the container of the value has applied it"),
            }
        }
    }

    fn add_member(&mut self, object: u64, name: &[u8], text: &[u8]) {
        let end = self.end_of(object);
        let last_key = self.0.trees[CHILDREN].get_at(end - 1).and_then(|(key, _)| layout::split_number(key));
        let last_serial = last_key.and_then(|(_, serial)| layout::split_number(serial)).map_or(0, |(serial, _)| serial);
        let (serial, child) = (ordered(last_serial + 1), self.store(text, is_split(text)));
        self.children().insert_at(end, &key_of(object, &serial), &entry_of(name, &child));
        self.0.trees[NAMES].insert(&key_of(object, text::inside(name)), &serial);
    }

    /// Appends to a string. A short last part grows, and a longer one is followed by new parts.
    fn append(&mut self, number: u64, suffix: &[u8]) {
        let (string, end) = (Container::open(self.0, number), self.end_of(number));
        let (head_at, head) = (string.start - 1, string_head(string.string_len() + text::unescape(suffix).len()));
        let last = string.entries_from(string.len().saturating_sub(1)).next();
        let joined = last.filter(|(_, last)| last.len() + suffix.len() <= TEXT_BYTES_MAX);
        let key = key_of(number, &[BY_POSITION]);
        match joined.map(|(_, last)| quoted(&[text::inside(last), text::inside(suffix)].concat())) {
            Some(joined) => self.children().replace_at(end - 1, &key, &joined),
            None => {
                for (at, part) in (end..).zip(text::parts(suffix, PART_BYTES)) {
                    self.children().insert_at(at, &key, &quoted(part));
                }
            }
        }
        self.children().replace_at(head_at, &ordered(number), &head);
    }

    /// The child that stands for a text. If it `splits`, its containers are appended level by level, which fills the leaves.
    fn store<'t>(&mut self, text: &'t [u8], splits: bool) -> Cow<'t, [u8]> {
        if !splits {
            return text.into();
        }
        let last_key = self.0.trees[CHILDREN].iter().next_back().and_then(|(key, _)| layout::split_number(key));
        let first = last_key.map_or(OUTERMOST, |(highest, _)| highest) + 1;
        let (mut waiting, mut number) = (VecDeque::from([text]), first);
        while let Some(text) = waiting.pop_front() {
            if text.starts_with(b"\"") {
                self.push_string(number, text);
            } else {
                self.push_container(number, text, &mut waiting);
            }
            number += 1;
        }
        layout::reference_to(first).into()
    }

    fn push_string(&mut self, number: u64, string: &[u8]) {
        self.push(&ordered(number), &string_head(text::unescape(string).len()));
        for part in text::parts(string, PART_BYTES) {
            self.push(&key_of(number, &[BY_POSITION]), &quoted(part));
        }
    }

    /// Appends an array or an object. Its children that are split join those `waiting`, which get the next numbers.
    fn push_container<'t>(&mut self, number: u64, text: &'t [u8], waiting: &mut VecDeque<&'t [u8]>) {
        self.push(&ordered(number), &text[..1]);
        let (element_key, mut serials) = (key_of(number, &[BY_POSITION]), Vec::new());
        for (serial, (name, value)) in (1..).zip(Children::of(text)) {
            let mut child = Cow::Borrowed(value);
            if is_split(value) {
                waiting.push_back(value);
                child = layout::reference_to(number + waiting.len() as u64).into();
            }
            if name.is_empty() {
                self.push(&element_key, &child);
            } else {
                self.push(&key_of(number, &ordered(serial)), &entry_of(name, &child));
                serials.push((text::inside(name), serial));
            }
        }
        serials.sort_unstable();
        let names = &mut self.0.trees[NAMES];
        for (name, serial) in serials {
            names.insert_at(names.len(), &key_of(number, name), &ordered(serial));
        }
    }

    /// Removes the entries at these positions of the tree, with their names and the containers within them.
    fn remove_children(&mut self, container: u64, have_names: bool, positions: Range<usize>) {
        let (mut inner, [children, names]) = (Vec::new(), &mut self.0.trees[..]) else {
            unreachable!("a document has two trees")
        };
        for (_, value) in children.range(positions.clone()) {
            let (name, child) = if have_names { text::split_member(value) } else { (&[][..], value) };
            if have_names {
                names.remove(&key_of(container, text::inside(name)));
            }
            inner.extend(layout::referenced(child));
        }
        children.remove_range(positions);
        for number in inner {
            self.remove_container(number);
        }
    }

    fn remove_container(&mut self, number: u64) {
        let container = Container::open(self.0, number);
        let inner: Vec<u64> = container.entries_from(0).filter_map(|(_, child)| layout::referenced(child)).collect();
        for tree in &mut self.0.trees {
            tree.remove_range(tree.lower_bound(&ordered(number))..tree.lower_bound(&ordered(number + 1)));
        }
        for number in inner {
            self.remove_container(number);
        }
    }

    /// The position behind the last entry of a container.
    fn end_of(&self, number: u64) -> usize {
        self.0.trees[CHILDREN].lower_bound(&ordered(number + 1))
    }

    fn push(&mut self, key: &[u8], value: &[u8]) {
        let children = self.children();
        children.insert_at(children.len(), key, value);
    }

    fn children(&mut self) -> &mut Tree {
        &mut self.0.trees[CHILDREN]
    }
}
