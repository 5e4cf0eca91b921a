//! CRC-64 with the polynomial of Jones, as in Redis: reflected, with an initial value and a final XOR of 0.

/// The polynomial 0xAD93D23594C935A9, its bits in reverse order.
const POLYNOMIAL: u64 = 0x95AC_9329_AC4B_C9B5;

/// Table `n` has the CRC of each single byte that `n` zero bytes follow, so that eight bytes take one step.
static TABLES: [[u64; 256]; 8] = {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let (mut sum, mut bit) = (byte as u64, 0);
        while bit < 64 {
            sum = if sum & 1 == 1 { sum >> 1 ^ POLYNOMIAL } else { sum >> 1 };
            tables[bit / 8][byte] = sum;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// Extends `checksum`, which is 0 for no bytes, by `data`.
pub(super) fn update(checksum: u64, data: &[u8]) -> u64 {
    let (words, rest) = data.as_chunks::<8>();
    let checksum = words.iter().fold(checksum, |sum, word| {
        let bytes = (sum ^ u64::from_le_bytes(*word)).to_be_bytes();
        bytes.iter().zip(&TABLES).fold(0, |sum, (&byte, table)| sum ^ table[usize::from(byte)])
    });
    rest.iter().fold(checksum, |sum: u64, byte| sum >> 8 ^ TABLES[0][usize::from(sum.to_le_bytes()[0] ^ byte)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_check_value_comes_out() {
        assert_eq!(update(update(0, b"1234"), b"56789"), 0xE9C6_D914_C4B8_D9CA);
        assert_eq!(update(0, b"123456789"), 0xE9C6_D914_C4B8_D9CA);
        assert_eq!(update(0, b""), 0);
    }
}
