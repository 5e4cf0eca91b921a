//! Lays out canonical text for people, as the options of JSON.GET ask.

use super::text::string_len;
use super::{Budget, JsonError};

/// What is put between the tokens. It need not be white space.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Format<'a> {
    /// Once for each level, at the beginning of a line.
    pub indent: &'a [u8],
    /// At the end of a line.
    pub newline: &'a [u8],
    /// Behind the colon of a member.
    pub space: &'a [u8],
}

impl Format<'_> {
    /// The text in this format. It ends early once it has `bytes_max`.
    ///
    /// # Errors
    /// If the budget is used up.
    pub fn apply(self, mut text: &[u8], bytes_max: usize, budget: &mut Budget) -> Result<Vec<u8>, JsonError> {
        budget.reserve_text(text.len())?;
        let (mut out, mut depth) = (Vec::with_capacity(2 * text.len()), 0_usize);
        let break_line = |out: &mut Vec<u8>, depth: usize, budget: &mut Budget| {
            budget.reserve_text(self.newline.len() + depth * self.indent.len())?;
            out.extend_from_slice(self.newline);
            for _ in 0..depth {
                if out.len() < bytes_max {
                    out.extend_from_slice(self.indent);
                }
            }
            Ok::<_, JsonError>(())
        };
        while !text.is_empty() && out.len() < bytes_max {
            let len = match text {
                [b'"', ..] => string_len(text),
                [b'[', b']', ..] | [b'{', b'}', ..] => 2,
                _ => 1,
            };
            let (before, (token, rest)) = (out.len(), text.split_at(len));
            if matches!(token, b"]" | b"}") {
                depth = depth.saturating_sub(1);
                break_line(&mut out, depth, budget)?;
            }
            out.extend_from_slice(token);
            depth += usize::from(matches!(token, b"[" | b"{"));
            match token {
                b"[" | b"{" | b"," => break_line(&mut out, depth, budget)?,
                b":" => {
                    budget.reserve_text(self.space.len())?;
                    out.extend_from_slice(self.space);
                }
                _ => {}
            }
            budget.spend(4 + out.len() - before)?;
            text = rest;
        }
        Ok(out)
    }
}
