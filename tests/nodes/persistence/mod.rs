//! Real processes with directories: restarts, changes of members, cold values, and the samples of earlier formats.

mod addresses;
mod cold;
mod format_5;
mod format_6;
mod hash_tags;
mod members;
mod processes;
mod release_0_6;
