//! The numbers of the format: its versions, and the first byte of each kind of record.

use crate::time::UnixMs;

/// A version that is written. A server reads its own version and earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u16)]
pub enum RdbVersion {
    /// That of Redis 5 and 6. It has no place for libraries of functions, nor for the counters of a stream and of its groups.
    Redis5 = 9,
    /// That of Redis 7.0, which all releases of Valkey read. It has no place for the expiries of hash fields.
    Redis7 = 10,
    /// That of Redis 7.4, which Redis 8 reads and Valkey does not. It holds every value.
    Redis74 = 12,
    /// That of Valkey 9, which Redis does not read. It holds every value.
    Valkey9 = 80,
}

impl RdbVersion {
    /// Whether its servers read data of the version with this number. Redis and Valkey share the versions up to that of Redis 7.0.
    pub(super) fn reads(self, number: u16) -> bool {
        number == self as u16 || number <= (self as u16).min(Self::Redis7 as u16)
    }
}

/// The latest expiry of a hash field that Redis accepts. It is in the year 4199.
pub const FIELD_EXPIRY_MAX: UnixMs = UnixMs((1 << 46) - 1);

/// The first version whose files end with a checksum.
pub(super) const FIRST_VERSION_WITH_CHECKSUM: u16 = 5;
/// Valkey numbers its own versions from here on. They give other meanings to the record types 22 to 243.
pub(super) const FIRST_VALKEY_VERSION: u16 = 80;

/// Records that hold a key and its value.
pub(super) mod value_type {
    pub(crate) const STRING: u8 = 0;
    pub(crate) const LIST: u8 = 1;
    pub(crate) const SET: u8 = 2;
    pub(crate) const SORTED_SET_TEXT_SCORES: u8 = 3;
    pub(crate) const HASH: u8 = 4;
    pub(crate) const SORTED_SET: u8 = 5;
    pub(crate) const MODULE: u8 = 7;
    pub(crate) const HASH_ZIPMAP: u8 = 9;
    pub(crate) const LIST_ZIPLIST: u8 = 10;
    pub(crate) const SET_INTSET: u8 = 11;
    pub(crate) const SORTED_SET_ZIPLIST: u8 = 12;
    pub(crate) const HASH_ZIPLIST: u8 = 13;
    pub(crate) const LIST_OF_ZIPLISTS: u8 = 14;
    pub(crate) const STREAM_1: u8 = 15;
    pub(crate) const HASH_LISTPACK: u8 = 16;
    pub(crate) const SORTED_SET_LISTPACK: u8 = 17;
    pub(crate) const LIST_OF_LISTPACKS: u8 = 18;
    pub(crate) const STREAM_2: u8 = 19;
    pub(crate) const SET_LISTPACK: u8 = 20;
    pub(crate) const STREAM_3: u8 = 21;
    pub(crate) const EXPIRING_HASH_1: u8 = 22;
    pub(crate) const EXPIRING_HASH_LISTPACK_1: u8 = 23;
    pub(crate) const EXPIRING_HASH_2: u8 = 24;
    pub(crate) const EXPIRING_HASH_LISTPACK_2: u8 = 25;
    pub(crate) const STREAM_4: u8 = 26;
    pub(crate) const STREAM_5: u8 = 27;
    pub(crate) const ARRAY: u8 = 28;
    pub(crate) const VALKEY_EXPIRING_HASH: u8 = 22;
    pub(crate) const KEYDB_CRON_JOB: u8 = 64;
}

/// The other records of a file.
pub(super) mod opcode {
    pub(crate) const VALKEY_SLOT_IMPORT: u8 = 243;
    pub(crate) const KEY_METADATA: u8 = 243;
    pub(crate) const SLOT_SIZES: u8 = 244;
    pub(crate) const FUNCTIONS: u8 = 245;
    pub(crate) const MODULE_DATA: u8 = 247;
    pub(crate) const IDLE_TIME: u8 = 248;
    pub(crate) const FREQUENCY: u8 = 249;
    pub(crate) const AUXILIARY: u8 = 250;
    pub(crate) const DATABASE_SIZES: u8 = 251;
    pub(crate) const EXPIRY_MS: u8 = 252;
    pub(crate) const EXPIRY_SECONDS: u8 = 253;
    pub(crate) const SELECT: u8 = 254;
    pub(crate) const END: u8 = 255;
}
