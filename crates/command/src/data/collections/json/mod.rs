//! Commands on JSON documents.

mod arrays;
mod call;
mod read;
mod resp;
mod scalars;
mod specs;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use self::specs::COMMANDS;
