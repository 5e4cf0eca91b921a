//! The checksum of a small text file in a node's directory.
//!
//! Such a file begins with a label and eight hexadecimal digits, which are the CRC-32C of all that follows. Files that
//! were stored without a checksum are read, too. Damage to the label does not make a file look like one of these, because the
//! digits still fit the rest.

const DIGITS: usize = 8;

/// A file is not as it was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("it is damaged: its checksum does not match")]
pub struct Damaged;

/// The bytes of a file with this label and content.
#[must_use]
pub fn prepend(label: &[u8], content: &[u8]) -> Vec<u8> {
    [label, digits_of(content).as_bytes(), content].concat()
}

/// The content of `file`; `None` if it has no checksum.
///
/// # Errors
/// The label or the checksum is right, but not both.
pub fn verify<'a>(label: &[u8], file: &'a [u8]) -> Result<Option<&'a [u8]>, Damaged> {
    let parts = file.get(label.len()..).and_then(|rest| rest.split_at_checked(DIGITS));
    let content = parts.and_then(|(digits, content)| (digits == digits_of(content).as_bytes()).then_some(content));
    if file.starts_with(label) == content.is_some() { Ok(content) } else { Err(Damaged) }
}

fn digits_of(content: &[u8]) -> String {
    format!("{:0DIGITS$x}", crc32c::crc32c(content))
}
