//! MEMORY STATS. As in INFO, fields that this node does not count are left out.

use ringkv_base::codec::reply;

use crate::request::context::{Context, Flow};

pub(crate) fn memory_stats(context: &mut Context<'_>) -> Flow {
    let store = &context.server.replica.store;
    let usage = context.server.node.memory.usage();
    let keys = store.counts().live_keys as u64;
    let [dataset, total, peak] = [usage.keys, usage.total, usage.peak].map(|bytes| bytes as u64);
    let counts = [
        ("peak.allocated", peak),
        ("total.allocated", total),
        ("overhead.total", total.saturating_sub(dataset)),
        ("keys.count", keys),
        ("keys.bytes-per-key", dataset.checked_div(keys).unwrap_or(0)),
        ("dataset.bytes", dataset),
    ];
    let shares = [("dataset.percentage", percentage(dataset, total)), ("peak.percentage", percentage(total, peak))];
    let out = &mut context.batch.out;
    reply::map(out, context.state.protocol, counts.len() + shares.len());
    for (name, count) in counts {
        reply::bulk(out, name.as_bytes());
        reply::count(out, count);
    }
    for (name, share) in shares {
        reply::bulk(out, name.as_bytes());
        reply::double(out, context.state.protocol, share);
    }
    Flow::Next
}

#[expect(clippy::cast_precision_loss, reason = "no memory has 2^53 bytes")]
fn percentage(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { 100.0 * part as f64 / whole as f64 }
}

#[cfg(test)]
mod tests {
    use crate::testing::TestBench;

    #[test]
    fn the_dataset_is_the_sum_of_what_the_keys_use() {
        let mut bench = TestBench::single_node();
        assert!(bench.ask("MEMORY STATS").starts_with("*16\r\n"));
        bench.ask("MSET k v key a-longer-value");
        bench.ask("HELLO 3");
        let stats = bench.ask("MEMORY STATS").replace("\r\n", " ");
        for part in ["%8 ", "keys.count :2 ", "keys.bytes-per-key :72 ", "dataset.bytes :144 ", "peak.percentage ,"] {
            assert!(stats.contains(part), "no {part} in {stats}");
        }
    }
}
