//! The environment of a real process: redis-server's command line, variables of other programs, a log that is not read, too few open files.

mod command_line;
mod log;
mod open_files;
mod secrets;
mod settings;
mod variables;
