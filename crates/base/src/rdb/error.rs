//! Why RDB data cannot be read, and what valid data may hold that ringkv has no place for.

use std::io;

use thiserror::Error;

/// Why a file or a payload cannot be read.
#[derive(Debug, Error)]
pub enum RdbError {
    /// The source of the bytes has failed.
    #[error("{0}")]
    Io(io::Error),
    /// The first bytes are not those of an RDB file.
    #[error("this is not an RDB file, which begins with REDIS or VALKEY")]
    NotRdb,
    /// The file has only what has changed since another one.
    #[error("this is an increment of a continuous backup, which only `ringkv restore` can apply")]
    Increment,
    /// The bytes end too early.
    #[error("the data are cut off")]
    Truncated,
    /// The checksum does not match the bytes.
    #[error("the data are damaged: the checksum is wrong")]
    Checksum,
    /// The named part breaks a rule of the format.
    #[error("the data are damaged: invalid {0}")]
    Invalid(&'static str),
    /// A record of an unknown type. Records do not state their length, so nothing behind it can be read.
    #[error("record type {0} is unknown: the data are damaged, or newer than this release")]
    UnknownType(u8),
}

impl From<io::Error> for RdbError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Truncated } else { Self::Io(error) }
    }
}

/// Valid content that ringkv cannot keep.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Unsupported {
    /// What `KeyDB`'s EXPIREMEMBER has set for a member of a collection.
    #[error("KeyDB's expiries of single members")]
    FieldExpiries,
    /// A value of the named module type.
    #[error("a value of the module type {0}")]
    ModuleValue(String),
    /// A JSON document that is not read, for this reason.
    #[error("a JSON document that cannot be read ({0})")]
    Document(String),
    /// Data of the named module type that belong to no key.
    #[error("global data of the module type {0}")]
    ModuleData(String),
    /// Data that a module has attached to a key.
    #[error("a module's metadata of a key")]
    KeyMetadata,
    /// The array type of Redis 8.8.
    #[error("an array")]
    Array,
    /// What a stream remembers of XADD with IDMP.
    #[error("a stream's idempotency records")]
    IdempotencyRecords,
    /// A script that `KeyDB` runs periodically.
    #[error("a cron job of KeyDB")]
    CronJob,
    /// The server was receiving slots, so it had only some of their keys.
    #[error("an unfinished slot migration")]
    SlotMigration,
}
