//! Redis' RDB format: files and the payloads of DUMP.
