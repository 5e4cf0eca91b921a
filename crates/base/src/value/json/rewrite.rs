//! Applies edits to canonical text, in one pass however many there are.

use super::edits::{Edit, Placed, divide};
use super::text::{self, Children};

/// Appends the text of a value at this `depth` as it is after the sorted `edits`, which all lie within it.
pub(super) fn write_edited(out: &mut Vec<u8>, text: &[u8], edits: &[Placed<'_>], depth: usize) {
    let (start, (own, by_child)) = (out.len(), divide(edits, depth));
    if let [Placed { edit: Edit::Replace(new), .. }, ..] = own {
        return out.extend_from_slice(new);
    }
    if own.len() == edits.len() {
        out.extend_from_slice(text);
    } else {
        let (mut children, mut next) = (Children::of(text), 0);
        out.extend(text.first());
        for (position, edits) in by_child {
            write_children(out, children.pass(position - next));
            next = position + 1;
            let is_removed = edits[0].location.len() == depth + 1 && matches!(edits[0].edit, Edit::Remove);
            if let Some((name, child)) = children.next().filter(|_| !is_removed) {
                text::begin_child(out, name);
                write_edited(out, child, edits, depth + 1);
            }
        }
        write_children(out, children.rest());
        out.extend(text.last());
    }
    for placed in own {
        apply(out, start, &placed.edit);
    }
}

/// Appends the text of any number of children to an open container.
fn write_children(out: &mut Vec<u8>, children: &[u8]) {
    if !children.is_empty() {
        text::begin_child(out, &[]);
        out.extend_from_slice(children);
    }
}

/// Applies an edit to the value that `out` has from `start` on.
fn apply(out: &mut Vec<u8>, start: usize, edit: &Edit<'_>) {
    let mut rewrite_array = |runs: &dyn Fn(&mut Vec<u8>, Children<'_>)| {
        let array = out.split_off(start);
        out.push(b'[');
        runs(out, Children::of(&array));
        out.push(b']');
    };
    match edit {
        Edit::Splice(removed, inserted) => rewrite_array(&|out, mut elements| {
            write_children(out, elements.pass(removed.start));
            write_children(out, text::inside(inserted));
            elements.pass(removed.len());
            write_children(out, elements.rest());
        }),
        Edit::Keep(kept) => rewrite_array(&|out, mut elements| {
            elements.pass(kept.start);
            write_children(out, elements.pass(kept.len()));
        }),
        Edit::Add(name, value) => {
            out.pop();
            text::begin_child(out, name);
            out.extend_from_slice(value);
            out.push(b'}');
        }
        Edit::Append(suffix) => {
            out.pop();
            out.extend_from_slice(&suffix[1..]);
        }
        Edit::Replace(_) | Edit::Remove => unreachable!("the container of the value has applied it"),
    }
}
