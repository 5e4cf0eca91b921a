//! Canonical text, its numbers and its layout for people.

use super::*;

fn canonical(json: &str) -> String {
    String::from_utf8(text(json).as_bytes().to_vec()).unwrap()
}

#[test]
fn each_value_has_one_spelling_and_members_keep_their_order() {
    for (json, expected) in [
        (" { \"z\" : [ 1 , { } , [ ] ] ,\n\"a\":null } ", r#"{"z":[1,{},[]],"a":null}"#),
        (r#""\u0041\/\u00e9\ud83d\ude00\u000a\u001f\"\\""#, r#""A/é😀\n\u001f\"\\""#),
        (r#"{"a":1,"b":{"c":1,"c":[2]},"\u0061":3}"#, r#"{"a":3,"b":{"c":[2]}}"#),
        ("[18446744073709551615,-9223372036854775808,9007199254740993]", ""),
        ("[1.0,1.50,1E2,-0,0.1,18446744073709551616]", "[1.0,1.5,100.0,-0.0,0.1,1.8446744073709552e+19]"),
        ("[2.2250738585072014e-308,0.30000000000000004]", ""),
    ] {
        assert_eq!(canonical(json), if expected.is_empty() { json } else { expected });
    }
    let members: Vec<String> = (0..100).map(|number| format!("\"{}\":{number}", number % 99)).collect();
    assert!(canonical(&format!("{{{}}}", members.join(","))).starts_with(r#"{"0":99,"1":1,"#));
}

#[test]
fn broken_text_is_refused_with_its_position() {
    let deep = |levels| "[".repeat(levels) + &"]".repeat(levels);
    for (json, expected) in [
        (&b""[..], "EOF while parsing a value at line 1 column 0"),
        (b"{\n\"a\":tru}", "expected ident at line 2 column 8"),
        (b"[1,]", "trailing comma at line 1 column 4"),
        (b"1 2", "trailing characters at line 1 column 3"),
        (b"1e999", "number out of range at line 1 column 5"),
        (b"\"a\xff\"", "invalid UTF-8 at byte 3"),
        (deep(DEPTH_MAX + 1).as_bytes(), "recursion limit exceeded at line 1 column 128"),
    ] {
        assert_eq!(Text::parse(json, &mut Budget::default()), Err(JsonError::Syntax(expected.to_owned())));
    }
    assert_eq!(canonical(&deep(DEPTH_MAX)), deep(DEPTH_MAX));
}

#[test]
fn integers_are_exact_and_nothing_overflows_silently() {
    let number = |json| text(json).as_value().number().unwrap();
    assert_eq!(number("9007199254740992").checked_add(number("1")), Ok(number("9007199254740993")));
    assert_eq!(number("9223372036854775807").checked_add(number("1")), Ok(number("9223372036854775808")));
    assert_eq!(number("2").checked_mul(number("2.5")), Ok(number("5.0")));
    assert_eq!(number("18446744073709551615").checked_add(number("1")), Err(JsonError::Overflow));
    assert_eq!(number("18446744073709551615").checked_mul(number("18446744073709551615")), Err(JsonError::Overflow));
    assert_eq!(number("-9223372036854775808").checked_add(number("-1")), Err(JsonError::Overflow));
    assert_eq!(number("1e308").checked_mul(number("10")), Err(JsonError::Overflow));
    assert!(number("9007199254740993").compare(number("9007199254740992.0")).is_gt());
    assert!(number("0").compare(number("-0.0")).is_eq());
}

#[test]
fn a_format_breaks_the_lines_of_containers_that_are_not_empty() {
    let (format, json) = (Format { indent: b"~", newline: b"|", space: b"_" }, text(r#"{"a:,":[1,[],{"b":{}}]}"#));
    let apply = |bytes_max| format.apply(json.as_bytes(), bytes_max, &mut Budget::default()).unwrap();
    assert_eq!(apply(usize::MAX), br#"{|~"a:,":_[|~~1,|~~[],|~~{|~~~"b":_{}|~~}|~]|}"#);
    assert_eq!(apply(2), b"{|");
}

#[test]
fn a_long_string_is_divided_between_its_characters_and_escapes() {
    let string = text(r#""a\u0001é\\😀\"\nb""#);
    for bytes in 1..20 {
        let parts: Vec<&[u8]> = text::parts(string.as_bytes(), bytes).collect();
        assert_eq!(parts.concat(), text::inside(string.as_bytes()));
        assert!(parts.iter().all(|part| is_valid_text(&[b"\"", *part, b"\""].concat(), 0)), "{bytes}");
    }
    assert_eq!(&*unescape(string.as_bytes()), "a\u{1}é\\😀\"\nb".as_bytes());
}

#[test]
fn a_byte_order_mark_is_named() {
    for json in [&b"\xef\xbb\xbf{}"[..], b"\xff\xfe{\0}\0", b"\xfe\xff\0{\0}"] {
        let error = Text::parse(json, &mut Budget::default()).unwrap_err();
        assert!(matches!(&error, JsonError::Syntax(text) if text.contains("byte order mark")), "{error:?}");
    }
}
