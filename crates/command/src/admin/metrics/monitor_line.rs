//! The text of a line of MONITOR.

use std::io::Write as _;

/// Maximum number of bytes of an argument that are shown.
pub(crate) const ARG_BYTES_MAX: usize = 64 << 10;
/// Bytes of a line after which no further argument is shown.
pub(crate) const LINE_BYTES_MAX: usize = 512 << 10;

/// Appends the beginning of a line.
pub(crate) fn write_time(out: &mut Vec<u8>, now_micros: u64) {
    let _ = write!(out, "+{}.{:06} ", now_micros / 1_000_000, now_micros % 1_000_000);
}

/// Appends the rest of a line: the database and the sender, and the words of the command.
pub(crate) fn write_command<'a>(out: &mut Vec<u8>, origin: &str, words: impl ExactSizeIterator<Item = &'a [u8]>) {
    let (start, count) = (out.len(), words.len());
    let _ = write!(out, "[{origin}]");
    for (index, word) in words.enumerate() {
        if out.len() - start > LINE_BYTES_MAX {
            let _ = write!(out, " ... ({} more arguments)", count - index);
            break;
        }
        quote(out, word);
    }
    out.extend_from_slice(b"\r\n");
}

/// Appends a space and the word in quotes, with the escapes of Redis.
fn quote(line: &mut Vec<u8>, word: &[u8]) {
    line.extend_from_slice(b" \"");
    let kept = &word[..word.len().min(ARG_BYTES_MAX)];
    for &byte in kept {
        match byte {
            b'\\' | b'"' => line.extend_from_slice(&[b'\\', byte]),
            b'\n' => line.extend_from_slice(b"\\n"),
            b'\r' => line.extend_from_slice(b"\\r"),
            b'\t' => line.extend_from_slice(b"\\t"),
            0x07 => line.extend_from_slice(b"\\a"),
            0x08 => line.extend_from_slice(b"\\b"),
            b' '..=b'~' => line.push(byte),
            _ => drop(write!(line, "\\x{byte:02x}")),
        }
    }
    if kept.len() < word.len() {
        let _ = write!(line, "... ({} more bytes)", word.len() - kept.len());
    }
    line.push(b'"');
}
