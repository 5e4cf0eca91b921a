//! Warnings about valid files that hardly mean what they say: `ringkv check` prints them, and nodes start all the same.

use std::collections::HashMap;
use std::path::Path;

use toml::{Spanned, Value};

use super::super::characters::{is_invisible, visual_form};
use super::super::raw::Document;
use super::super::{ClusterConfig, ConfigError, Kind, LoadedConfig, Secret, Setting};
use super::read;
use crate::hash_tags::Library;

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
        let rules = raw.hash_tags.iter().flat_map(|table| &table.0);
        let of_rules = rules.flat_map(|(_, entry)| document.prefix_warnings(entry));
        Ok((config, warnings.chain(of_rules).chain(of_files).collect()))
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

    /// The warnings about the prefixes of one rule for hash tags.
    fn prefix_warnings(self, entry: &Spanned<Value>) -> Vec<ConfigError> {
        let prefixes: Vec<&str> = entry.get_ref().as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let warning = |&prefix: &&str| {
            // The name of a library may also be one of its prefixes.
            let lacks_prefixes = |library: Library| library.typical_name() != prefix.as_bytes() || prefixes.len() == 1;
            if Library::named(prefix).is_some_and(lacks_prefixes) {
                return Some(format!(
                    "{prefix:?} is taken as a prefix of names; for the keys of that library, write \"@{prefix}\""
                ));
            }
            let sign = prefix.chars().find(|&sign| is_invisible(sign))?;
            Some(format!(
                "the prefix {prefix:?} has the invisible sign U+{:04X}, so it may match no key; remove that",
                u32::from(sign)
            ))
        };
        prefixes.iter().filter_map(warning).map(|text| self.error_at(entry.span(), text)).collect()
    }

    fn line_break_warning(self, key: &str, entry: &Spanned<Value>) -> Option<ConfigError> {
        let ends_so = entry.get_ref().as_str()?.ends_with(['\n', '\r']);
        ends_so.then(|| self.error_at(entry.span(), format!("`{key}` {}", Secret::LINE_BREAK_WARNING)))
    }
}
