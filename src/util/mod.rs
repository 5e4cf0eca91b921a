//! Small general helpers, which know nothing of keys, nodes or commands.

pub(crate) mod admission;
pub(crate) mod allocator;
pub(crate) mod byte_order_mark;
pub(crate) mod checksum;
pub(crate) mod earth;
pub(crate) mod exit;
pub(crate) mod file;
pub mod fsync;
pub mod glob;
pub(crate) mod job;
pub(crate) mod lanes;
pub(crate) mod name_index;
pub(crate) mod phases;
pub(crate) mod prefetch;
pub(crate) mod rate_limiter;
pub(crate) mod script_digest;
pub(crate) mod short_list;
pub(crate) mod sort;
pub(crate) mod stopwatch;
pub mod task;
pub(crate) mod threads;
pub(crate) mod url;
pub mod vec_map;
pub(crate) mod window;
pub(crate) mod working_memory;
