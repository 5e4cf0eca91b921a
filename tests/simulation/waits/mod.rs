//! Judges how long each request waits in simulated time, beside rivals that never stop.
//!
//! A *contest* has a few clients that send their requests for the same keys again and again. Each has one request under way, so
//! that is all the work that can be queued before another. No request may fail, or wait longer than a fixed multiple of the time
//! that all of them take alone.

mod contest;
mod deadlines;
mod requests;
mod scenarios;

use std::sync::Arc;

use crate::checker::Violation;
use crate::support::history::History;
use crate::support::rng::SeededRng;

use contest::{Contest, Fault};
use requests::Request;

pub(crate) use scenarios::scenario_of;

/// Runs the contest of a seed.
pub(crate) async fn run(seed: u64, history: Arc<History>) -> Result<(), Violation> {
    let contest = draw(&mut SeededRng::new(seed));
    history.log(format!("{contest:#?}"));
    contest.run().await.map(drop)
}

fn draw(rng: &mut SeededRng) -> Contest {
    let nodes = rng.pick(&[3, 5]);
    let fault = rng.pick(&[Fault::None, Fault::None, Fault::CutLink, Fault::OneWayLink, Fault::DeadZone]);
    let alive = if fault == Fault::DeadZone { Fault::dead_zone(nodes).end..nodes } else { 0..nodes };
    let client = |rng: &mut SeededRng| (alive.start + rng.index(alive.len()), rng.pick(Request::ALL));
    Contest {
        seed: rng.next(),
        nodes,
        read_quorum: rng.pick(&[1, 2]),
        has_fixed_proposers: rng.happens(20),
        far_ms: rng.pick(&[1, 1, 5, 15]),
        fault,
        clients: (0..rng.within(2..6)).map(|_| client(rng)).collect(),
    }
}
