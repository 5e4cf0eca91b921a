//! Tests of texts, forms and paths. Edits are tested through their commands.

mod forms;
mod paths;
mod texts;

use super::*;

fn text(json: &str) -> Text {
    Text::parse(json.as_bytes(), &mut Budget::default()).unwrap()
}

/// The document of this text as trees, however short it is.
fn in_trees(text: &Text) -> Value {
    let mut trees = Trees::new(Kind::Json, TREES);
    TreeEditor(trees.value_mut()).fill(text.as_bytes());
    trees.into_value()
}

/// The texts of the values that a path selects.
fn select(value: &Value, path: &str) -> Result<Vec<String>, JsonError> {
    let (document, budget) = (Document::open(value.as_ref()).unwrap(), &mut Budget::default());
    let matches = Path::parse(path.as_bytes(), budget)?.select(document.root(), budget)?;
    matches.iter().map(|found| Ok(String::from_utf8(found.value.text(budget)?.into_owned()).unwrap())).collect()
}
