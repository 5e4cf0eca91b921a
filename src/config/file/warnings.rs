//! Warnings about valid files that hardly mean what they say: `ringkv check` prints them, and nodes start all the same.

use std::collections::HashMap;
use std::path::Path;

use toml::{Spanned, Value};

use super::super::raw::{Document, Entry, RawFile, Table, visual_form};
use super::super::{ClusterConfig, ConfigError, Secret};
use super::{LoadedConfig, read};

impl ClusterConfig {
    /// Reads the file at `path` as [`Self::load`] does, and returns warnings as well.
    ///
    /// # Errors
    /// As [`Self::load`], and for two nodes whose names look the same: one is a typo, and would be a node that never starts.
    pub fn load_with_warnings(path: impl AsRef<Path>) -> Result<(LoadedConfig, Vec<ConfigError>), ConfigError> {
        let file = path.as_ref().to_string_lossy();
        // The file is read only once, because it may be a pipe.
        let text = read(path.as_ref(), &file)?;
        let config = Self::parse(&text, &file)?;
        let document = Document { file: &file, text: &text };
        let RawFile { cluster, server, nodes, .. } = document.read()?;
        let ids = nodes.into_iter().flat_map(Spanned::into_inner).map(|node| node.into_inner().0.id);
        document.reject_lookalikes(ids.flatten())?;
        let (requirepass, sentinel_requirepass) =
            server.map_or((None, None), |Table(server)| (server.requirepass, server.sentinel_requirepass));
        let secrets = [
            ("secret", cluster.and_then(|Table(cluster)| cluster.secret)),
            ("requirepass", requirepass),
            ("sentinel_requirepass", sentinel_requirepass),
        ];
        let warnings = secrets.into_iter().filter_map(|(key, entry)| document.line_break_warning(key, &entry));
        Ok((config, warnings.collect()))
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

    fn line_break_warning(self, key: &str, entry: &Entry) -> Option<ConfigError> {
        let entry = entry.as_ref()?;
        let ends_so = entry.get_ref().as_str()?.ends_with(['\n', '\r']);
        ends_so.then(|| self.error_at(entry.span(), format!("`{key}` {}", Secret::LINE_BREAK_WARNING)))
    }
}
