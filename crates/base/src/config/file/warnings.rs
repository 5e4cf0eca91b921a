//! Warnings about valid files that hardly mean what they say: `ringkv check` prints them, and nodes start all the same.

use std::collections::HashMap;
use std::path::Path;

use toml::{Spanned, Value};

use super::super::characters::visual_form;
use super::super::raw::Document;
use super::super::{ClusterConfig, ConfigError, Kind, LoadedConfig, Secret, Setting};
use super::read;

impl ClusterConfig {
    /// Reads the file at `path` as [`Self::load`] does, and returns warnings as well.
    ///
    /// # Errors
    /// As [`Self::load`], and for two nodes whose names look the same: one is a typo, and would be a node that never starts.
    pub fn load_with_warnings(path: impl AsRef<Path>) -> Result<(LoadedConfig, Vec<ConfigError>), ConfigError> {
        let file = path.as_ref().to_string_lossy();
        // The file is read only once, because it may be a pipe.
        let text = read(path.as_ref(), &file)?;
        let mut config = Self::parse(&text, &file)?;
        let of_files =
            config.take_files_beside(path.as_ref()).into_iter().map(|text| ConfigError::of_file(&file, text));
        let document = Document { file: &file, text: &text };
        let mut raw = document.read()?;
        let ids = raw.nodes.take().into_iter().flat_map(Spanned::into_inner).map(|node| node.into_inner().0.id);
        document.reject_lookalikes(ids.flatten())?;
        let secrets = Setting::all().filter(|setting| matches!(setting.kind, Kind::Password));
        let warnings = secrets.filter_map(|secret| document.line_break_warning(secret.key, raw.value_of(secret)?));
        Ok((config, warnings.chain(of_files).collect()))
    }
}

impl Document<'_> {
    fn reject_lookalikes(self, ids: impl Iterator<Item = Spanned<Value>>) -> Result<(), ConfigError> {
        let mut seen = HashMap::new();
        for id in ids {
            let at = id.span();
            let Value::String(id) = id.into_inner() else { continue };
            let line = self.line_number(at.start);
            if let Some((other, other_line)) = seen.insert(visual_form(&id), (id.clone(), line)) {
                let message = format!(
                    "`id` {id:?} differs from {other:?} on line {other_line} only in its case or in signs that nobody sees; write \
                     names that look different instead"
                );
                return Err(self.error_at(at, message));
            }
        }
        Ok(())
    }

    fn line_break_warning(self, key: &str, entry: &Spanned<Value>) -> Option<ConfigError> {
        let ends_so = entry.get_ref().as_str()?.ends_with(['\n', '\r']);
        ends_so.then(|| self.error_at(entry.span(), format!("`{key}` {}", Secret::LINE_BREAK_WARNING)))
    }
}
