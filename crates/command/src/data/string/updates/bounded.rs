//! INCREX: an increment that keeps within bounds, and may set the key's expiry.

use ringkv_base::codec::reply;
use ringkv_base::pubsub::KeyEvent;
use ringkv_base::time::UnixMs;
use ringkv_cluster::handler::UpdateContext;

use crate::catalog::spec::EventList;
use crate::data::key::expiry::{Expiry, ExpiryUnit};
use crate::data::string::long_double::LongDouble;
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::updates::UpdateContextExt;

/// `INCREX key [BYINT n | BYFLOAT x] [LBOUND low] [UBOUND high] [SATURATE] [EX|PX|EXAT|PXAT time | PERSIST] [ENX]`.
pub(crate) fn incr_ex(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let options = Options::parse(&context.args[2..])?;
    match options.increment {
        None => add(context, &options, 1),
        Some(Increment::Integer(increment)) => add(context, &options, increment),
        Some(Increment::Float(increment)) => add(context, &options, increment),
    }
}

/// The events of INCREX: that of the increment, and then that of the expiry.
pub(crate) fn events(events: &mut EventList<'_, '_>) {
    let context = events.context;
    let Ok(options) = Options::parse(&context.args[2..]) else { return };
    let before = context.current[0].and_then(|current| current.expires_at);
    let after = EventList::expiry(&context.changes[0].1);
    if events.removes(&context.changes[0].1) {
        return events.remove(0, KeyEvent::DELETED);
    }
    let is_float = matches!(options.increment, Some(Increment::Float(_)));
    events.write(0, KeyEvent('$', if is_float { "incrbyfloat" } else { "incrby" }));
    if options.sets_expiry(before) {
        events.push(0, EventList::EXPIRE);
    } else if before != after {
        events.push(0, KeyEvent('g', "persist"));
    }
}

/// Adds to the key's value. A sum beyond a bound changes nothing, unless it is to saturate.
fn add<N: Number>(context: &mut UpdateContext<'_>, options: &Options<'_>, increment: N) -> Result<(), CommandError> {
    let lowest = options.lowest.map_or(Ok(N::MIN), |text| N::named(text, "LBOUND"))?;
    let highest = options.highest.map_or(Ok(N::MAX), |text| N::named(text, "UBOUND"))?;
    if highest.is_below(lowest) {
        return Err(CommandError::text("ERR LBOUND can't be greater than UBOUND"));
    }
    let expiry = options.expiry(context.now)?;
    let current = context.string()?;
    let before = N::stored(current.map_or(Some(&b"0"[..]), |held| held.value.as_block()))?;

    let after = match before.plus(increment) {
        Some(sum) if !sum.is_below(lowest) && !highest.is_below(sum) => sum,
        _ if !options.saturates => {
            write_reply(context, [before, N::ZERO]);
            return Ok(());
        }
        Some(sum) if sum.is_below(lowest) => lowest,
        None if increment.is_below(N::ZERO) => lowest,
        Some(_) | None => highest,
    };
    let applied = after.minus(before).ok_or_else(|| CommandError::text(N::TOO_FAR))?;
    write_reply(context, [after, applied]);

    let expired_at = current.and_then(|held| held.expires_at);
    let expires_at =
        if options.only_first_expiry && expired_at.is_some() { expired_at } else { expiry.resolve(expired_at) };
    if expires_at.is_none_or(|time| time > context.now) {
        context.put(0, after.text(), expires_at);
    } else if current.is_some() {
        context.delete(0);
    }
    Ok(())
}

fn write_reply<N: Number>(context: &mut UpdateContext<'_>, numbers: [N; 2]) {
    reply::array(context.out, numbers.len());
    for number in numbers {
        number.write(context);
    }
}

#[derive(Clone, Copy)]
enum Increment {
    Integer(i64),
    Float(LongDouble),
}

#[derive(Clone, Copy)]
enum ExpiryOption<'a> {
    At(ExpiryUnit, &'a [u8]),
    Persist,
}

/// The options. The bounds are still texts, since their type is that of the increment, which may follow them.
#[derive(Default)]
struct Options<'a> {
    increment: Option<Increment>,
    lowest: Option<&'a [u8]>,
    highest: Option<&'a [u8]>,
    saturates: bool,
    expiry: Option<ExpiryOption<'a>>,
    /// ENX: a key that has an expiry keeps it.
    only_first_expiry: bool,
}

impl<'a> Options<'a> {
    /// No option may be repeated.
    fn parse(args: &[&'a [u8]]) -> Result<Self, CommandError> {
        let mut options = Self::default();
        let mut args = args.iter().copied();
        while let Some(word) = args.next() {
            let mut value = || args.next().ok_or(CommandError::Syntax);
            let persists = matches!(options.expiry, Some(ExpiryOption::Persist));
            match word.to_ascii_uppercase().as_slice() {
                b"BYINT" if options.increment.is_none() => {
                    options.increment = Some(Increment::Integer(i64::named(value()?, "Increment")?));
                }
                b"BYFLOAT" if options.increment.is_none() => {
                    let increment = LongDouble::named(value()?, "Increment")?;
                    if increment.is_infinite() {
                        return Err(CommandError::text("ERR BYFLOAT increment cannot be Infinity"));
                    }
                    options.increment = Some(Increment::Float(increment));
                }
                b"LBOUND" if options.lowest.is_none() => options.lowest = Some(value()?),
                b"UBOUND" if options.highest.is_none() => options.highest = Some(value()?),
                b"SATURATE" if !options.saturates => options.saturates = true,
                b"ENX" if !options.only_first_expiry && !persists => options.only_first_expiry = true,
                b"PERSIST" if options.expiry.is_none() && !options.only_first_expiry => {
                    options.expiry = Some(ExpiryOption::Persist);
                }
                _ => match ExpiryUnit::parse(word) {
                    Some(unit) if options.expiry.is_none() => options.expiry = Some(ExpiryOption::At(unit, value()?)),
                    Some(_) | None => return Err(CommandError::Syntax),
                },
            }
        }
        Ok(options)
    }

    fn expiry(&self, now: UnixMs) -> Result<Expiry, CommandError> {
        match self.expiry {
            None if self.only_first_expiry => Err(CommandError::text("ERR ENX flag requires an expiration")),
            None => Ok(Expiry::Kept),
            Some(ExpiryOption::Persist) => Ok(Expiry::Never),
            Some(ExpiryOption::At(unit, text)) => unit.expiry(text, now, "increx").map(Expiry::At),
        }
    }

    /// Whether a key with this expiry gets a new one.
    fn sets_expiry(&self, before: Option<UnixMs>) -> bool {
        matches!(self.expiry, Some(ExpiryOption::At(..))) && !(self.only_first_expiry && before.is_some())
    }
}

/// The two types in which INCREX computes.
trait Number: Copy {
    const ZERO: Self;
    const MIN: Self;
    const MAX: Self;
    /// The error if the type cannot hold the distance from the value to a bound.
    const TOO_FAR: &str;

    /// Parses an argument, which an error calls by this name.
    fn named(text: &[u8], name: &str) -> Result<Self, CommandError>;
    /// Parses a key's value, which is `None` if it is too long to be in one block.
    fn stored(text: Option<&[u8]>) -> Result<Self, CommandError>;
    fn plus(self, other: Self) -> Option<Self>;
    fn minus(self, other: Self) -> Option<Self>;
    fn is_below(self, other: Self) -> bool;
    fn text(self) -> String;
    fn write(self, context: &mut UpdateContext<'_>);
}

impl Number for i64 {
    const ZERO: Self = 0;
    const MIN: Self = Self::MIN;
    const MAX: Self = Self::MAX;
    const TOO_FAR: &str = "ERR applied increment would overflow";

    fn named(text: &[u8], name: &str) -> Result<Self, CommandError> {
        parse_i64(text).ok_or_else(|| CommandError::text(format!("ERR {name} is not an integer or out of range")))
    }

    fn stored(text: Option<&[u8]>) -> Result<Self, CommandError> {
        text.and_then(parse_i64).ok_or(CommandError::NotAnInteger)
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.checked_add(other)
    }

    fn minus(self, other: Self) -> Option<Self> {
        self.checked_sub(other)
    }

    fn is_below(self, other: Self) -> bool {
        self < other
    }

    fn text(self) -> String {
        self.to_string()
    }

    fn write(self, context: &mut UpdateContext<'_>) {
        context.integer(self);
    }
}

impl Number for LongDouble {
    const ZERO: Self = Self::ZERO;
    const MIN: Self = Self::MAX.negated();
    const MAX: Self = Self::MAX;
    const TOO_FAR: &str = "ERR applied increment would be Infinity";

    fn named(text: &[u8], name: &str) -> Result<Self, CommandError> {
        Self::parse(text).ok_or_else(|| CommandError::text(format!("ERR {name} is not a valid float")))
    }

    fn stored(text: Option<&[u8]>) -> Result<Self, CommandError> {
        let number = text.and_then(Self::parse).ok_or(CommandError::NotAFloat)?;
        if number.is_infinite() { Err(CommandError::text("ERR value cannot be Infinity")) } else { Ok(number) }
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.checked_add(other)
    }

    fn minus(self, other: Self) -> Option<Self> {
        self.checked_add(other.negated())
    }

    fn is_below(self, other: Self) -> bool {
        self.compare(other).is_lt()
    }

    fn text(self) -> String {
        Self::text(self)
    }

    fn write(self, context: &mut UpdateContext<'_>) {
        reply::double_as_text(context.out, context.protocol, &Self::text(self));
    }
}
