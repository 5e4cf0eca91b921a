//! The keyspace events of the commands on streams that show only in a comparison of the stream before and after.

use ringkv_base::value::{Stream, ValueRef};
use ringkv_cluster::handler::Change;

use crate::catalog::spec::{EventList, KeyEvent};

/// The events of XADD, which may have trimmed the stream.
pub(super) fn of_add(events: &mut EventList<'_, '_>) {
    events.edit_all(KeyEvent('t', "xadd"));
    add_where(events, KeyEvent('t', "xtrim"), |before, after| after.len() <= before.len());
}

/// The events of XDELEX and XACKDEL, which may have changed only what is pending.
pub(super) fn of_deletion(events: &mut EventList<'_, '_>) {
    add_where(events, KeyEvent('t', "xdel"), |before, after| after.len() < before.len());
}

/// The events of XREADGROUP, XCLAIM and XAUTOCLAIM, which may have created their consumer.
pub(super) fn of_delivery(events: &mut EventList<'_, '_>) {
    let event = KeyEvent('t', "xgroup-createconsumer");
    add_where(events, event, |before, after| consumer_count(after) > consumer_count(before));
}

/// Adds `event` for each written stream whose states before and after satisfy `has_happened`.
fn add_where(events: &mut EventList<'_, '_>, event: KeyEvent, has_happened: fn(&Stream<'_>, &Stream<'_>) -> bool) {
    let context = events.context;
    for (position, change) in &context.changes {
        let before: Option<ValueRef<'_>> = context.current[*position].map(|before| before.value);
        if let Change::Put { value, .. } = change
            && let (Ok(before), Ok(after)) = (Stream::open(before), Stream::open(Some(value.as_ref())))
            && has_happened(&before, &after)
        {
            events.push(*position, event);
        }
    }
}

fn consumer_count(stream: &Stream<'_>) -> usize {
    stream.groups().map(|(_, group, _)| stream.consumers(group).len()).sum()
}
