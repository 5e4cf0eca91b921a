//! Paths and documents. The input is a path, a line break, and the text of a document.
//!
//! The document is tried as it is, and within one that is so large that it is split.

use ringkv::value::json::{Budget, Document, Edits, JsonError, Path, Text};

/// Enough for any honest path in such a document, and little enough to keep the search quick.
const STEPS_MAX: u64 = 1 << 22;
const SAMPLE: &[u8] = br#"{"a":[1,2.5,{"a":"x","b":null}],"b":{"c":[[],true]}}"#;

/// Parses both parts, and replaces and removes what the path selects.
pub fn check(input: &[u8]) {
    let mut lines = input.splitn(2, |&byte| byte == b'\n');
    let budget = &mut Budget::up_to(STEPS_MAX);
    let path = Path::parse(lines.next().unwrap_or_default(), budget);
    let (Ok(path), Ok(text)) = (path, Text::parse(lines.next().unwrap_or(SAMPLE), budget)) else { return };
    assert_eq!(Text::parse(text.as_bytes(), &mut Budget::default()).as_ref(), Ok(&text));
    let large = [&b"["[..], text.as_bytes(), b",\"", &vec![b'x'; 17_000], b"\"]"].concat();
    for document in [Ok(text.clone()), Text::parse(&large, budget)].into_iter().flatten() {
        for replacement in [Some(&text), None] {
            // A bound may be exceeded, and nothing else can fail.
            let outcome = edit(&document, &path, replacement);
            assert!(matches!(outcome, Ok(()) | Err(JsonError::TooMuchWork | JsonError::TooDeep)), "{outcome:?}");
        }
    }
}

fn edit(text: &Text, path: &Path, replacement: Option<&Text>) -> Result<(), JsonError> {
    let (value, budget) = (text.to_value(), &mut Budget::up_to(STEPS_MAX));
    let (document, mut edits) = (Document::open(value.as_ref()).expect("it is a document"), Edits::default());
    for found in path.select(document.root(), budget)?.outermost().iter() {
        match replacement {
            Some(text) => edits.replace(found, text, budget)?,
            None => edits.remove(found, budget)?,
        }
    }
    if let Some(edited) = document.apply(edits)? {
        crate::value::check(edited.as_ref());
    }
    Ok(())
}
