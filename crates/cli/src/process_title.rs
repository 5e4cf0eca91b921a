//! Overwrites the passwords among the arguments, which any account can read in the list of processes.
//!
//! Linux shows the memory in which the process got its arguments. The crates for process titles either set only the
//! name of the thread or need unsafe code, whereas `/proc/self/mem` reaches that memory as a file.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;

/// How the names of flags end that take a secret, such as `--requirepass` and `--from-password`.
const SECRET_FLAGS: [&[u8]; 5] = [b"pass", b"password", b"secret", b"masterauth", b"primaryauth"];
/// The place of `arg_start` among the fields of `/proc/self/stat` that follow the name of the program.
const ARG_START_FIELD: usize = 45;

/// Overwrites the secrets in `arguments`, which are those of this process.
pub(super) fn hide_secrets(arguments: &[OsString]) -> io::Result<()> {
    let words: Vec<&[u8]> = arguments.iter().map(|word| word.as_bytes()).collect();
    let shown = words.join(&0);
    let hidden = without_secrets(&words).join(&0);
    if hidden == shown {
        return Ok(());
    }
    let stat = fs::read("/proc/self/stat")?;
    let fields = String::from_utf8_lossy(stat.rsplit(|&byte| byte == b')').next().unwrap_or_default());
    let start = fields.split_whitespace().nth(ARG_START_FIELD).and_then(|field| field.parse::<u64>().ok());
    // A loader or an emulator may have arguments of its own before those of the program.
    let offset = fs::read("/proc/self/cmdline")?.windows(shown.len()).rposition(|part| part == shown);
    let (start, offset) =
        start.zip(offset).ok_or_else(|| io::Error::other("the system does not say where they are"))?;
    File::options().write(true).open("/proc/self/mem")?.write_all_at(&hidden, start + offset as u64)
}

/// The words with stars in place of secrets. Each keeps its length.
fn without_secrets(words: &[&[u8]]) -> Vec<Vec<u8>> {
    let mut hidden = Vec::new();
    // Whether the next word is a secret, and whether it may be a rule of `--user NAME on >PASSWORD`.
    let mut is_secret = false;
    let mut is_rule = false;
    for &word in words {
        let mut word = word.to_vec();
        if std::mem::take(&mut is_secret) {
            word.fill(b'*');
        } else if word.starts_with(b"--") {
            let end = word.iter().position(|byte| b"= \t".contains(byte)).unwrap_or(word.len());
            let name = word[..end].to_ascii_lowercase();
            is_rule = name == b"--user";
            if SECRET_FLAGS.iter().any(|ending| name.ends_with(ending)) {
                is_secret = end == word.len();
                word.iter_mut().skip(end + 1).for_each(|byte| *byte = b'*');
            }
        }
        if is_rule && let Some(at) = word.iter().position(|byte| b"><#!".contains(byte)) {
            word[at + 1..].fill(b'*');
        }
        if let Some(scheme_end) = word.windows(3).position(|part| part == b"://")
            && let Some(login_end) = word.iter().rposition(|&byte| byte == b'@').filter(|&at| at > scheme_end)
        {
            word[scheme_end + 3..login_end].fill(b'*');
        }
        hidden.push(word);
    }
    hidden
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_pass_a_secret_is_hidden_and_nothing_else() {
        for (line, expected) in [
            ("--requirepass|abc|--port|1", "--requirepass|***|--port|1"),
            ("--requirepass|--a|--Sentinel_RequirePass=a=c|x", "--requirepass|***|--Sentinel_RequirePass=***|x"),
            ("--requirepass 'a b'|--masterauth|ab", "--requirepass *****|--masterauth|**"),
            ("import|--from-password|a|--password=|x", "import|--from-password|*|--password=|x"),
            ("--from|redis://u:a@b@host:1|--to=rediss://:a@h", "--from|redis://*****@host:1|--to=rediss://**@h"),
            ("--user|app|on|>ab|~*|--dir|>d|--user a >b", "--user|app|on|>**|~*|--dir|>d|--user a >*"),
            ("--secret-file|f|--tls-auth-clients|no|redis://h", "--secret-file|f|--tls-auth-clients|no|redis://h"),
        ] {
            let words: Vec<&[u8]> = line.split('|').map(str::as_bytes).collect();
            assert_eq!(String::from_utf8(without_secrets(&words).join(&b'|')).unwrap(), expected);
        }
    }
}
