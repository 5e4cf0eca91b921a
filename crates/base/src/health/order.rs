//! The order in which people expect the names of nodes: n2 before n10.

/// Sorts like `name`, but a run of digits by its number.
pub(super) fn natural_key(name: &str) -> Vec<(usize, &[u8])> {
    let runs = name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    runs.map(|run| {
        let digits = &run[run.iter().take_while(|&&byte| byte == b'0').count()..];
        if run[0].is_ascii_digit() { (digits.len(), digits) } else { (usize::MAX, run) }
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_names_are_compared_as_numbers() {
        let names = ["7", "a", "n", "n0", "n2", "n2-9", "n2-10", "n003", "n10", "n99999999999999999999999", "o1"];
        assert!(names.is_sorted_by(|a, b| natural_key(a) < natural_key(b)));
    }
}
