//! The patterns of BY and GET, and the values that they name for each element.

use std::borrow::Cow;

use foldhash::{HashMap, HashSet};
use ringkv_base::database::{Database, name_of};
use ringkv_base::time::UnixMs;
use ringkv_base::value::{Hash, StringRef, ValueRef};
use ringkv_cluster::handler::UpdateContext;

use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::work::Work;

/// The maximum memory for the keys and values that patterns name. Elements times patterns has no other bound.
const LOOKUP_BYTES_MAX: usize = 512 << 20;
/// About what it takes to read a further key, beside its name.
const KEY_BYTES: usize = 200;

/// What a pattern names; `None` if the key or field does not exist, or the key has another type.
pub(super) type Named<'a> = Option<Cow<'a, [u8]>>;

/// How a value is found for an element.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pattern<'a> {
    /// `#` names the element itself.
    Element,
    /// Any other pattern without `*` names nothing.
    Nothing,
    /// `prefix*suffix` names a string, and `prefix*suffix->field` a field of a hash.
    Key { prefix: &'a [u8], suffix: &'a [u8], field: Option<&'a [u8]> },
}

impl<'a> Pattern<'a> {
    pub(super) fn parse(text: &'a [u8]) -> Self {
        let Some(star) = memchr::memchr(b'*', text) else {
            return if text == b"#" { Self::Element } else { Self::Nothing };
        };
        let (prefix, rest) = (&text[..star], &text[star + 1..]);
        match memchr::memmem::find(rest, b"->").filter(|arrow| arrow + 2 < rest.len()) {
            Some(arrow) => Self::Key { prefix, suffix: &rest[..arrow], field: Some(&rest[arrow + 2..]) },
            None => Self::Key { prefix, suffix: rest, field: None },
        }
    }

    pub(super) fn names_keys(&self) -> bool {
        matches!(self, Self::Key { .. })
    }
}

/// What each pattern names for the first element, then for the second, and so on.
///
/// Returns `None` if the update lacks keys. It has then asked for all of them, and is run again.
pub(super) fn look_up<'a: 'e, 'e>(
    context: &mut UpdateContext<'a>,
    patterns: &[Pattern<'_>],
    elements: &[&'e [u8]],
) -> Result<Option<Vec<Named<'e>>>, CommandError> {
    Work::Elements(elements.len().saturating_mul(patterns.len())).announce(context)?;
    let database = Database::of(context.keys[0]);
    let known: HashMap<_, _> = context.keys.iter().map(|key| name_of(key)).zip(context.current).collect();
    let (mut found, mut missing, mut bytes) = (Vec::new(), HashSet::default(), 0);
    for (&element, pattern) in
        elements.iter().flat_map(|element| patterns.iter().map(move |pattern| (element, pattern)))
    {
        let named = match *pattern {
            Pattern::Element => Some(Cow::Borrowed(element)),
            Pattern::Nothing => None,
            Pattern::Key { prefix, suffix, field } => {
                let key = database.qualify(&[prefix, element, suffix].concat());
                bytes += key.len();
                match known.get(name_of(&key)) {
                    Some(current) => current.and_then(|current| read(current.value, field, context.now)),
                    None => {
                        reserve::building(context, || key.len() + KEY_BYTES)?;
                        missing.insert(key);
                        None
                    }
                }
            }
        };
        bytes += size_of::<Named<'_>>() + named.as_deref().map_or(0, <[u8]>::len);
        Work::Pass(bytes).announce(context)?;
        if bytes > LOOKUP_BYTES_MAX {
            return Err(CommandError::text(format!(
                "ERR SORT would read more than {LOOKUP_BYTES_MAX} bytes; use fewer elements or patterns"
            )));
        }
        let copied = if let Some(Cow::Owned(copy)) = &named { copy.len() } else { 0 };
        reserve::building(context, || copied + reserve::ELEMENT_BYTES)?;
        found.push(named);
    }
    context.more_keys.extend(missing);
    Ok(context.more_keys.is_empty().then_some(found))
}

fn read<'a>(value: ValueRef<'a>, field: Option<&[u8]>, now: UnixMs) -> Named<'a> {
    match field {
        Some(field) => Hash::with_field(Some(value), field, now, |found| Some(Cow::Owned(found?.to_vec()))).ok()?,
        None => value.as_string().map(StringRef::to_bytes),
    }
}
