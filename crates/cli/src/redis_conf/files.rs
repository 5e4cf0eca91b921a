//! Finds and reads the files that configure a Redis.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use ringkv_base::codec::{DecodeLimits, RequestDecoder};
use ringkv_base::config::find_file;
use ringkv_base::util::byte_order_mark;
use tokio_util::codec::Decoder;

/// The name that stands for standard input.
pub(crate) const STANDARD_INPUT: &str = "-";
/// The largest file. The example that comes with Redis has a hundred kilobytes, and an `aclfile` may have many users.
const FILE_BYTES_MAX: usize = 64 << 20;
/// The line ends of all systems, and those of Unicode. Of two that begin alike, the longer one comes first.
pub(super) const LINE_ENDS: [&str; 6] = ["\r\n", "\n", "\r", "\u{85}", "\u{2028}", "\u{2029}"];

/// Where the `file` of a setting is. Redis changes into `dir`, so a relative one that the working directory lacks may be there.
/// The folders of the `configurations` come last, since Redis does not look into them. Different files of that name add to `warnings`.
pub(crate) fn locate(
    file: &Path,
    dir: Option<&Path>,
    configurations: &[PathBuf],
    warnings: &mut Vec<String>,
) -> PathBuf {
    let mut candidates = vec![file.to_owned()];
    candidates.extend(dir.map(|dir| dir.join(file)));
    candidates.extend(configurations.iter().map(|configuration| configuration.with_file_name(file)));
    find_file(file, &candidates, warnings)
}

pub(super) fn read_file(file: &Path) -> Result<Vec<u8>, String> {
    let (mut bytes, shown) = (Vec::new(), file.display());
    let mut read_from = |source: &mut dyn Read| source.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    let read = match file == STANDARD_INPUT {
        true => read_from(&mut io::stdin()),
        false => File::open(file).and_then(|mut opened| read_from(&mut opened)),
    };
    match read.map_err(|error| format!("{shown}: cannot be read: {error}"))? {
        0..=FILE_BYTES_MAX => Ok(bytes),
        _ => Err(format!("{shown}: has more than {FILE_BYTES_MAX} bytes; is this a redis.conf?")),
    }
}

/// The lines of `text`, without the spaces around them. A line end that was missed would make a comment of the next line.
pub(super) fn lines(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let end_at = |at: usize| LINE_ENDS.iter().find_map(|end| Some((at, text[at..].strip_prefix(end.as_bytes())?)));
        let (length, rest) = (0..text.len()).find_map(end_at).or((!text.is_empty()).then_some((text.len(), &[][..])))?;
        let line = &std::mem::replace(&mut text, rest)[..length];
        // Files that were joined have a mark at the start of each part.
        Some(byte_order_mark::strip(line).trim_ascii())
    })
}

/// The words of a line, which are quoted like those of an inline command.
pub(crate) fn split(line: &[u8]) -> Result<Vec<String>, &'static str> {
    match line.first() {
        None | Some(b'#') => return Ok(Vec::new()),
        Some(first) if first.is_ascii_alphabetic() => {}
        Some(_) => return Err("this is no directive of redis.conf; name a cluster.toml with --config"),
    }
    let mut input = BytesMut::from([line, b"\r\n"].concat().as_slice());
    let Ok(Some(requests)) = RequestDecoder::new(DecodeLimits::default()).decode(&mut input) else {
        return Err("the quotes do not match, or the line is too long");
    };
    let words = requests.iter().flat_map(|request| request.args().map(<[u8]>::to_vec).collect::<Vec<_>>());
    words.map(|word| String::from_utf8(word).map_err(|_| "write the line in UTF-8")).collect()
}
