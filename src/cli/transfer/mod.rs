//! Import, export and backup.
