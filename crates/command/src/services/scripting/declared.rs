//! Proves from its text that a script uses only the keys that it is given, so that it can share a batch.
//!
//! The proof holds if each command has a literal name, and each of its keys is `KEYS[n]` or a local variable that is
//! never anything else. That covers the usual locks and rate limiters. Any other script is treated as open, which costs
//! only time.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use foldhash::fast::RandomState;

use crate::catalog::spec::{CommandId, KeySpec};
use crate::catalog::table;

/// Longer scripts are not examined.
const SOURCE_BYTES_MAX: usize = 8 << 10;
/// How many results a thread keeps.
const RESULTS_MAX: usize = 256;

/// A name, a number, a string with its quotes, `==`, or any other single character.
type Token<'a> = &'a [u8];

/// Whether the script certainly uses no other keys than those in `KEYS`, and publishes nothing.
pub(super) fn uses_only_declared_keys(source: &[u8]) -> bool {
    thread_local! {
        static RESULTS: RefCell<HashMap<Box<[u8]>, bool, RandomState>> = RefCell::default();
    }
    source.len() <= SOURCE_BYTES_MAX
        && RESULTS.with_borrow_mut(|results| {
            if let Some(&known) = results.get(source) {
                return known;
            }
            if results.len() == RESULTS_MAX {
                results.clear();
            }
            *results.entry(source.into()).or_insert(tokenize(source).is_some_and(|tokens| keys_are_declared(&tokens)))
        })
}

/// The tokens without comments; `None` if there is a long bracket or a string without an end.
fn tokenize(mut rest: &[u8]) -> Option<Vec<Token<'_>>> {
    let mut tokens = Vec::new();
    loop {
        rest = rest.trim_ascii_start();
        let length = match rest {
            [] => return Some(tokens),
            // Lua takes the vertical tab for a space, and `trim_ascii_start` does not.
            [b'[', b'[' | b'=', ..] | [b'-', b'-', b'[', ..] | [0x0b, ..] => return None,
            [b'-', b'-', ..] => {
                rest = &rest[memchr::memchr2(b'\n', b'\r', rest).unwrap_or(rest.len())..];
                continue;
            }
            [quote @ (b'"' | b'\''), ..] => {
                let mut end = 1;
                while rest.get(end)? != quote {
                    end += if rest[end] == b'\\' { 2 } else { 1 };
                }
                end + 1
            }
            [b'=', b'=', ..] => 2,
            _ => rest.iter().take_while(|&&byte| is_in_name(byte)).count().max(1),
        };
        tokens.push(rest.split_off(..length)?);
    }
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn keys_are_declared(tokens: &[Token<'_>]) -> bool {
    // The names that lead to keys, and the positions at which they are known to be harmless.
    let (mut names, mut harmless) = (HashSet::from([&b"KEYS"[..]]), HashSet::new());
    for at in 0..tokens.len() {
        match tokens[at..] {
            [b"#", b"KEYS", ..] => harmless.extend([at + 1]),
            [b"local", name, b"=", b"KEYS", b"[", _, b"]", next, ..]
                if next == b";" || is_in_name(next[0]) && !matches!(next, b"and" | b"or") =>
            {
                names.insert(name);
                harmless.extend([at + 1, at + 3]);
            }
            [b"redis" | b"server", b".", b"call" | b"pcall", b"(", ..] => {
                let arguments = split_arguments(tokens, at + 4);
                let Some(keys) = key_arguments(&arguments) else { return false };
                for (start, argument) in keys {
                    match *argument {
                        [b"KEYS", b"[", _, b"]"] => {}
                        [name] if names.contains(name) && !name.starts_with(b"_") => {}
                        _ => return false,
                    }
                    harmless.insert(start);
                }
            }
            [b"redis" | b"server", b".", field, ..] if !matches!(field, b"call" | b"pcall") => {}
            [b"redis" | b"server" | b"_G" | b"load" | b"loadstring", ..] => return false,
            _ => {}
        }
    }
    tokens.iter().enumerate().all(|(at, token)| !names.contains(token) || harmless.contains(&at))
}

/// The position and the tokens of an argument.
type CallArgument<'a> = (usize, &'a [Token<'a>]);

/// The arguments of a call, the first of which begins at `first`.
fn split_arguments<'a>(tokens: &'a [Token<'a>], first: usize) -> Vec<CallArgument<'a>> {
    let (mut arguments, mut start, mut depth) = (Vec::new(), first, 0_usize);
    for (at, &token) in tokens.iter().enumerate().skip(first) {
        match token {
            b"," | b")" if depth == 0 => {
                arguments.push((start, &tokens[start..at]));
                start = at + 1;
                if token == b")" {
                    break;
                }
            }
            b"(" | b"[" | b"{" => depth += 1,
            b")" | b"]" | b"}" => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    arguments
}

/// Those arguments of `redis.call` that are keys; `None` if the text does not show which.
fn key_arguments<'a>(arguments: &[CallArgument<'a>]) -> Option<Vec<CallArgument<'a>>> {
    let ((_, [[b'"' | b'\'', name @ .., _]]), rest) = arguments.split_first()? else { return None };
    let spec = table::lookup(name)?;
    match spec.keys.filter(|keys| keys.are_keys() && !spec.uses_unnamed_keys) {
        Some(keys) if keys == KeySpec::first(keys.access) => rest.first().map(|&key| vec![key]),
        Some(keys) if keys == KeySpec::every(1, keys.access) => Some(rest.to_vec()),
        _ => (spec.id == CommandId::Time).then(Vec::new),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_and_rate_limiters_are_proven() {
        for source in [
            "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call(\"DEL\", KEYS[1]) end return 0",
            "local key = KEYS[1] -- redis\nlocal n = redis.call('INCRBY', key, math.max(1, 2)) redis.call('TIME')",
            "return server.call('GET', KEYS[1])",
            "for i = 1, #KEYS do redis.pcall('SET', KEYS[i], 'redis \\' KEYS') end return redis.status_reply('OK')",
        ] {
            assert!(uses_only_declared_keys(source.as_bytes()), "{source}");
        }
    }

    #[test]
    fn whatever_may_lead_to_another_key_is_not() {
        for source in [
            "redis.call('GET', 'a')",
            "server.call('GET', 'a')",
            "local s = server s.call('GET', 'a')",
            "redis.call('GET', KEYS[1] .. 'a')",
            "redis.call('DEL', KEYS[1], ARGV[1])",
            "redis.call('RENAME', KEYS[1], 'a')",
            "redis.call('ZUNIONSTORE', KEYS[1], 1, 'a')",
            "redis.call('MOVE', KEYS[1], 1)",
            "redis.call('SPUBLISH', KEYS[1], 1)",
            "redis.call(ARGV[1], KEYS[1])",
            "redis.call('SET', KEYS[1], redis.call('GET', 'a'))",
            "KEYS[1] = 'a' redis.call('GET', KEYS[1])",
            "local k = KEYS[1] k = 'a' redis.call('GET', k)",
            "local k = KEYS[2] or 'a' redis.call('GET', k)",
            "local k = KEYS[1] for _, k in pairs(ARGV) do redis.call('GET', k) end",
            "local call = redis.call call('GET', 'a')",
            "_G['redis'].call('GET', 'a')",
            "--[[ ]] redis.call('GET', 'a')",
            "redis.call('GET",
        ] {
            assert!(!uses_only_declared_keys(source.as_bytes()), "{source}");
        }
    }
}
