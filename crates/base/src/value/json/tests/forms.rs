//! The bytes of both forms, which must never change, and the refusal of others.

use super::*;

fn encoded(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.as_ref().encode(&mut bytes);
    bytes
}

fn decoded(bytes: &[u8]) -> Option<Value> {
    Value::decode_collection(bytes.to_vec().into()).ok()
}

/// An object that is split, with an array that is split, with a string that is split.
fn nested() -> (Text, String) {
    let long = "x".repeat(1100);
    (text(&format!(r#"{{"b":[1,"{long}"],"a":{{}}}}"#)), long)
}

#[test]
fn documents_have_these_bytes() {
    let (nested, long) = nested();
    let trees = [
        &b"\x86\x02\x0a\x01\x00\x01[\x02\x00\x01\x03#\x01\x01"[..],
        b"\x02\x01\x01\x01{\x04\x01\x01\x01\x01\x07\"b\":#\x01\x02\x04\x01\x01\x01\x02\x06\"a\":{}",
        b"\x02\x01\x02\x01[\x03\x01\x02\x01\x011\x03\x01\x02\x01\x03#\x01\x03",
        b"\x02\x01\x03\x03\"\xcc\x08\x03\x01\x03\x01\xce\x08\"",
        long.as_bytes(),
        b"\"\x02\x03\x01\x01a\x02\x01\x02\x03\x01\x01b\x02\x01\x01",
    ];
    for (value, bytes) in [(text("[1]").to_value(), &b"\x06\x01\x00[1]"[..]), (in_trees(&nested), &trees.concat())] {
        assert_eq!(encoded(&value).escape_ascii().to_string(), bytes.escape_ascii().to_string());
        assert_eq!(decoded(bytes), Some(value));
    }
}

#[test]
fn the_form_changes_at_16_kb_and_a_vector_stays_whole() {
    let string = |len| text(&format!("\"{}\"", "x".repeat(len))).to_value();
    assert!(matches!((string(16_379), string(16_380)), (Value::Flat(_), Value::Tree(_))));
    let vector = format!("[{}0.5]", "-0.012345678,".repeat(3000));
    let Value::Tree(trees) = text(&format!(r#"{{"embedding":{vector}}}"#)).to_value() else { panic!("it is flat") };
    assert_eq!(trees.trees[0].len(), 4);
}

#[test]
fn text_that_is_not_canonical_is_refused() {
    let deep = "[".repeat(DEPTH_MAX + 1) + &"]".repeat(DEPTH_MAX + 1);
    for json in [&b""[..], b"[1, 2]", b"[1", b"{\"a\"}", b"\"\xff\"", b"1 ", deep.as_bytes()] {
        assert_eq!(decoded(&[&FLAT_HEADER, json].concat()), None, "{}", json.escape_ascii());
    }
    assert_eq!(decoded(b"\x06\x02\x001"), None);
    assert_eq!(decoded(b"\x46\x01\x001"), None);
}

#[test]
fn damaged_trees_are_refused_or_are_another_whole_document() {
    let bytes = encoded(&in_trees(&nested().0));
    let (mut accepted, positions) = (0, (0..bytes.len()).filter(|&at| bytes[at] != b'x'));
    for (at, byte) in positions.flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
        let mut damaged = bytes.clone();
        damaged[at] = byte;
        let Some(value) = decoded(&damaged).filter(|value| value.as_ref().kind() == Kind::Json) else { continue };
        accepted += usize::from(damaged != bytes);
        let whole = text(&select(&value, "$").unwrap()[0]).to_value();
        assert_eq!(select(&value, "$..*"), select(&whole, "$..*"), "{at} {byte}");
        assert_eq!(select(&value, "$['a','b']"), select(&whole, "$['a','b']"), "{at} {byte}");
    }
    assert!(accepted > 0);
}
