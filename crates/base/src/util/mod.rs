//! Small general helpers, which know nothing of keys, nodes or commands.

pub mod admission;
pub mod byte_order_mark;
pub mod checksum;
pub mod earth;
pub mod exit;
pub mod file;
pub mod fsync;
pub mod glob;
pub mod lanes;
pub mod name_index;
pub mod phases;
pub mod prefetch;
pub mod rate_limiter;
pub mod script_digest;
pub mod short_list;
pub mod sort;
pub mod stopwatch;
pub mod task;
pub mod threads;
pub mod url;
pub mod vec_map;
pub mod wakeups;
pub mod window;
