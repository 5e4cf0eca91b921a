//! The environment of a real process: redis-server's command line, variables of other programs, a log that is not read, too few open files.

#[path = "process_environment/command_line.rs"]
mod command_line;
#[path = "process_environment/log.rs"]
mod log;
#[path = "process_environment/open_files.rs"]
mod open_files;
#[path = "process_environment/secrets.rs"]
mod secrets;
#[path = "process_environment/settings.rs"]
mod settings;
#[path = "process_environment/variables.rs"]
mod variables;
