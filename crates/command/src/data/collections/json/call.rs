//! What the handlers of documents share: their budget, their errors, and the replies for the two kinds of paths.

use ringkv_base::value::Value;
use ringkv_base::value::json::{Budget, Document, Edits, JsonError, JsonType, JsonValue, Match, Path, Text};
use ringkv_cluster::handler::UpdateContext;
use smallvec::SmallVec;

use crate::data::collections::replies::Replies;
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::{QUICK_STEPS, Work};

/// The path of a command that names none. It is the legacy root with either protocol, as client libraries expect.
pub(super) const DEFAULT_PATH: &[u8] = b".";

/// One call of a handler.
pub(super) struct Call<'c, 'a> {
    pub(super) context: &'c mut UpdateContext<'a>,
    pub(super) budget: Budget,
}

/// Calls a handler. On a thread that serves clients its budget is small, and it is repeated elsewhere if that is used up.
#[inline]
pub(super) fn run(
    context: &mut UpdateContext<'_>,
    handler: fn(&mut Call<'_, '_>) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let budget = if context.must_be_quick() { Budget::up_to(QUICK_STEPS as u64) } else { Budget::of_job() };
    let mut call = Call { context, budget };
    let result = handler(&mut call);
    if call.budget.is_used_up() {
        Work::Steps(usize::MAX).announce(context)?;
    }
    result
}

impl From<JsonError> for CommandError {
    fn from(error: JsonError) -> Self {
        Self::text(format!("ERR {error}"))
    }
}

pub(super) fn missing_key() -> CommandError {
    CommandError::text("ERR could not perform this operation on a key that doesn't exist")
}

/// The error for a legacy path that selects nothing. Libraries look for its words.
pub(super) fn missing_path(path: &[u8]) -> CommandError {
    const SHOWN_BYTES: usize = 128;
    let shown = String::from_utf8_lossy(&path[..path.len().min(SHOWN_BYTES)]);
    CommandError::text(format!("ERR Path '{}' does not exist", shown.replace(['\r', '\n'], " ")))
}

pub(super) fn wrong_type(expected: JsonType, found: JsonValue<'_>) -> CommandError {
    let (expected, found) = (expected.name(), found.json_type().name());
    CommandError::text(format!("WRONGTYPE wrong type of path value - expected {expected} but found {found}"))
}

/// Whether a command on values of the type `wanted` applies to this one. Integers count as numbers.
pub(super) fn has_type(value: JsonValue<'_>, wanted: JsonType) -> bool {
    let found = value.json_type();
    found == wanted || (found, wanted) == (JsonType::Integer, JsonType::Double)
}

/// What a command has made of the values that its path has selected.
pub(super) enum Results<T> {
    /// One for each value, and none where that has another type.
    Each(SmallVec<[Option<T>; 1]>),
    /// The only one that the reply for a legacy path has.
    Legacy(T),
}

impl<T> Results<T> {
    /// Replies with an array that has nil for each missing result, or with the only result.
    pub(super) fn reply(self, context: &mut UpdateContext<'_>, mut reply: impl FnMut(&mut UpdateContext<'_>, T)) {
        match self {
            Self::Legacy(result) => reply(context, result),
            Self::Each(results) => {
                context.array(results.len());
                for result in results {
                    match result {
                        Some(result) => reply(context, result),
                        None => context.null(),
                    }
                }
            }
        }
    }
}

impl<'a> Call<'_, 'a> {
    pub(super) fn args(&self) -> &'a [&'a [u8]] {
        self.context.args
    }

    /// Fails if the command has more than so many words.
    pub(super) fn limit_args(&self, count: usize, name: &'static str) -> Result<(), CommandError> {
        if self.args().len() > count { Err(CommandError::WrongArity(name)) } else { Ok(()) }
    }

    /// The text of the path at this position, which may be left out.
    pub(super) fn path_at(&self, position: usize) -> &'a [u8] {
        self.args().get(position).copied().unwrap_or(DEFAULT_PATH)
    }

    pub(super) fn path(&mut self, path: &[u8]) -> Result<Path, JsonError> {
        Path::parse(path, &mut self.budget)
    }

    pub(super) fn text(&mut self, json: &[u8]) -> Result<Text, JsonError> {
        Text::parse(json, &mut self.budget)
    }

    /// The document of one of the command's keys, if the key exists. The only key may be changed
    /// [in place](crate::data::collections::in_place), so it is opened once.
    pub(super) fn open(&mut self, key: usize) -> Result<Option<Document<'a>>, CommandError> {
        let document = match self.context.in_place.take() {
            Some(trees) => Some(Document::in_place(trees)?),
            None => self.context.current[key].map(|current| Document::open(current.value)).transpose()?,
        };
        self.budget.allow_for(document.as_ref().map_or(0, Document::byte_len));
        Ok(document)
    }

    /// Applies edits to the document of the only key, if there are any.
    pub(super) fn apply(&mut self, document: Document<'_>, edits: Edits<'_>) -> Result<(), CommandError> {
        if !edits.is_empty() {
            let value = self.edited(document, edits)?;
            self.context.store(0, value);
        }
        Ok(())
    }

    /// A document after these edits; `None` if they delete it.
    pub(super) fn edited(&mut self, document: Document<'_>, edits: Edits<'_>) -> Result<Option<Value>, CommandError> {
        let bytes = edits.inserted_bytes();
        reserve::building(self.context, || bytes)?;
        reserve::write(self.context, bytes, bytes)?;
        Ok(document.apply(edits)?)
    }

    /// Lets `edit` decide for each value of the type `wanted` that a path selects, and applies all edits. A legacy path has to
    /// select such a value, and has the result of the last.
    pub(super) fn edit_each<'e, T>(
        &mut self,
        (path_text, wanted): (&[u8], JsonType),
        mut edit: impl FnMut(&Match<'_>, &mut Edits<'e>, &mut Budget) -> Result<T, CommandError>,
    ) -> Result<Results<T>, CommandError> {
        let path = self.path(path_text)?;
        let document = self.open(0)?.ok_or_else(missing_key)?;
        let mut edits = Edits::default();
        let results = {
            let matches = path.select(document.root(), &mut self.budget)?;
            let mut results = SmallVec::with_capacity(matches.len());
            for found in matches.iter() {
                let applies = has_type(found.value, wanted);
                results.push(applies.then(|| edit(found, &mut edits, &mut self.budget)).transpose()?);
            }
            match matches.first() {
                _ if !path.is_legacy() => Results::Each(results),
                None => return Err(missing_path(path_text)),
                Some(first) => {
                    let last = results.into_iter().flatten().next_back();
                    Results::Legacy(last.ok_or_else(|| wrong_type(wanted, first.value))?)
                }
            }
        };
        self.apply(document, edits)?;
        Ok(results)
    }
}
