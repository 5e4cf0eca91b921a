//! The events of each command, derived from its changes, so that no handler has to know of them.

use crate::command::catalog::spec::{CommandId as Id, CommandSpec};
use crate::config::EventClasses;
use crate::handler::{Change, UpdateContext};
use crate::pubsub::KeyEvent;
use crate::time::UnixMs;
use crate::value::{Stream, ValueRef};

const NEW: KeyEvent = KeyEvent('n', "new");
const SET: KeyEvent = KeyEvent('$', "set");
const DELETE: KeyEvent = KeyEvent('g', "del");
const EXPIRE: KeyEvent = KeyEvent('g', "expire");

/// Adds the notifications of a command whose handler has just run.
#[inline(never)]
pub(in crate::command) fn add_events(spec: &CommandSpec, classes: EventClasses, context: &mut UpdateContext<'_>) {
    // The commands within these have their own events.
    if context.changes.is_empty() || !context.more_keys.is_empty() || matches!(spec.id, Id::RExec | Id::REval) {
        return;
    }
    let mut events = Events { context, found: Vec::new() };
    events.of_command(spec);
    for (position, event) in events.found {
        event.add_messages(context.keys[position], classes, &mut context.messages);
    }
}

/// The events of one command, in order, each with the position of its key.
struct Events<'a, 'update> {
    context: &'a UpdateContext<'update>,
    found: Vec<(usize, KeyEvent)>,
}

impl Events<'_, '_> {
    fn of_command(&mut self, spec: &CommandSpec) {
        let context = self.context;
        let is_left = |index: usize| context.args[index].eq_ignore_ascii_case(b"left");
        match spec.id {
            Id::Rename | Id::RenameNx => self.move_key("rename_from", "rename_to"),
            Id::Move => self.move_key("move_from", "move_to"),
            Id::RPopLPush | Id::BRPopLPush => self.move_element(false, true),
            Id::LMove | Id::BLMove => self.move_element(is_left(3), is_left(4)),
            Id::SMove => {
                self.modify(0, KeyEvent('s', "srem"), self.is_emptied(0));
                if context.changes.iter().any(|&(position, _)| position == 1) {
                    self.modify(1, KeyEvent('s', "sadd"), false);
                }
            }
            _ => context.changes.iter().for_each(|(position, change)| self.of_change(spec, *position, change)),
        }
    }

    fn of_change(&mut self, spec: &CommandSpec, position: usize, change: &Change) {
        let UpdateContext { args, current, now, .. } = *self.context;
        let (is_gone, expires) = (is_gone(change, now), expiry(change).is_some());
        match spec.id {
            Id::Set | Id::SetEx | Id::PSetEx | Id::SetNx | Id::GetSet | Id::MSet | Id::MSetNx => {
                self.modify(position, SET, false);
                if expires && !(spec.id == Id::Set && has_word(&args[3..], b"keepttl")) {
                    self.found.push((position, EXPIRE));
                }
            }
            Id::XReadGroup | Id::XClaim | Id::XAutoClaim => {
                if let Change::Put { value, .. } = change
                    && consumer_count(Some(value.as_ref()))
                        > consumer_count(current[position].map(|before| before.value))
                {
                    self.found.push((position, KeyEvent('t', "xgroup-createconsumer")));
                }
            }
            Id::RTake => self.found.push((position, KeyEvent('g', "rename_from"))),
            Id::REvict if is_gone => self.found.push((position, KeyEvent::EVICTED)),
            _ if let Some(event) = modification(spec, args, current.len()) => {
                self.modify(position, event, is_gone);
                if let (Id::XAdd, Change::Put { value, .. }) = (spec.id, change)
                    && stream_len(Some(value.as_ref())) <= stream_len(current[position].map(|before| before.value))
                {
                    self.found.push((position, KeyEvent('t', "xtrim")));
                }
            }
            _ if is_gone => self.found.extend(current[position].map(|_| (position, DELETE))),
            Id::Expire | Id::PExpire | Id::ExpireAt | Id::PExpireAt | Id::GetEx | Id::Persist => {
                self.found.push((position, if expires { EXPIRE } else { KeyEvent('g', "persist") }));
            }
            _ if let Some(event) = replacement(spec) => self.modify(position, event, false),
            _ => {}
        }
    }

    /// Adds an event, after `new` if it creates the key and before `del` if it leaves the key empty.
    fn modify(&mut self, position: usize, event: KeyEvent, is_emptied: bool) {
        let events =
            [self.context.current[position].is_none().then_some(NEW), Some(event), is_emptied.then_some(DELETE)];
        self.found.extend(events.into_iter().flatten().map(|event| (position, event)));
    }

    fn move_key(&mut self, from: &'static str, to: &'static str) {
        self.found.extend([(1, NEW), (0, KeyEvent('g', from)), (1, KeyEvent('g', to))]);
    }

    fn move_element(&mut self, from_left: bool, to_left: bool) {
        self.modify(1, KeyEvent('l', if to_left { "lpush" } else { "rpush" }), false);
        self.modify(0, KeyEvent('l', if from_left { "lpop" } else { "rpop" }), self.is_emptied(0));
    }

    fn is_emptied(&self, key: usize) -> bool {
        self.context.changes.iter().any(|(position, change)| *position == key && *change == Change::Delete)
    }
}

/// The event of a command that changes a part of a value.
fn modification(spec: &CommandSpec, args: &[&[u8]], key_count: usize) -> Option<KeyEvent> {
    // LMPOP and its variants name the end behind their keys.
    let pops_at = |end: &[u8]| {
        args[key_count + 2 + usize::from(matches!(spec.id, Id::BLMPop | Id::BZMPop))].eq_ignore_ascii_case(end)
    };
    let mut options = args
        .iter()
        .skip(2)
        .take_while(|word| word.iter().all(u8::is_ascii_alphabetic) && !word.eq_ignore_ascii_case(b"inf"));
    Some(match spec.id {
        Id::Incr | Id::Decr | Id::IncrBy | Id::DecrBy => KeyEvent('$', "incrby"),
        Id::IncrByFloat | Id::Append | Id::SetRange => KeyEvent('$', spec.name),
        Id::SetBit | Id::BitField => KeyEvent('$', "setbit"),
        Id::PfAdd | Id::PfMerge => KeyEvent('$', "pfadd"),
        Id::HSet | Id::HSetNx | Id::HMSet => KeyEvent('h', "hset"),
        Id::HDel | Id::HIncrBy | Id::HIncrByFloat => KeyEvent('h', spec.name),
        Id::LPush | Id::LPushX => KeyEvent('l', "lpush"),
        Id::RPush | Id::RPushX => KeyEvent('l', "rpush"),
        Id::LPop | Id::BLPop => KeyEvent('l', "lpop"),
        Id::RPop | Id::BRPop => KeyEvent('l', "rpop"),
        Id::LMPop | Id::BLMPop => KeyEvent('l', if pops_at(b"left") { "lpop" } else { "rpop" }),
        Id::LInsert | Id::LSet | Id::LRem | Id::LTrim => KeyEvent('l', spec.name),
        Id::SAdd | Id::SRem | Id::SPop => KeyEvent('s', spec.name),
        Id::ZAdd if options.any(|word| word.eq_ignore_ascii_case(b"incr")) => KeyEvent('z', "zincr"),
        Id::ZAdd | Id::GeoAdd => KeyEvent('z', "zadd"),
        Id::ZIncrBy => KeyEvent('z', "zincr"),
        Id::ZPopMin | Id::BZPopMin => KeyEvent('z', "zpopmin"),
        Id::ZPopMax | Id::BZPopMax => KeyEvent('z', "zpopmax"),
        Id::ZMPop | Id::BZMPop => KeyEvent('z', if pops_at(b"min") { "zpopmin" } else { "zpopmax" }),
        Id::ZRem | Id::ZRemRangeByLex | Id::ZRemRangeByRank | Id::ZRemRangeByScore => KeyEvent('z', spec.name),
        Id::XAdd | Id::XDel | Id::XTrim | Id::XSetId => KeyEvent('t', spec.name),
        Id::XGroupCreate => KeyEvent('t', "xgroup-create"),
        Id::XGroupCreateConsumer => KeyEvent('t', "xgroup-createconsumer"),
        Id::XGroupDelConsumer => KeyEvent('t', "xgroup-delconsumer"),
        Id::XGroupDestroy => KeyEvent('t', "xgroup-destroy"),
        Id::XGroupSetId => KeyEvent('t', "xgroup-setid"),
        _ => return None,
    })
}

/// The event of a command that gives a key a whole new value. If that is empty, there is only `del`.
fn replacement(spec: &CommandSpec) -> Option<KeyEvent> {
    Some(match spec.id {
        Id::BitOp => SET,
        Id::Restore => KeyEvent('g', "restore"),
        Id::Copy => KeyEvent('g', "copy_to"),
        Id::RPlace => KeyEvent('g', "rename_to"),
        Id::Sort => KeyEvent('l', "sortstore"),
        Id::SDiffStore | Id::SInterStore | Id::SUnionStore => KeyEvent('s', spec.name),
        Id::ZDiffStore | Id::ZInterStore | Id::ZUnionStore | Id::ZRangeStore | Id::GeoSearchStore => {
            KeyEvent('z', spec.name)
        }
        Id::GeoRadius | Id::GeoRadiusByMember => KeyEvent('z', "georadiusstore"),
        _ => return None,
    })
}

fn expiry(change: &Change) -> Option<UnixMs> {
    match *change {
        Change::Put { expires_at, .. } | Change::Expire(expires_at) => expires_at,
        Change::Delete => None,
    }
}

fn is_gone(change: &Change, now: UnixMs) -> bool {
    *change == Change::Delete || expiry(change).is_some_and(|at| at <= now)
}

fn has_word(words: &[&[u8]], wanted: &[u8]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(wanted))
}

fn stream_len(value: Option<ValueRef<'_>>) -> usize {
    Stream::open(value).map_or(0, |stream| stream.len())
}

fn consumer_count(value: Option<ValueRef<'_>>) -> usize {
    Stream::open(value).map_or(0, |stream| stream.groups().map(|(_, group, _)| stream.consumers(group).len()).sum())
}
