//! JSON documents, which are values of a module in RDB.

use super::*;

/// The record type, and the id of `ReJSON-RL` without the byte that has its version.
const TYPE_AND_NAME: &[u8] = b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c";

fn document(version: u8, fields: &[u8]) -> Vec<u8> {
    payload(&[TYPE_AND_NAME, &[version], fields, b"\0"].concat())
}

#[test]
fn a_document_is_dumped_as_its_text() {
    let decoded = restore(&document(3, b"\x05\x06[1, 2]")).unwrap();
    let dumped = dump_as(decoded.value.unwrap().as_ref(), RdbVersion::Redis7, StreamFormat::Old);
    assert_eq!(dumped, document(3, b"\x05\x05[1,2]"));
    assert!(Payload::is_of_document(&dumped) && !Payload::is_of_document(&payload(b"\0\x01a")));
    assert_eq!(text(&restore(&document(3, b"\x05\xc0\x07")).unwrap()), "7");
    assert_eq!(text(&restore(&document(2, b"\x05\x02{}\x02\0")).unwrap()), "{}");
}

#[test]
fn a_document_that_cannot_be_read_is_named_with_the_reason() {
    for (payload, reason) in [
        (document(0, b"\x02\x01"), "it has version 0"),
        (document(3, b"\x05\x02[,"), "expected value at line 1 column 2"),
    ] {
        let expected = Decoded { value: None, unsupported: vec![Unsupported::Document(reason.to_owned())] };
        assert_eq!(restore(&payload).unwrap(), expected);
    }
    assert!(matches!(restore(&document(3, b"\x02\x01")), Err(RdbError::Invalid("JSON document"))));
}
