//! Transfers between accounts: updates of two keys whose sum stays the same.

use bytes::Bytes;
use ringkv::codec::{Protocol, reply};
use ringkv::command::parse_update;
use ringkv::coordinator::{Change, UpdateCommand, UpdateContext};
use ringkv::ring::Slot;

/// Moves an amount from one account to another: `TRANSFER from to amount`.
pub(crate) const TRANSFER: &str = "TRANSFER";
/// Adds up accounts: `TOTAL account..`.
pub(crate) const TOTAL: &str = "TOTAL";

/// As the commands' own parser, which does not know these two.
pub(crate) fn parse(args: Vec<Bytes>, protocol: Protocol) -> Result<UpdateCommand, String> {
    let (keys, update_fn): (&[Bytes], fn(&mut UpdateContext<'_>)) = match &args[0] {
        name if name == TRANSFER => (&args[1..3], transfer),
        name if name == TOTAL => (&args[1..], total),
        _ => return parse_update(args, protocol),
    };
    let (slot, keys) = (Slot::of_key(&keys[0]), keys.into());
    Ok(UpdateCommand { slot, keys, args, protocol, update_fn, propose_locally: false })
}

/// What an account holds; 0 without a record.
fn balance(context: &UpdateContext<'_>, account: usize) -> i64 {
    let value = context.current[account].and_then(|current| current.value.as_string());
    value.map_or(0, |value| std::str::from_utf8(value).expect("digits").parse().expect("a number"))
}

fn transfer(context: &mut UpdateContext<'_>) {
    let amount: i64 = std::str::from_utf8(context.args[3]).expect("digits").parse().expect("a number");
    for (account, change) in [(0, -amount), (1, amount)] {
        let value = (balance(context, account) + change).to_string().into();
        context.changes.push((account, Change::Put { value, expires_at: None }));
    }
    reply::integer(context.out, 0);
}

fn total(context: &mut UpdateContext<'_>) {
    let total = (0..context.current.len()).map(|account| balance(context, account)).sum();
    reply::integer(context.out, total);
}
