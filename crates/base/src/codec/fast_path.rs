//! The fast path for requests and array replies that have arrived whole and are written in the usual way.
//!
//! Nearly every request is an array of a few short bulk strings with all its bytes there. Such a request needs no state
//! between bytes, so each header is read as one word. Incomplete, long and invalid requests are left to the resumable reader,
//! which also finds the right error.

use bytes::{Buf, Bytes};

use super::DecodeLimits;
use super::bulk_array::ByteSpan;

/// More arguments than this are left to the resumable reader.
const ARGUMENTS_MAX: usize = 4096;

/// The bulk strings of an array that has arrived whole. Made to be reused.
#[derive(Debug, Default)]
pub struct CompleteArray {
    spans: Vec<ByteSpan>,
}

impl CompleteArray {
    /// Reads the array at the beginning of `buffer` and returns where it ends. `None` means only that the fast path does
    /// not apply.
    #[inline]
    pub fn read(&mut self, buffer: &[u8], limits: &DecodeLimits) -> Option<usize> {
        self.spans.clear();
        read(buffer, 0, limits, &mut self.spans)
    }

    /// The elements of the array that was read last. `frame` is what was given to [`Self::read`], or the array alone.
    #[must_use]
    pub fn elements<'a>(&self, frame: &'a [u8]) -> impl ExactSizeIterator<Item = &'a [u8]> {
        self.spans.iter().map(move |span| span.of(frame))
    }

    /// The frame cut to one of these elements.
    #[must_use]
    pub fn trim_to_element(&self, index: usize, mut frame: Bytes) -> Bytes {
        let (start, end) = self.spans[index].bounds();
        frame.truncate(end);
        frame.advance(start);
        frame
    }

    /// One of these elements as a handle on the frame.
    #[must_use]
    pub fn bytes(&self, index: usize, frame: &Bytes) -> Bytes {
        self.spans[index].slice(frame)
    }
}

/// Appends the arguments of the request at `start` in `buffer` to `spans`, as ranges of `buffer`, and returns where the
/// request ends. `None` means only that the fast path does not apply; `spans` is then unchanged.
#[inline]
pub(super) fn read(buffer: &[u8], start: usize, limits: &DecodeLimits, spans: &mut Vec<ByteSpan>) -> Option<usize> {
    let before = spans.len();
    let end = read_array(buffer, start, limits, spans);
    if end.is_none() {
        spans.truncate(before);
    }
    end
}

#[inline(always)]
#[allow(clippy::inline_always, reason = "a call takes a tenth of all that it costs to decode a request")]
fn read_array(buffer: &[u8], start: usize, limits: &DecodeLimits, spans: &mut Vec<ByteSpan>) -> Option<usize> {
    let (arguments, mut at) = header(buffer, start, b'*')?;
    if arguments == 0 || arguments > ARGUMENTS_MAX.min(limits.arguments_max) {
        return None;
    }
    for _ in 0..arguments {
        let (bytes, from) = header(buffer, at, b'$')?;
        let until = from + bytes;
        if bytes > limits.bulk_bytes_max || buffer.get(until..until + 2)? != b"\r\n" {
            return None;
        }
        spans.push(ByteSpan::new(from, until)?);
        at = until + 2;
    }
    (at - start <= limits.frame_bytes_max).then_some(at)
}

/// Reads a header of this kind with a number of up to five digits: the number, and where the header ends.
#[inline]
fn header(buffer: &[u8], at: usize, kind: u8) -> Option<(usize, usize)> {
    let bytes = buffer.get(at..at + 8)?.first_chunk::<8>()?;
    // The difference from a header of zeros, with its first digit as the lowest byte. A digit leaves its value there, and any
    // other wrong byte makes the number large.
    let difference = |zeros: [u8; 8], len: u32| {
        ((u64::from_le_bytes(*bytes) ^ u64::from_le_bytes(zeros)) & ((1 << (8 * len)) - 1)).rotate_right(8)
    };
    if let one @ 0..=9 = difference([kind, b'0', b'\r', b'\n', 0, 0, 0, 0], 4) {
        return Some((usize::try_from(one).ok()?, at + 4));
    }
    let digits = difference([kind, b'0', b'0', b'\r', b'\n', 0, 0, 0], 5);
    if let (ten @ 1..=9, one @ 0..=9) = (digits & 0xFF, digits >> 8) {
        return Some((usize::try_from(ten * 10 + one).ok()?, at + 5));
    }
    long_header(*bytes, kind, at)
}

/// The same for numbers of three to five digits.
#[inline(never)]
fn long_header(word: [u8; 8], kind: u8, at: usize) -> Option<(usize, usize)> {
    let mut number = leading_digit(word[1]).filter(|_| word[0] == kind)?;
    for index in 2..=5 {
        number = number * 10 + digit(word[index])?;
        if word[index + 1..=index + 2] == *b"\r\n" {
            return Some((number, at + index + 3));
        }
    }
    None
}

#[inline]
fn digit(byte: u8) -> Option<usize> {
    let digit = byte.wrapping_sub(b'0');
    (digit <= 9).then_some(usize::from(digit))
}

/// A digit with which a number of several digits may begin.
#[inline]
fn leading_digit(byte: u8) -> Option<usize> {
    digit(byte).filter(|&digit| digit > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all(buffer: &str) -> Option<(usize, Vec<&str>)> {
        let mut spans = Vec::new();
        let end = read(buffer.as_bytes(), 0, &DecodeLimits::default(), &mut spans);
        assert!(end.is_some() || spans.is_empty());
        Some((end?, spans.iter().map(|span| std::str::from_utf8(span.of(buffer.as_bytes())).unwrap()).collect()))
    }

    #[test]
    fn a_header_with_any_changed_byte_is_read_only_if_it_is_still_one() {
        for text in [b"$0\r\n\r\n\r\n", b"$7\r\nabcd", b"$10\r\nabc", b"$99\r\n123", b"$123\r\nab", b"$12345\r\n"] {
            for (position, byte) in (0..8).flat_map(|position| (0..=u8::MAX).map(move |byte| (position, byte))) {
                let mut word = *text;
                word[position] = byte;
                let digits = word[1..].iter().take_while(|byte| byte.is_ascii_digit());
                let number = digits.fold(0, |number, digit| 10 * number + usize::from(digit - b'0'));
                let written = format!("${number}\r\n");
                let expected = word.starts_with(written.as_bytes()).then_some((number, written.len()));
                assert_eq!(header(&word, 0, b'$'), expected, "{}", word.escape_ascii());
            }
        }
    }

    #[test]
    fn whole_requests_are_read_at_once() {
        assert_eq!(read_all("*2\r\n$3\r\nGET\r\n$2\r\nkk\r\n*"), Some((21, vec!["GET", "kk"])));
        assert_eq!(read_all("*1\r\n$4\r\nPING\r\n"), Some((14, vec!["PING"])));
        for bytes in [0, 9, 10, 99, 100, 999, 1000, 9999, 10_000, 99_999] {
            let value = "v".repeat(bytes);
            let request = format!("*2\r\n$4\r\nECHO\r\n${bytes}\r\n{value}\r\n  ");
            assert_eq!(read_all(&request), Some((request.len() - 2, vec!["ECHO", &value])), "{bytes}");
        }
    }

    #[test]
    fn an_array_can_be_reused() {
        let mut array = CompleteArray::default();
        for text in ["*2\r\n$1\r\na\r\n$0\r\n\r\n  ", "*1\r\n$2\r\nbc\r\n*"] {
            let frame = Bytes::from_static(text.as_bytes());
            let end = array.read(&frame, &DecodeLimits::default()).unwrap();
            let expected = if text.contains("bc") { (12, vec!["bc"]) } else { (17, vec!["a", ""]) };
            let elements: Vec<_> =
                array.elements(&frame).map(|element| std::str::from_utf8(element).unwrap()).collect();
            assert_eq!((end, elements), expected);
            assert_eq!(array.bytes(0, &frame), expected.1[0]);
        }
        assert_eq!(array.read(b"*1\r\n$2\r\nb", &DecodeLimits::default()), None);
        assert_eq!(array.elements(&[]).len(), 0);
    }

    #[test]
    fn incomplete_unusual_and_invalid_requests_are_left_to_the_slow_path() {
        let whole = "*2\r\n$3\r\nGET\r\n$2\r\nkk\r\n";
        for end in 0..whole.len() {
            assert_eq!(read_all(&whole[..end]), None, "{end}");
        }
        for odd in [
            "*0\r\n$1\r\nk\r\n",
            "*-1\r\n$1\r\nk\r\n",
            "*01\r\n$1\r\nk\r\n",
            "*1\r\n$01\r\nk\r\n  ",
            "*1\r\n$1\r\nkk\r\n  ",
            "*1\r\n$100000\r\nkk\r\n",
            "*1\r\n:1\r\nkk\r\n",
            "*4097\r\n$1\r\nk\r\n",
            "PING some text\r\n",
            "*x\r\n$4\r\nPING\r\n",
            "*1\r\n$-1\r\n*1\r\n",
        ] {
            assert_eq!(read_all(odd), None, "{odd:?}");
        }
    }

    #[test]
    fn limits_hold() {
        let (request, mut spans) = (b"*2\r\n$3\r\nGET\r\n$2\r\nkk\r\n", Vec::new());
        for limits in [
            DecodeLimits { bulk_bytes_max: 2, ..DecodeLimits::default() },
            DecodeLimits { arguments_max: 1, ..DecodeLimits::default() },
            DecodeLimits { frame_bytes_max: 20, ..DecodeLimits::default() },
        ] {
            assert_eq!(read(request, 0, &limits, &mut spans), None);
        }
    }
}
