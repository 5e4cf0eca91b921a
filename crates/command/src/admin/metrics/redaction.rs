//! Hides passwords in requests that other clients may see, as Redis does: those of AUTH, HELLO, ACL and settings.

use ringkv_base::codec::Request;

use crate::catalog::spec::{CommandId, CommandSpec};

/// Shown in place of a secret.
pub(crate) const REDACTED: &[u8] = b"(redacted)";

/// Argument `index` of a request for `spec`, or [`REDACTED`]. What looks like a secret is hidden even where the request
/// is malformed and Redis would show it.
pub(crate) fn redact_arg<'a>(spec: &CommandSpec, request: &Request<'a>, index: usize) -> &'a [u8] {
    let follows = |distance: usize, is: fn(&[u8]) -> bool| index > distance && is(request.arg(index - distance));
    let is_secret = match spec.id {
        CommandId::Auth => index > 0,
        // A request that is tried may hold a password, too.
        CommandId::AclSetUser | CommandId::AclDryRun => index > 1,
        CommandId::Hello => follows(1, is_auth) || follows(2, is_auth),
        CommandId::ClusterSet => follows(1, is_secret_setting),
        // Secrets could be tried against it.
        CommandId::ClusterJoin => follows(1, |word| word.eq_ignore_ascii_case(b"secretproof")),
        // Settings come in pairs of a name and a value.
        _ if spec.name == "config|set" => index % 2 == 1 && index > 2 && follows(1, is_secret_setting),
        _ => false,
    };
    if is_secret { REDACTED } else { request.arg(index) }
}

fn is_auth(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"auth")
}

/// Whether a setting of this name holds a secret: `requirepass`, `masterauth`, `secret`.
fn is_secret_setting(setting: &[u8]) -> bool {
    let setting = setting.to_ascii_lowercase();
    [&b"pass"[..], b"auth", b"secret"].iter().any(|part| memchr::memmem::find(&setting, part).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::table;
    use crate::testing::request;

    fn redacted_words(line: &str) -> String {
        let requests = request(line);
        let request = requests.first();
        let spec = table::resolve(request.args()).unwrap();
        let words = (0..request.len()).map(|index| std::str::from_utf8(redact_arg(spec, &request, index)).unwrap());
        words.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn passwords_are_hidden_and_nothing_else_is() {
        // As in the slow log of redis-server 7.0.15.
        for (request, shown) in [
            ("AUTH pw", "AUTH (redacted)"),
            ("auth default pw", "auth (redacted) (redacted)"),
            ("HELLO 3 AUTH default pw SETNAME bob", "HELLO 3 AUTH (redacted) (redacted) SETNAME bob"),
            ("HELLO 3 SETNAME bob", "HELLO 3 SETNAME bob"),
            ("ACL SETUSER app >pw", "ACL SETUSER (redacted) (redacted)"),
            ("CLUSTER SET read_quorum 2 secret pw", "CLUSTER SET read_quorum 2 secret (redacted)"),
            ("CLUSTER JOIN a a:1 SECRETPROOF x", "CLUSTER JOIN a a:1 SECRETPROOF (redacted)"),
            ("SET auth pw", "SET auth pw"),
        ] {
            assert_eq!(redacted_words(request), shown);
        }
    }

    #[test]
    fn passwords_in_malformed_requests_are_hidden_too() {
        assert_eq!(redacted_words("HELLO auth default pw"), "HELLO auth (redacted) (redacted)");
        assert_eq!(redacted_words("HELLO 3 FOO AUTH pw"), "HELLO 3 FOO AUTH (redacted)");
        assert_eq!(redacted_words("AUTH a b c"), "AUTH (redacted) (redacted) (redacted)");
    }

    #[test]
    fn settings_that_hold_secrets_are_known_by_their_names() {
        for name in ["requirepass", "MasterAuth", "secret"] {
            assert!(is_secret_setting(name.as_bytes()), "{name}");
        }
        assert!(!is_secret_setting(b"maxclients"));
    }
}
