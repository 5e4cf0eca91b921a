//! The step that turns the names in a request into keys of a database, and the arguments that name a database.
//!
//! It comes before all else, so no handler knows of databases: see [`crate::database`].

use smallvec::{SmallVec, smallvec};

use crate::codec::{Request, Requests};
use crate::command::catalog::spec::{CommandId, CommandSpec};
use crate::command::errors::CommandError;
use crate::command::integer::parse_i64;
use crate::database::{Database, name_of};

/// A command with keys of `database` in place of names; `None` if these are the same. The destination of COPY
/// gets the database that it names only if that is below `count`.
pub(crate) fn qualify(
    database: Database,
    spec: &CommandSpec,
    args: &[&[u8]],
    count: impl FnOnce() -> u16,
) -> Option<Requests> {
    let needs_no_prefix =
        spec.id != CommandId::Copy && args[1..].iter().all(|word| database.prefix_for(word).is_none());
    if needs_no_prefix || spec.is_internal() || spec.keys.is_some_and(|keys| !keys.are_keys()) {
        return None;
    }
    let mut prefixes: SmallVec<[Option<[u8; 8]>; 8]> = smallvec![None; args.len()];
    for (position, _) in spec.keys_with_access(args) {
        prefixes[position] = database.prefix_for(args[position]);
    }
    if spec.id == CommandId::Copy
        && let Ok((_, Some(destination))) = parse_copy_options(args[3..].iter().copied(), count())
    {
        prefixes[2] = destination.prefix_for(args[2]);
    }
    let words = prefixes.iter().zip(args).map(|(prefix, &word)| [prefix.as_slice().as_flattened(), word]);
    let bytes = || words.clone().flatten().map(<[u8]>::len).sum();
    prefixes.iter().any(Option::is_some).then(|| Requests::of_pieces(words.clone(), bytes()))
}

/// The words of a request as its client has sent them, after [`qualify`].
pub(crate) fn unqualified(spec: &CommandSpec, request: &Request<'_>) -> Requests {
    let mut args: Vec<&[u8]> = request.args().collect();
    let positions: Vec<usize> = spec.keys_with_access(&args).map(|(position, _)| position).collect();
    for position in positions {
        args[position] = name_of(request.arg(position));
    }
    Requests::of_pieces(args.iter().map(|&word| [&[][..], word]), request.frame_len())
}

/// Reads the number of a database.
pub(crate) fn parse_database(word: &[u8]) -> Result<Database, CommandError> {
    parse_database_below(word, Database::COUNT)
}

/// Reads the number of one of the first `count` databases.
pub(in crate::command) fn parse_database_below(word: &[u8], count: u16) -> Result<Database, CommandError> {
    let number = parse_i64(word).ok_or(CommandError::NotAnInteger)?;
    let number = i32::try_from(number).map_err(|_| CommandError::NotAnInt32)?;
    u16::try_from(number)
        .ok()
        .filter(|&number| number < count)
        .and_then(Database::new)
        .ok_or(CommandError::DatabaseOutOfRange)
}

/// Whether COPY with these options replaces a key that exists. Fails if [`qualify`] has not put the key `destination` into the
/// database that they name.
pub(in crate::command) fn parse_qualified_copy<'a>(
    destination: &[u8],
    options: impl Iterator<Item = &'a [u8]>,
) -> Result<bool, CommandError> {
    let granted = Database::of(destination);
    let count = if granted.is_extended() { Database::COUNT } else { Database::BASIC_COUNT };
    match parse_copy_options(options, count)? {
        (_, Some(named)) if named != granted => Err(CommandError::DatabaseOutOfRange),
        (replace, _) => Ok(replace),
    }
}

/// Whether COPY with these options replaces a key that exists, and the database of its destination.
fn parse_copy_options<'a>(
    mut options: impl Iterator<Item = &'a [u8]>,
    count: u16,
) -> Result<(bool, Option<Database>), CommandError> {
    let (mut replace, mut destination) = (false, None);
    while let Some(option) = options.next() {
        if option.eq_ignore_ascii_case(b"REPLACE") {
            replace = true;
            continue;
        }
        let database = options.next().filter(|_| option.eq_ignore_ascii_case(b"DB")).ok_or(CommandError::Syntax)?;
        destination = Some(parse_database_below(database, count)?);
    }
    Ok((replace, destination))
}
