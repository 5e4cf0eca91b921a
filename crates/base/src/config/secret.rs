//! Secrets: the one that nodes of a cluster know and clients do not, and the password of clients.

use std::fmt;

use subtle::ConstantTimeEq;

use super::numeric_setting::SECRET_BYTES_MAX;

/// A password: that of the nodes of a cluster, or that of clients. Never logged: its debug form is `***`.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub struct Secret(String);

impl Secret {
    /// The warning about a secret that ends in a line break.
    pub const LINE_BREAK_WARNING: &'static str = "ends in a line break, as text from a file often does, and whoever has to say it must \
                                          say that, too; write it without one instead";

    /// The secret `text`.
    #[must_use]
    pub fn new(text: String) -> Self {
        Self(text)
    }

    /// The secret `text`, as a user has given it.
    ///
    /// # Errors
    /// If it is empty or too long. The error does not repeat it.
    pub fn parse(text: &str) -> Result<Self, String> {
        match text.len() {
            1..=SECRET_BYTES_MAX => Ok(Self(text.to_owned())),
            len => Err(format!("it has {len} bytes; write 1 to {SECRET_BYTES_MAX}")),
        }
    }

    /// Whether `candidate` is the secret. Takes equally long wherever the two differ, so that a client cannot find it out
    /// byte by byte.
    #[must_use]
    pub fn matches(&self, candidate: &[u8]) -> bool {
        self.0.as_bytes().ct_eq(candidate).into()
    }

    /// Whether it ends in a line break, which is hardly meant: text that was read from a file often does.
    #[must_use]
    pub fn ends_in_line_break(&self) -> bool {
        self.0.ends_with(['\n', '\r'])
    }

    /// The secret itself, for a peer or a private file, and never for a client or a log.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.matches(other.0.as_bytes())
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_secret_matches() {
        let secret = Secret::new("between us".to_owned());
        assert!(secret.matches(b"between us"));
        for candidate in [&b""[..], b"between", b"between us ", b"Between us"] {
            assert!(!secret.matches(candidate));
        }
    }

    #[test]
    fn debug_form_hides_the_secret() {
        assert_eq!(format!("{:?}", Some(Secret::new("between us".to_owned()))), "Some(***)");
    }
}
