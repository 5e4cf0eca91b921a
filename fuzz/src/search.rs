//! Queries, aggregations and definitions of indexes. Each line of the input is a word of a command, from behind the name of the index.

/// Parses the words as a definition, a search and an aggregation, and carries out what parses on a few documents.
pub fn check(input: &[u8]) {
    ringkv::cli::fuzzing::search(&input.split(|&byte| byte == b'\n').collect::<Vec<_>>());
}
