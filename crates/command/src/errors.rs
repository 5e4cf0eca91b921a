//! The errors of client commands, and their texts.
//!
//! Client libraries distinguish errors by their text, so these are the exact texts of Redis 8.8; only errors that Redis
//! does not have are in our own words. `Display` is the one place that has the texts; it yields what follows the `-` of
//! a RESP error. These errors are mistakes of the client, and no state has changed when one is reported. The exception
//! is a RENAME in several steps, which may have deleted what its destination held.
//!
//! Bytes of a client are sanitized before they appear in a text, as in Redis: they end at a NUL, CR and LF become
//! spaces, and at most `QUOTE_BYTES_MAX` of them are repeated. (Redis has that limit only for names and arguments of
//! unknown commands; here it holds everywhere.) Bytes that are not UTF-8 appear as U+FFFD.

use std::borrow::Cow;

use ringkv_base::pubsub::NAMES_BYTES_MAX;
use ringkv_base::value::WrongType;
use ringkv_cluster::coordinator::TransactionError;
use thiserror::Error;

use super::catalog::unsupported::Reason;
use super::limits::{COMMANDS_MAX, KEYS_BYTES_MAX, QUEUE_BYTES_MAX, REPLY_BYTES_MAX, WATCHED_MAX};

/// The error for a command that may add data, as clients know it from Redis.
pub(super) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// How many bytes of a name, or of all arguments together, an error repeats.
pub(crate) const QUOTE_BYTES_MAX: usize = 128;

/// Maximum size of a request for a slow command (`CommandSpec::is_slow`), arguments and framing together: that of an
/// inline command. Such a command takes time in proportion to its length, and nothing else limits how long other
/// clients wait for it.
pub(crate) const SLOW_REQUEST_BYTES_MAX: usize = 64 << 10;

/// The beginning of [`CommandError::ScriptTimedOut`].
pub(super) const SCRIPT_ENDED: &str = "ERR the script was ended";

/// The reason why a command is not executed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum CommandError {
    /// No command has this name.
    #[error("ERR unknown command '{name}'{reason}{arguments}")]
    UnknownCommand {
        /// The name as the client wrote it.
        name: String,
        /// Why ringkv does not have it, if Redis does.
        reason: Reason,
        /// The end of the text, which quotes its first arguments if it has any.
        arguments: String,
    },
    /// What a node of the previous release could not carry out or store.
    #[error("ERR {0} needs release 0.7 at all nodes; upgrade the others first")]
    NeedsUpgrade(&'static str),
    /// The command has no such subcommand.
    #[error("ERR unknown subcommand '{name}'{reason}. Try {container} HELP.")]
    UnknownSubcommand {
        /// The subcommand as the client wrote it.
        name: String,
        /// Why ringkv does not have it, if Redis does.
        reason: Reason,
        /// The command in upper case.
        container: String,
    },
    /// A command that Redis does not queue either, or whose reply could not stand among the others.
    #[error("ERR Command not allowed inside a transaction")]
    NotInTransaction,
    /// A transaction that would take too much memory. The text is our own, because Redis has no limit but its memory.
    #[error("ERR the transaction is too large: at most {COMMANDS_MAX} commands and {QUEUE_BYTES_MAX} bytes")]
    TransactionTooLarge,
    /// A transaction whose replies would take too much memory. The text is our own, because Redis has no such limit.
    #[error("ERR not done: the replies of a transaction have at most {REPLY_BYTES_MAX} bytes")]
    RepliesTooLarge,
    /// EXEC after a command that was refused.
    #[error("EXECABORT Transaction discarded because of previous errors.")]
    TransactionDiscarded,
    /// MULTI after MULTI.
    #[error("ERR MULTI calls can not be nested")]
    NestedMulti,
    /// WATCH after MULTI.
    #[error("ERR WATCH inside MULTI is not allowed")]
    WatchInTransaction,
    /// WATCH of more keys than a connection may watch. Redis has no limit.
    #[error("ERR too many keys are watched: at most {WATCHED_MAX}")]
    TooManyWatched,
    /// MONITOR between MULTI and EXEC.
    #[error("ERR MONITOR isn't allowed for DENY BLOCKING client")]
    MonitorInTransaction,
    /// EXEC before authentication.
    #[error("EXECABORT Transaction discarded because of: NOAUTH Authentication required.")]
    ExecWithoutAuthentication,
    /// A command that is no part of an update: from a script, or between MULTI and EXEC by way of another node.
    #[error("ERR the '{0}' command cannot be carried out together with commands on keys")]
    NotInUpdate(&'static str),
    /// EVAL with fewer arguments than keys.
    #[error("ERR Number of keys can't be greater than number of args")]
    TooFewKeys,
    /// EVAL with a negative number of keys.
    #[error("ERR Number of keys can't be negative")]
    NegativeKeyCount,
    /// EVALSHA of a script that this node does not know.
    #[error("NOSCRIPT No matching script. Please use EVAL.")]
    NoScript,
    /// SCRIPT KILL.
    #[error("NOTBUSY No scripts in execution right now.")]
    NoScriptRuns,
    /// SCRIPT FLUSH with another word than ASYNC or SYNC.
    #[error("ERR SCRIPT FLUSH only support SYNC|ASYNC option")]
    ScriptFlushMode,
    /// A script that does not compile, in the engine's words.
    #[error("{0}")]
    Script(String),
    /// A script that ran for too long. Nothing of it has taken effect. The text is our own.
    #[error(
        "{SCRIPT_ENDED} after {0} s, and nothing of it was done; divide its work among several calls, or raise \
         script-time-limit-ms at all nodes"
    )]
    ScriptTimedOut(String),
    /// EXEC with arguments.
    #[error("EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command")]
    ExecWithArguments,
    /// EXEC without a MULTI before it.
    #[error("ERR EXEC without MULTI")]
    ExecWithoutMulti,
    /// DISCARD without a MULTI before it.
    #[error("ERR DISCARD without MULTI")]
    DiscardWithoutMulti,
    /// Too few or too many arguments for this command (`get`, `client|setname`).
    #[error("ERR wrong number of arguments for '{0}' command")]
    WrongArity(&'static str),
    /// An option that is unknown, unfinished or in conflict with another.
    #[error("ERR syntax error")]
    Syntax,
    /// An argument that had to be a 64-bit integer.
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    /// SCAN with a cursor that is not a number.
    #[error("ERR invalid cursor")]
    InvalidCursor,
    /// KEYS with a reply larger than what a node keeps in memory for one client.
    #[error("ERR too many keys match: the reply would exceed {KEYS_BYTES_MAX} bytes. Use SCAN.")]
    TooManyKeys,
    /// WAIT or CLIENT PAUSE with a time that is not a 64-bit integer.
    #[error("ERR timeout is not an integer or out of range")]
    TimeoutNotAnInteger,
    /// WAIT or CLIENT PAUSE with a time below 0.
    #[error("ERR timeout is negative")]
    TimeoutNegative,
    /// Keys that cannot be updated at once.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// A counter would leave the range of 64-bit integers.
    #[error("ERR increment or decrement would overflow")]
    IncrementWouldOverflow,
    /// DECRBY with a number that cannot be negated.
    #[error("ERR decrement would overflow")]
    DecrementWouldOverflow,
    /// A value would exceed the maximum length.
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    ValueTooLong,
    /// SETRANGE before a value's start.
    #[error("ERR offset is out of range")]
    OffsetOutOfRange,
    /// A bit offset that no value can have.
    #[error("ERR bit offset is not an integer or out of range")]
    BitOffset,
    /// SETBIT to something other than 0 and 1.
    #[error("ERR bit is not an integer or out of range")]
    BitValue,
    /// BITPOS of something other than 0 and 1.
    #[error("ERR The bit argument must be 1 or 0.")]
    BitArgument,
    /// BITOP NOT with several sources.
    #[error("ERR BITOP NOT must be called with a single source key.")]
    BitOpNot,
    /// BITFIELD with a type of field that does not exist.
    #[error("ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.")]
    BitfieldType,
    /// BITFIELD with an OVERFLOW that does not exist.
    #[error("ERR Invalid OVERFLOW type specified")]
    OverflowType,
    /// `BITFIELD_RO` with an operation that writes.
    #[error("ERR BITFIELD_RO only supports the GET subcommand")]
    BitfieldReadOnly,
    /// A value or argument that is not a floating-point number.
    #[error("ERR value is not a valid float")]
    NotAFloat,
    /// INCRBYFLOAT with an infinite sum.
    #[error("ERR increment would produce NaN or Infinity")]
    InfiniteSum,
    /// LCS with both LEN and IDX.
    #[error("ERR If you want both the length and indexes, please just use IDX.")]
    LcsOptions,
    /// LCS of values that are too long.
    #[error("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")]
    LcsTooLarge,
    /// A time to live or point in time that is zero, negative or too far away, for this command.
    #[error("ERR invalid expire time in '{0}' command")]
    InvalidExpireTime(&'static str),
    /// EXPIRE or a related command with an unknown option.
    #[error("ERR Unsupported option {0}")]
    UnsupportedOption(String),
    /// EXPIRE or a related command with NX and another condition.
    #[error("ERR NX and XX, GT or LT options at the same time are not compatible")]
    ExpireNxWithOthers,
    /// EXPIRE or a related command with conditions that contradict each other.
    #[error("ERR GT and LT options at the same time are not compatible")]
    ExpireGtWithLt,
    /// RENAME of a key that does not exist.
    #[error("ERR no such key")]
    NoSuchKey,
    /// COPY of a key to itself.
    #[error("ERR source and destination objects are the same")]
    SameObject,
    /// A RENAME that no transaction could carry out has copied the value, and another client has written the source
    /// meanwhile. The text is our own, because Redis needs only one step.
    #[error("TRYAGAIN the key has changed while it was copied to its new name, so its old name was not deleted")]
    SourceHasChanged,
    /// RESTORE of a key that exists.
    #[error("BUSYKEY Target key name already exists.")]
    BusyKey,
    /// RESTORE with a negative time to live.
    #[error("ERR Invalid TTL value, must be >= 0")]
    InvalidTtl,
    /// RESTORE with a negative time since the last use.
    #[error("ERR Invalid IDLETIME value, must be >= 0")]
    InvalidIdleTime,
    /// RESTORE with a frequency that does not fit into a byte.
    #[error("ERR Invalid FREQ value, must be >= 0 and <= 255")]
    InvalidFrequency,
    /// RESTORE of a payload that was not made by DUMP.
    #[error("ERR DUMP payload version or checksum are wrong")]
    PayloadVersionOrChecksum,
    /// RESTORE of a malformed payload.
    #[error("ERR Bad data format")]
    BadPayload,
    /// OBJECT FREQ: accesses are not counted.
    #[error(
        "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching \
         between policies at runtime LRU and LFU data will take some time to adjust."
    )]
    FrequencyNotTracked,
    /// OBJECT IDLETIME: a replica does not note reads, or a script asks. The text is our own, because Redis always knows it.
    #[error("ERR Idle time not tracked: start all nodes with the setting track_idle_time, and ask outside of scripts")]
    IdleTimeNotTracked,
    /// The client has to authenticate first.
    #[error("NOAUTH Authentication required.")]
    AuthenticationRequired,
    /// HELLO without AUTH, from a client that has to authenticate first.
    #[error(
        "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> \
         option can be used to authenticate the client and select the RESP protocol version at the same time"
    )]
    HelloAuthenticationRequired,
    /// AUTH with a password where none is configured.
    #[error(
        "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
         configuration is correct?"
    )]
    NoPasswordConfigured,
    /// An unknown user or a wrong password.
    #[error("WRONGPASS invalid username-password pair or user is disabled.")]
    WrongPassword,
    /// A database whose number does not fit into 32 bits.
    #[error("ERR value is out of range, value must between {} and {}", i32::MIN, i32::MAX)]
    NotAnInt32,
    /// SELECT of a database other than 0.
    #[error("ERR DB index is out of range")]
    DatabaseOutOfRange,
    /// HELLO with a version other than 2 and 3.
    #[error("NOPROTO unsupported protocol version")]
    UnsupportedProtocol,
    /// HELLO with a version that is not an integer.
    #[error("ERR Protocol version is not an integer or out of range")]
    ProtocolVersionNotAnInteger,
    /// HELLO with an option that is unknown or unfinished.
    #[error("ERR Syntax error in HELLO option '{0}'")]
    HelloOption(String),
    /// CLIENT SETNAME or HELLO SETNAME with a byte outside `!` to `~`.
    #[error("ERR Client names cannot contain spaces, newlines or special characters.")]
    ClientName,
    /// CLIENT SETINFO with such a byte, for this attribute.
    #[error("ERR {0} cannot contain spaces, newlines or special characters.")]
    ClientAttribute(&'static str),
    /// CLIENT SETINFO with an attribute that does not exist.
    #[error("ERR Unrecognized option '{0}'")]
    UnknownClientAttribute(String),
    /// CLIENT LIST ID with an argument that is not an id.
    #[error("ERR Invalid client ID")]
    InvalidClientId,
    /// CLIENT KILL ID with an argument that is not an id.
    #[error("ERR client-id should be greater than 0")]
    ClientIdNotPositive,
    /// CLIENT KILL with an address that no client has.
    #[error("ERR No such client")]
    NoSuchClient,
    /// CLIENT LIST or KILL with a type that does not exist.
    #[error("ERR Unknown client type '{0}'")]
    UnknownClientType(String),
    /// CLIENT KILL with a user that does not exist.
    #[error("ERR No such user '{0}'")]
    NoSuchUser(String),
    /// A slot outside 0 to 16383.
    #[error("ERR Invalid slot")]
    InvalidSlot,
    /// A command on keys from a client in MONITOR mode.
    #[error("ERR Replica can't interact with the keyspace")]
    MonitorKeyspaceAccess,
    /// A command that a subscriber cannot use in RESP2.
    #[error(
        "ERR Can't execute '{0}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
    )]
    SubscriberContext(&'static str),
    /// PUBSUB with a reply larger than what a node keeps in memory for one client.
    #[error("ERR too many names match at {0}: they would exceed {NAMES_BYTES_MAX} bytes. Use a narrower pattern.")]
    TooManyChannels(String),
    /// SLOWLOG GET with a count that is not a number, or below -1.
    #[error("ERR count should be greater than or equal to -1")]
    SlowLogCount,
    /// A subcommand with a wrong number of arguments.
    #[error("ERR unknown subcommand or wrong number of arguments for '{name}'. Try {container} HELP.")]
    SubcommandSyntax {
        /// The subcommand, as Redis repeats it.
        name: String,
        /// The command in upper case.
        container: &'static str,
    },
    /// CLUSTER GETKEYSINSLOT with an invalid slot or count.
    #[error("ERR Invalid slot or number of keys")]
    InvalidSlotOrCount,
    /// CLUSTER REPLICAS of a node that does not exist.
    #[error("ERR Unknown node {0}")]
    UnknownNode(String),
    /// COMMAND GETKEYS of an unknown command.
    #[error("ERR Invalid command specified")]
    GetKeysUnknownCommand,
    /// COMMAND GETKEYS of a command that takes no keys.
    #[error("ERR The command has no key arguments")]
    GetKeysWithoutKeys,
    /// COMMAND GETKEYS of a command with too few or too many arguments.
    #[error("ERR Invalid number of arguments specified for command")]
    GetKeysWrongArity,
    /// CLIENT PAUSE with a mode that does not exist.
    #[error("ERR CLIENT PAUSE mode must be WRITE or ALL")]
    PauseMode,
    /// CLIENT UNBLOCK with a reason that does not exist.
    #[error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")]
    UnblockReason,
    /// CLIENT CACHING.
    #[error(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
    )]
    CachingWithoutTracking,
    /// SHUTDOWN ABORT.
    #[error("ERR No shutdown in progress.")]
    NoShutdown,
    /// QUORUM with a number outside 1 to N.
    #[error("ERR a quorum is from 1 to {0}, the number of replicas of each key")]
    QuorumOutOfRange(u16),
    /// CONFIG SET of a setting that does not exist.
    #[error("ERR Unknown option or number of arguments for CONFIG SET - '{0}'")]
    UnknownSetting(String),
    /// CONFIG SET of a value that is wrong, or of a setting that cannot change; nothing has changed.
    #[error("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")]
    SettingRefused {
        /// The setting as the client wrote it.
        name: String,
        /// The reason. It never contains the value.
        why: String,
    },
    /// CONFIG REWRITE on a node without a file.
    #[error("ERR The server is running without a config file")]
    NoConfigFile,
    /// CONFIG REWRITE on a node with one.
    #[error("ERR Rewriting config file is not possible: all nodes share it; edit cluster.toml to keep a setting")]
    NoRewrite,
    /// A command between nodes on a connection without a handshake (RHELLO). Redis has no such commands.
    #[error(
        "NOPERM the '{0}' command is for nodes of this cluster; a connection has to introduce itself by RHELLO first"
    )]
    HandshakeRequired(&'static str),
    /// A slow command (`CommandSpec::is_slow`) with more than `SLOW_REQUEST_BYTES_MAX` bytes. Redis accepts any
    /// length.
    #[error("ERR the '{0}' command is too long: at most {SLOW_REQUEST_BYTES_MAX} bytes")]
    TooLong(&'static str),
    /// The key holds another kind of value than the command works on.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// An error that only one family of commands has, with its whole text.
    #[error("{0}")]
    Text(Cow<'static, str>),
}

impl From<WrongType> for CommandError {
    fn from(_: WrongType) -> Self {
        Self::WrongType
    }
}

impl CommandError {
    /// An error with this text, which begins with its code.
    #[must_use]
    pub fn text(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Text(text.into())
    }

    /// No command is called `name`, which came with these arguments.
    #[must_use]
    pub fn unknown_command<'a>(name: &[u8], arguments: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut arguments = quote_arguments(arguments);
        if !arguments.is_empty() {
            arguments.insert_str(0, ", with args beginning with: ");
        }
        Self::UnknownCommand { name: sanitize(name), reason: Reason::of(name), arguments }
    }

    /// `container` has no subcommand `name`.
    #[must_use]
    pub fn unknown_subcommand(container: &str, name: &[u8]) -> Self {
        let reason = Reason::of(&[container.as_bytes(), b"|", name].concat());
        Self::UnknownSubcommand { name: sanitize(name), reason, container: container.to_ascii_uppercase() }
    }

    /// EXPIRE has no `option`.
    #[must_use]
    pub(crate) fn unsupported_option(option: &[u8]) -> Self {
        Self::UnsupportedOption(sanitize(option))
    }

    /// `container`'s subcommand `name` does not take so many arguments.
    #[must_use]
    pub(crate) fn subcommand_syntax(name: &[u8], container: &'static str) -> Self {
        Self::SubcommandSyntax { name: sanitize(name), container }
    }

    /// HELLO has no `option`, or it lacks its arguments.
    #[must_use]
    pub fn hello_option(option: &[u8]) -> Self {
        Self::HelloOption(sanitize(option))
    }

    /// CLIENT SETINFO has no `attribute`.
    #[must_use]
    pub(crate) fn unknown_client_attribute(attribute: &[u8]) -> Self {
        Self::UnknownClientAttribute(sanitize(attribute))
    }

    /// There is no type of client called `name`.
    #[must_use]
    pub(crate) fn unknown_client_type(name: &[u8]) -> Self {
        Self::UnknownClientType(sanitize(name))
    }

    /// No node has this `id`.
    #[must_use]
    pub(crate) fn unknown_node(id: &[u8]) -> Self {
        Self::UnknownNode(sanitize(id))
    }

    /// There is no setting called `name`.
    #[must_use]
    pub(crate) fn unknown_setting(name: &[u8]) -> Self {
        Self::UnknownSetting(sanitize(name))
    }

    /// The setting `name` stays as it is.
    #[must_use]
    pub(crate) fn setting_refused(name: &[u8], why: String) -> Self {
        Self::SettingRefused { name: sanitize(name), why }
    }

    /// There is no user called `name`.
    #[must_use]
    pub(crate) fn no_such_user(name: &[u8]) -> Self {
        Self::NoSuchUser(sanitize(name))
    }
}

/// Makes a client's bytes safe for a line of text.
pub(super) fn sanitize(bytes: &[u8]) -> String {
    String::from_utf8_lossy(truncate(bytes, QUOTE_BYTES_MAX)).replace(['\r', '\n'], " ")
}

/// Arguments in quotes, a space after each, until [`QUOTE_BYTES_MAX`] bytes are reached; the last may be cut short.
fn quote_arguments<'a>(arguments: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut text = Vec::new();
    for argument in arguments {
        // The quotes around an argument may take the text past the bound, by three bytes at most.
        let Some(room) = QUOTE_BYTES_MAX.checked_sub(text.len()).filter(|&room| room > 0) else { break };
        text.push(b'\'');
        text.extend_from_slice(truncate(argument, room));
        text.extend_from_slice(b"' ");
    }
    String::from_utf8_lossy(&text).replace(['\r', '\n'], " ")
}

/// The start of `bytes`: up to the first NUL, and no more than `bytes_max`.
fn truncate(bytes: &[u8], bytes_max: usize) -> &[u8] {
    let window = &bytes[..bytes.len().min(bytes_max)];
    &window[..memchr::memchr(0, window).unwrap_or(window.len())]
}

#[cfg(test)]
#[path = "errors_tests.rs"]
mod tests;
