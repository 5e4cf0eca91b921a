//! Whether a word is a misspelling of a name.

/// Only so many characters of a word are compared, which is more than any name has.
const CHARACTERS_MAX: usize = 64;

/// The letters and digits of `word` in lower case, so that `Require_Pass` is spelled like `requirepass`.
pub(super) fn letters(word: &str) -> Vec<char> {
    word.chars().filter(|sign| sign.is_alphanumeric()).flat_map(char::to_lowercase).take(CHARACTERS_MAX).collect()
}

/// Whether `word` differs from `name` by no more typing mistakes than a name of that length invites.
pub(super) fn is_near(word: &str, name: &str) -> bool {
    let mistakes_max = match letters(name).len() {
        ..7 => 1,
        7..11 => 2,
        _ => 3,
    };
    distance(word, name) <= mistakes_max
}

/// How many [`letters`] have to be added, removed, replaced or swapped with their neighbour to make `name` of `word`.
pub(super) fn distance(word: &str, name: &str) -> usize {
    strsim::osa_distance(&String::from_iter(letters(word)), &String::from_iter(letters(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_typing_mistake_counts_once_and_case_and_separators_do_not_count() {
        let distances = ["B_I-nd", "bnid", "bin", "binds", "bond", "ibdn", ""].map(|word| distance(word, "bind"));
        assert_eq!(distances, [0, 1, 1, 1, 1, 2, 4]);
    }
}
