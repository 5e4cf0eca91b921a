//! Characters that look like others, or like nothing.

pub(super) fn is_dash(sign: char) -> bool {
    matches!(sign, '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{fe58}' | '\u{fe63}' | '\u{ff0d}')
}

/// Whether `sign` is invisible or looks like a space.
pub(super) fn is_invisible(sign: char) -> bool {
    sign.is_control()
        || sign.is_whitespace()
        || matches!(sign, '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{ffa0}' | '\u{e0000}'..='\u{e0fff}')
}

/// `text` as people read it: without invisible characters, with plain dashes, and in lower case.
pub(super) fn visual_form(text: &str) -> String {
    let seen = text.chars().filter(|&sign| !is_invisible(sign));
    seen.map(|sign| if is_dash(sign) { '-' } else { sign }).flat_map(char::to_lowercase).collect()
}
