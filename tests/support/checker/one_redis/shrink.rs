//! Reduces a history that no order explains to what a reader needs.
//!
//! To drop any write would be wrong: a read of its value would be left as a contradiction that never happened. So first as many
//! replies as possible are ignored, and then only such writes are dropped as cannot have influenced the other replies.

use std::collections::BTreeSet;

use super::Operation;
use super::command::Call;
use super::search::{Places, Scope, Search, Verdict, places};

pub(super) fn shrink(search: &Search<'_>) -> Scope {
    let mut scope = search.whole();
    for place in places(scope.compared).rev() {
        let smaller = search.without_replies(scope, 1 << place);
        if search.run(smaller) == Verdict::Unexplained {
            scope = smaller;
        }
    }
    let influences = influences(search, scope.compared);
    for place in places(scope.included & !scope.compared & !influences) {
        let smaller = Scope { included: scope.included & !(1 << place), ..scope };
        if search.run(smaller) == Verdict::Unexplained {
            scope = smaller;
        }
    }
    // A write that was refused may be the cause, by having had an effect all the same.
    Scope { included: scope.included | influences, ..scope }
}

/// The writes that may have influenced these replies.
fn influences(search: &Search<'_>, replies: Places) -> Places {
    let replied = || places(replies).map(|place| &search.history[place]);
    let is_in_time = |write: &Operation| replied().any(|operation| write.sent.event < operation.ended.event);
    let writes = |call: &Call, keys: &BTreeSet<&str>| call.may_write() && call.keys().any(|key| keys.contains(key));
    let calls = search.history.iter().filter(|write| is_in_time(write)).flat_map(|write| &write.command.calls);
    let mut links: Vec<&Call> = calls.filter(|call| call.links_keys()).collect();
    let mut keys: BTreeSet<&str> = replied().flat_map(|operation| operation.command.keys()).collect();
    while let Some(place) = links.iter().position(|call| writes(call, &keys)) {
        keys.extend(links.swap_remove(place).keys());
    }
    search.select(|write| is_in_time(write) && write.command.calls.iter().any(|call| writes(call, &keys)))
}
