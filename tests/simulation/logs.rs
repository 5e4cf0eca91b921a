//! The logs of simulated nodes, each line with the simulated time in milliseconds.

use std::fmt;
use std::sync::{Once, OnceLock};

use tokio::time::Instant;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::prelude::*;

#[derive(Default)]
struct SinceFirstLine(OnceLock<Instant>);

impl FormatTime for SinceFirstLine {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        write!(writer, "{}", self.0.get_or_init(Instant::now).elapsed().as_millis())
    }
}

/// Prints what `RUST_LOG` asks for, from now on.
pub(crate) fn show() {
    static SHOWN: Once = Once::new();
    let Ok(filter) = std::env::var("RUST_LOG") else { return };
    let filter: Targets = filter.parse().expect("a filter in RUST_LOG");
    let lines = tracing_subscriber::fmt::layer().with_timer(SinceFirstLine::default());
    SHOWN.call_once(|| tracing_subscriber::registry().with(lines).with(filter).init());
}
