//! A string that a transaction has written is its own, so its later commands change that string in place.

use crate::codec::Protocol;
use crate::command::catalog::spec::CommandSpec;
use crate::command::errors::CommandError;
use crate::command::updates::{self, Handler};
use crate::handler::{Change, CurrentValue, UpdateContext};
use crate::value::{Value, ValueRef};
use crate::version::Version;

use super::TransactionContext;

impl TransactionContext<'_> {
    /// Runs a handler that works in place on the key at position `key`. `None`, and nothing has happened, unless the key
    /// holds a string that the transaction has written.
    #[inline]
    pub(super) fn edit_string(
        &mut self,
        (spec, handler): (&CommandSpec, Handler),
        args: &[&[u8]],
        key: usize,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Option<Result<(), CommandError>> {
        let (now, events, is_interruptible) = (self.now, self.events, !self.may_block());
        let Some(Change::Put { value: value @ Value::String(_), expires_at }) = &mut self.keys[key].change else {
            return None;
        };
        if expires_at.is_some_and(|at| at <= now) {
            return None;
        }
        let placeholder =
            CurrentValue { value: ValueRef::String(b""), expires_at: *expires_at, version: Version::default() };
        value.edit_string(|string| {
            let current = [Some(placeholder)];
            let mut context = UpdateContext::new(args, &args[1..2], &current, now, protocol, out);
            (context.string_in_place, context.events, context.is_interruptible) =
                (Some(string), events, is_interruptible);
            let result = updates::call(spec, handler, &mut context);
            self.interruption = self.interruption.or(context.interruption);
            self.messages.append(&mut context.messages);
            result
        })
    }
}
