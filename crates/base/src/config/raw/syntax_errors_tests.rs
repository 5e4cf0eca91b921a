//! Lines with common mistakes, and how they are explained.

use super::*;
use crate::config::characters::visual_form;

#[test]
fn a_line_is_explained_by_what_was_meant() {
    for (line, parts) in [
        ("id = node-1", ["`id` has no quotes", "`id = \"node-1\"`"]),
        ("addr = 127.0.0.1:7001  # here", ["`addr` has no quotes", "`addr = \"127.0.0.1:7001\"`"]),
        ("protected_mode = yes", ["is `yes`", "`protected_mode = true`"]),
        ("protected_mode = Off", ["is `Off`", "`protected_mode = false`"]),
        ("id = “node-1”", ["`“` (U+201C) is a typographic quote", "plain `\"`"]),
        ("id = \"node-1”", ["`”` (U+201D) is a typographic quote", "plain `\"`"]),
        ("id = «node-1»", ["typographic quote", "plain `\"`"]),
        ("id = \"node-1", ["no quote at its end", "write one"]),
        ("id = \"node-1\",", ["behind the text of `id`", "`#`"]),
        ("name = \"a\\b\\c\"", ["has a `\\`", "single quotes"]),
        ("protected–mode = true", ["`–` (U+2013) is a typographic dash", "plain `-`"]),
        ("max_clients = −5", ["(U+2212) is a typographic dash", "plain `-`"]),
        ("max_clients\u{a0}= 5", ["a no-break space (U+00A0)", "ordinary space"]),
        ("\u{feff}max_clients = 5", ["an invisible character (U+FEFF)", "or nothing"]),
        ("max_clients = 5\0", ["an invisible character (U+0000)", "or nothing"]),
        ("max_clients = ５", ["`５` (U+FF15) stands outside of quotes", "plain quotes"]),
        ("max_clients = 10,000", ["no whole number", "commas"]),
        ("max_value_bytes = 512mb", ["no whole number", "units"]),
        ("read_repair_chance = 0,5", ["no number", "`read_repair_chance = 0.5`"]),
        ("max_clients =", ["has no value", "leave the line out"]),
        ("max_clients: 5", ["no `=`", "`key = value`"]),
        ("[[nodes]", ["brackets", "`[[nodes]]`"]),
        ("; mine", ["comments", "`#`"]),
        ("```toml", ["Markdown", "nothing"]),
    ] {
        let text = explain(line).unwrap_or_default();
        let rest = text.split_once(parts[0]).unwrap_or_else(|| panic!("{line}: {text}")).1;
        assert!(rest.contains(parts[1]) && text.contains("; write ") && text.ends_with(" instead"), "{line}: {text}");
    }
}

#[test]
fn unexplained_lines_are_left_to_the_parser() {
    for line in ["  { id = node-1 },", "= 5", "max_clients = many"] {
        assert_eq!(explain(line), None, "{line}");
    }
}

#[test]
fn secrets_are_not_repeated() {
    for line in
        ["secret = s3s3", "requirepass = “s3s3”", "secret = \"s3s3", "secret = \"a\" s3s3", "secret = \"\\s3s3\""]
    {
        assert!(explain(line).is_some_and(|text| !text.contains("s3")), "{line}");
    }
}

#[test]
fn text_is_read_as_editors_save_it() {
    let text = "# é\nid = 1\n";
    let units = || text.encode_utf16();
    let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
    for bytes in [
        text.as_bytes().to_vec(),
        [b"\xef\xbb\xbf", text.as_bytes()].concat(),
        [b"\xff\xfe", little.as_slice()].concat(),
        [b"\xfe\xff", big.as_slice()].concat(),
        little,
        big,
        text.replace('\n', "\r").into_bytes(),
    ] {
        assert_eq!(decode(&bytes).as_deref(), Some(text), "{bytes:?}");
    }
    assert_eq!(decode(text.replace('\n', "\r\n").as_bytes()).as_deref(), Some("# é\r\nid = 1\r\n"));
    let wide: Vec<u8> = text.chars().flat_map(|sign| u32::from(sign).to_le_bytes()).collect();
    for bytes in [b"# \xe9".as_slice(), b"\xff\xfea", &wide, &[b"\xff\xfe\0\0", wide.as_slice()].concat()] {
        assert_eq!(decode(bytes), None, "{bytes:?}");
    }
}

#[test]
fn names_are_compared_as_people_read_them() {
    assert_eq!(visual_form("Node\u{2011}1\u{200b}"), "node-1");
    assert_ne!(visual_form("node-1"), visual_form("node-2"));
}
