//! Values: strings and collections.

pub mod stream;
