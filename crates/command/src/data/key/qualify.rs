//! The step that turns the names in a request into keys of a database, and the arguments that name a database.
//!
//! It comes before all else, so no handler knows of databases: see [`ringkv_base::database`].

use bytes::Bytes;
use ringkv_base::codec::{Request, Requests};
use ringkv_base::database::{Database, Prefix, has_prefix, name_of};
use ringkv_base::hash_tags::HashTags;
use smallvec::{SmallVec, smallvec};

use crate::catalog::spec::{CommandId, CommandSpec};
use crate::errors::CommandError;
use crate::integer::parse_i64;

/// A command with keys of `database` in place of names; `None` if these are the same. The destination of COPY
/// gets the database that it names only if that is below `count`.
pub(crate) fn qualify(
    (database, rules): (Database, &HashTags),
    spec: &CommandSpec,
    args: &[&[u8]],
    count: impl FnOnce() -> u16,
) -> Option<Requests> {
    let needs_no_prefix = spec.id != CommandId::Copy
        && database == Database::DEFAULT
        && !args[1..].iter().any(|word| has_prefix(word))
        && (rules.is_empty() || args[1..].iter().all(|word| rules.tag_of(word).is_none()));
    if needs_no_prefix || spec.is_internal() || spec.keys.is_some_and(|keys| !keys.are_keys()) {
        return None;
    }
    let mut prefixes: SmallVec<[Prefix; 16]> = smallvec![Prefix::default(); args.len()];
    for (position, _) in spec.keys_with_access(args) {
        prefixes[position] = rules.prefix_of(database, args[position]);
    }
    if spec.id == CommandId::Copy
        && let Ok((_, Some(destination))) = parse_copy_options(args[3..].iter().copied(), count())
    {
        prefixes[2] = rules.prefix_of(destination, args[2]);
    }
    let words = prefixes.iter().zip(args).map(|(prefix, &word)| [&**prefix, word]);
    let bytes = || words.clone().flatten().map(<[u8]>::len).sum();
    prefixes.iter().any(|prefix| !prefix.is_empty()).then(|| Requests::of_pieces(words.clone(), bytes()))
}

/// Brings the keys of a command that was qualified under earlier rules up to date.
pub(crate) fn requalify(rules: &HashTags, spec: &CommandSpec, words: &mut [Bytes]) {
    let positions: Vec<usize> = spec.keys_with_access(words).map(|(position, _)| position).collect();
    for position in positions {
        rules.place(&mut words[position]);
    }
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
pub(crate) fn parse_database_below(word: &[u8], count: u16) -> Result<Database, CommandError> {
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
pub(crate) fn parse_qualified_copy<'a>(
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
