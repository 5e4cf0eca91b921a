//! The first line of a script may name its engine and its flags: `#!lua flags=no-writes,allow-stale`.
//!
//! The line is no Lua, but it counts as a line: errors name the lines of the whole text.

/// What a script says of itself in its first line, or a function when it is registered.
/// Who executes its commands has to enforce it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags, each with its name in Redis")]
pub struct ScriptFlags {
    /// `no-writes`: commands that write are refused.
    pub no_writes: bool,
    /// `allow-oom`: it may run while memory is short.
    pub allow_oom: bool,
    /// `allow-stale`: it may run on a replica that is not up to date.
    pub allow_stale: bool,
    /// `no-cluster`: it is refused in a cluster.
    pub no_cluster: bool,
    /// `allow-cross-slot-keys`: its keys may be in several slots.
    pub allow_cross_slot_keys: bool,
}

impl ScriptFlags {
    /// Sets the flag with this name. False if there is none.
    pub fn set(&mut self, name: &[u8]) -> bool {
        self.by_name().into_iter().find(|(known, _)| known.as_bytes() == name).map(|(_, flag)| *flag = true).is_some()
    }

    /// The names of the flags that are set, in Redis' order.
    #[must_use]
    pub fn names(mut self) -> Vec<&'static str> {
        self.by_name().into_iter().filter(|(_, flag)| **flag).map(|(name, _)| name).collect()
    }

    fn by_name(&mut self) -> [(&'static str, &mut bool); 5] {
        [
            ("no-writes", &mut self.no_writes),
            ("allow-oom", &mut self.allow_oom),
            ("allow-stale", &mut self.allow_stale),
            ("no-cluster", &mut self.no_cluster),
            ("allow-cross-slot-keys", &mut self.allow_cross_slot_keys),
        ]
    }
}

/// The flags of a script, and its text from the end of the first line on if that is not Lua.
pub(super) fn parse(source: &[u8]) -> Result<(ScriptFlags, &[u8]), String> {
    let mut flags = ScriptFlags::default();
    if !source.starts_with(b"#!") {
        return Ok((flags, source));
    }
    let end = memchr::memchr(b'\n', source).ok_or("ERR Invalid script shebang")?;
    let line = String::from_utf8_lossy(&source[..end]);
    let mut words = line.split_ascii_whitespace().map(unquoted);
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
    }
    for word in words {
        let Some(names) = word.strip_prefix("flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {word}"));
        };
        for name in names.split(',').filter(|name| !name.is_empty()) {
            if !flags.set(name.as_bytes()) {
                return Err(format!("ERR Unexpected flag in script shebang: {name}"));
            }
        }
    }
    Ok((flags, &source[end..]))
}

/// Redis reads the line as one of redis.conf, where a word may be in quotes.
pub(super) fn unquoted(word: &str) -> &str {
    ['"', '\''].iter().find_map(|&quote| word.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(word)
}
