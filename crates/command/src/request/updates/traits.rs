//! What the update engine has to know of a command without running it.

use bytes::Bytes;
use ringkv_base::time::UnixMs;
use ringkv_cluster::coordinator::Traits;

use crate::catalog::spec::{CommandId, CommandSpec};
use crate::data::key::expiry::parse_set_options;

/// The traits of a command with these words.
#[inline]
pub(crate) fn traits_of(spec: &CommandSpec, words: &[Bytes]) -> Traits {
    let mut traits = Traits::empty();
    traits.set(Traits::OPEN, spec.uses_unnamed_keys);
    traits.set(Traits::IN_PLACE, spec.in_place);
    traits.set(Traits::PUSH, spec.pushes());
    traits.set(Traits::IGNORES_VALUES, spec.ignores_values() || overwrites_blindly(spec, words));
    traits
}

/// Whether a command writes a string whatever its key holds.
#[inline]
fn overwrites_blindly(spec: &CommandSpec, words: &[Bytes]) -> bool {
    match spec.id {
        CommandId::SetEx | CommandId::PSetEx => true,
        CommandId::Set => parse_set_options(words.iter().skip(3).map(|word| &**word), UnixMs(0))
            .is_ok_and(|options| !options.needs_current_value()),
        _ => false,
    }
}
