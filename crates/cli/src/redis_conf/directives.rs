//! What it means that a redis.conf has a directive which ringkv does not read.
//!
//! Redis refuses every name that it does not know. ringkv cannot, since a later Redis may know more of them. But a node
//! must not start without its password because of a typing mistake, so it refuses names that are close to a guard's.
//! It also refuses a known directive without which it would lose data, or let clients do what Redis does not.

use ringkv_base::config::Setting;

use crate::spelling::{distance, is_near, letters};

/// The directives of Redis, of Valkey and of ringkv, one on each line.
const KNOWN: &str = include_str!("directives.txt");
/// How the directives of the modules that come with Redis 8 begin.
const MODULE_PREFIXES: [&str; 5] = ["search-", "ts-", "bf-", "cf-", "vset-"];
/// The directives that decide who is served, each with the words that other programs have for it.
const GUARDS: [(&str, &[&str]); 12] = [
    ("requirepass", &["password", "passwd", "pass", "auth", "require", "requireauth", "requirepassword"]),
    ("user", &["username"]),
    ("aclfile", &["acl", "userfile"]),
    // The included file may have the password.
    ("include", &[]),
    ("bind", &["bindaddress", "bindip", "listen"]),
    ("protected-mode", &["protected"]),
    // `port 0` closes the plain port.
    ("port", &[]),
    ("tls-port", &["tls"]),
    ("tls-cert-file", &["tlscert", "tlscertificate"]),
    ("tls-key-file", &["tlskey"]),
    ("tls-ca-cert-file", &["tlscacert", "tlscafile", "tlsca"]),
    ("tls-auth-clients", &["tlsauth"]),
];

/// What to do about a directive that is not read.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Unread {
    /// Nothing depends on it here.
    Harmless,
    /// The operator may rely on it, or have mistyped it. The warning says so.
    Warned(String),
    /// It guards data or access, or was probably meant to. The error says what to do.
    Refused(String),
}

/// Whether Redis, Valkey or ringkv has a directive with this name, which is in lower case.
pub(crate) fn is_directive(name: &str) -> bool {
    Setting::of_directive(name).is_some()
        || is_listed(name)
        || MODULE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether `name` is a directive even if no setting has it.
fn is_listed(name: &str) -> bool {
    KNOWN.lines().any(|known| known == name)
}

/// Judges the directive `name`, in lower case. No text repeats one of its `values`, which may be passwords.
pub(super) fn judge(name: &str, values: &[String]) -> Unread {
    if let Some(reason) = reason_to_refuse(name, values) {
        return Unread::Refused(format!("`{name}` cannot be obeyed: {reason}"));
    }
    if is_listed(name) {
        let warning = consequence(name, values).map(|consequence| format!("`{name}` is ignored: {consequence}"));
        return warning.map_or(Unread::Harmless, Unread::Warned);
    }
    // In `requirepass=sesame` the value is a part of the first word.
    let stem = name.split(|sign: char| sign.is_whitespace() || "=:\"'".contains(sign)).next().unwrap_or(name);
    let nearest = KNOWN.lines().min_by_key(|known| distance(stem, known)).unwrap_or_default();
    if let Some(guard) = meant_guard(stem, nearest) {
        let is_name_alone = stem == name && !values.is_empty();
        let shown = if is_name_alone { format!("`{}`", name.escape_debug()) } else { "this".to_owned() };
        return Unread::Refused(format!(
            "{shown} is no directive, and a node does not start without a guard that may be meant; write `{guard}`, a \
             space and the value, or remove the line"
        ));
    }
    if MODULE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
        return Unread::Harmless;
    }
    let stem = stem.escape_debug();
    Unread::Warned(format!("`{stem}` is no directive of Redis and is ignored; the nearest one is `{nearest}`"))
}

/// The guard that `word` may stand for, unless the known name `nearest` explains it better.
fn meant_guard(word: &str, nearest: &str) -> Option<&'static str> {
    let word = word.strip_prefix("ssl").map_or_else(|| word.to_owned(), |rest| format!("tls{rest}"));
    let is_guard = |name: &str| GUARDS.iter().any(|&(guard, _)| guard == name);
    let other_distance =
        if is_near(&word, nearest) && !is_guard(nearest) { distance(&word, nearest) } else { usize::MAX };
    let is_meant = |&&(guard, synonyms): &&(&str, &[&str])| {
        let is_misspelt = |name: &str| is_near(&word, name) && distance(&word, name) <= other_distance;
        // The space before the value may be missing, or a word be added.
        let is_extended = letters(&word).starts_with(&letters(guard)) && other_distance == usize::MAX;
        is_misspelt(guard) || is_extended || synonyms.iter().any(|synonym| is_misspelt(synonym))
    };
    let least_distance = |&&(guard, synonyms): &&(&str, &[&str])| {
        synonyms.iter().chain([&guard]).map(|name| distance(&word, name)).min()
    };
    GUARDS.iter().filter(is_meant).min_by_key(least_distance).map(|&(guard, _)| guard)
}

/// Why a node must not start without this directive, and what to do in its place.
fn reason_to_refuse(name: &str, values: &[String]) -> Option<&'static str> {
    let is = |expected: &str| values.join(" ").eq_ignore_ascii_case(expected);
    Some(match name {
        "rename-command" => {
            "the command would stay available; remove the line, and forbid the command with a `user` line such as \
             `user default on >PASSWORD ~* &* +@all -flushall`"
        }
        "replicaof" | "slaveof" if !is("no one") => {
            "this node would copy nothing, and take writes; remove the line, and use `ringkv import --from` to follow a \
             Redis, or `ringkv join` to add a node"
        }
        "min-replicas-to-write" | "min-slaves-to-write" if !is("0") => {
            "this node would take writes without other copies; remove the line, and set `write_quorum` in a cluster"
        }
        "unixsocketgroup" if !is("") => {
            "another group would get the socket; remove the line, and put the socket in a setgid directory of that group"
        }
        "tls-protocols" if !is("") && !values.join(" ").to_ascii_lowercase().contains("tlsv1.2") => {
            "TLS 1.2 would be accepted; remove the line, or add TLSv1.2 to it"
        }
        "tls-auth-clients-user" if !is("off") => {
            "a client with a certificate would be the user `default`; remove the line, and let clients send AUTH"
        }
        _ => return None,
    })
}

/// What differs from Redis because this directive is ignored, if an operator has to know it.
fn consequence(name: &str, values: &[String]) -> Option<&'static str> {
    let is = |expected: &str| values.join(" ").eq_ignore_ascii_case(expected);
    Some(match name {
        "loadmodule" => {
            "ringkv loads no modules, so the commands of this one are missing unless they are those of JSON"
        }
        "sentinel" => {
            "ringkv watches no other servers; with `--sentinel-port` it answers as the Sentinel of its own cluster"
        }
        "cluster-enabled" if is("yes") => {
            "this is a single node; `ringkv join` adds others, and `cluster_enabled yes` makes INFO show a cluster"
        }
        "daemonize" if is("yes") => "the node stays in the foreground",
        "tls-protocols" => "TLS 1.2 and 1.3 are both accepted, and no other version",
        "tls-ciphers" | "tls-ciphersuites" => {
            "the ciphers cannot be chosen; all have forward secrecy and use AES-GCM or ChaCha20"
        }
        "tls-ca-cert-dir" => "only the authorities in `tls-ca-cert-file` are trusted",
        "tls-key-file-pass" => "the key has to be stored without a passphrase",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(line: &str) -> Unread {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        judge(&words[0], &words[1..])
    }

    fn assert_refused(line: &str, guard: &str) {
        let Unread::Refused(error) = judged(line) else { panic!("{line}: {:?}", judged(line)) };
        assert!(error.contains(&format!("write `{guard}`")) && !error.contains("sesame"), "{line}: {error}");
    }

    #[test]
    fn every_guard_with_one_typing_mistake_is_refused() {
        for (guard, _) in GUARDS {
            for at in 0..guard.len() {
                let (before, (sign, after)) = (&guard[..at], guard[at..].split_at(1));
                let (next, rest) = after.split_at(after.len().min(1));
                let mistakes = [[after, "", ""], [sign, sign, after], ["q", after, ""], [next, sign, rest]];
                for word in mistakes.map(|end| before.to_owned() + &end.concat()).iter().filter(|word| *word != guard) {
                    assert!(matches!(judged(&format!("{word} sesame")), Unread::Refused(_)), "{word}");
                }
            }
        }
    }

    #[test]
    fn guards_in_the_spelling_of_other_programs_are_refused() {
        for (guard, lines) in [
            ("requirepass", "require_pass sesame,require pass sesame,password sesame,requirepass-file sesame"),
            ("requirepass", "requirepass=sesame,requirepass: sesame,requirepasssesame,requirepass\u{a0}sesame"),
            (
                "requirepass",
                "r\u{435}quirepass sesame,requirepass\u{200b} sesame,requirepass\"sesame\",reqirepas=sesame",
            ),
            ("user", "users app on >sesame"),
            ("bind", "bind-address ::1,bind127.0.0.1"),
            ("tls-port", "tls_port 1,ssl-port 1,tls yes"),
            ("tls-ca-cert-file", "tls-ca-file ca.crt,ssl_ca_cert_file ca.crt"),
        ] {
            lines.split(',').for_each(|line| assert_refused(line, guard));
        }
    }

    #[test]
    fn other_unknown_names_are_warned_of_with_the_nearest_one() {
        for (name, nearest) in [
            ("maxmemroy", "maxmemory"),
            ("append_only", "appendonly"),
            ("masterauht", "masterauth"),
            ("bind-source-adr", "bind-source-addr"),
            ("tls-protocol", "tls-protocols"),
        ] {
            let Unread::Warned(warning) = judged(&format!("{name} 1")) else { panic!("{name}") };
            assert!(
                warning.starts_with(&format!("`{name}`")) && warning.ends_with(&format!("`{nearest}`")),
                "{warning}"
            );
        }
    }

    #[test]
    fn known_names_are_refused_or_warned_of_only_if_something_depends_on_them() {
        for line in ["replicaof h 1", "slaveof h 1", "rename-command config x", "tls-protocols TLSv1.3"] {
            assert!(matches!(judged(line), Unread::Refused(error) if error.contains("remove the line")), "{line}");
        }
        for line in ["loadmodule m.so", "tls-protocols TLSv1.2", "cluster-enabled yes"] {
            assert!(matches!(judged(line), Unread::Warned(warning) if warning.contains("is ignored: ")), "{line}");
        }
        for line in ["replicaof NO ONE", "cluster-enabled no", "hz 10", "bind-source-addr ::1", "search-timeout 1"] {
            assert_eq!(judged(line), Unread::Harmless, "{line}");
        }
    }
}
