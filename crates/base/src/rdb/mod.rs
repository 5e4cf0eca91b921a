//! RDB, the format of Redis' snapshots and of the payloads of DUMP and RESTORE.
//!
//! A version number is never a reason to refuse data, because a record type keeps its meaning in later versions. Valid
//! content that ringkv has no place for is reported as [`Unsupported`], and the caller decides what becomes of it.
//!
//! A checksum does not protect against attackers, so no stated length or count is trusted: memory grows with the bytes
//! that were read. Compression expands them 88 times at most, and the shared field names of a stream 1024 times.

mod crc64;
mod decode;
mod encode;
mod error;
mod format;
mod increment;
mod index;
mod input;
mod lzf;
mod module;
mod output;
mod packed;
mod parts;
mod payload;
mod reader;
mod skip;
mod stored_payload;
mod stream;
mod stream_detection;
mod stream_format;
#[cfg(test)]
mod tests;
mod writer;

pub use decode::Decoded;
pub use error::{RdbError, Unsupported};
pub use format::{FIELD_EXPIRY_MAX, RdbVersion};
pub use index::IndexDefinition;
pub use parts::{EarlierParts, FIRST_PART_BYTES};
pub use payload::{Payload, PayloadEncoder, dump, dump_as, dump_for_client, dump_libraries, libraries_in};
pub use reader::{Entry, Item, Reader};
pub use stored_payload::StoredPayload;
pub use stream_format::StreamFormat;
pub use writer::{PayloadCopy, Writer};
