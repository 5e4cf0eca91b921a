//! How many bytes two strings have in common at either end.

/// Bytes are compared in blocks of this size, which takes a few vector instructions.
const BLOCK: usize = 32;

pub(super) fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let whole = BLOCK * count_equal(a.as_chunks::<BLOCK>().0.iter(), b.as_chunks().0.iter());
    whole + count_equal(a[whole..].iter(), b[whole..].iter())
}

pub(super) fn common_suffix(a: &[u8], b: &[u8]) -> usize {
    let whole = BLOCK * count_equal(a.as_rchunks::<BLOCK>().1.iter().rev(), b.as_rchunks().1.iter().rev());
    whole + count_equal(a[..a.len() - whole].iter().rev(), b[..b.len() - whole].iter().rev())
}

fn count_equal<I: Iterator<Item: PartialEq>>(a: I, b: I) -> usize {
    a.zip(b).take_while(|(a, b)| a == b).count()
}
