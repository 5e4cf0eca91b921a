//! How many bytes two strings have in common at either end.

/// Bytes are compared in long blocks, for which the C library has the widest instructions, and then in short ones.
const LONG_BLOCK: usize = 512;
const BLOCK: usize = 32;

pub(super) fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let mut equal = LONG_BLOCK * count_equal(a.as_chunks::<LONG_BLOCK>().0.iter(), b.as_chunks().0.iter());
    equal += BLOCK * count_equal(a[equal..].as_chunks::<BLOCK>().0.iter(), b[equal..].as_chunks().0.iter());
    equal + count_equal(a[equal..].iter(), b[equal..].iter())
}

pub(super) fn common_suffix(a: &[u8], b: &[u8]) -> usize {
    let before = |equal: usize| (&a[..a.len() - equal], &b[..b.len() - equal]);
    let mut equal =
        LONG_BLOCK * count_equal(a.as_rchunks::<LONG_BLOCK>().1.iter().rev(), b.as_rchunks().1.iter().rev());
    let (a, b) = before(equal);
    equal += BLOCK * count_equal(a.as_rchunks::<BLOCK>().1.iter().rev(), b.as_rchunks().1.iter().rev());
    let (a, b) = before(equal);
    equal + count_equal(a.iter().rev(), b.iter().rev())
}

fn count_equal<I: Iterator<Item: PartialEq>>(a: I, b: I) -> usize {
    a.zip(b).take_while(|(a, b)| a == b).count()
}
