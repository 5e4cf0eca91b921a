//! Clients of distant nodes read and write the same one or two keys, also while a link is down. None may get an error.

use crate::bystanders::{Bystanders, Conditions};
use crate::checker::Violation;
use crate::overlapping_intents::{Clients, break_link};
use crate::support::cluster::Setup;
use crate::support::history::History;

/// How long a message takes. A round trip takes 0.1 to 0.45 of the request timeout.
const DELAYS_MS: [u64; 4] = [10, 20, 30, 45];
/// Long enough for a request that starves to pass its deadline.
const LOAD_TIMEOUTS: u64 = 30;

pub(crate) async fn run(seed: u64, avoids_broken_links: bool, history: &History) -> Result<(), Violation> {
    let mut random = fastrand::Rng::with_seed(seed);
    let (nodes, delay_ms) = ([3, 5][random.usize(..2)], DELAYS_MS[random.usize(..DELAYS_MS.len())]);
    let read_quorum = if seed % 5 == 4 { 1 } else { 2 };
    let last_key = if seed % 7 == 5 { 'b' } else { 'a' };
    history.log(format!("{nodes} nodes, R = {read_quorum}, keys up to {last_key}, {delay_ms} ms apart"));
    let mut setup = Setup::new(nodes, (3, 2, read_quorum));
    setup.fast_paths.avoids_broken_links = avoids_broken_links;
    let cluster = setup.start().await;
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), delay_ms));
    if seed % 2 == 1 {
        break_link(&cluster, &mut random);
    }
    let bystanders = Bystanders::start(&cluster, &Conditions::at_distance(&cluster, delay_ms, seed % 2 == 1));
    let clients = Clients::start(&cluster, last_key, &mut random);
    cluster.sleep_ms(LOAD_TIMEOUTS * cluster.config.request_timeout_ms).await;
    bystanders.stop().await?;
    clients.stop(&cluster).await.first().map_or(Ok(()), |error| Err(format!("an error with a quorum up:\n{error}")))
}
