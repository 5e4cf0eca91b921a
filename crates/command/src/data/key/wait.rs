//! WAIT and WAITAOF.
//!
//! WAIT counts as Redis does: the replicas that hold everything this connection has written, less one, so N-1 at most.
//! If the cluster has more than N nodes, each key has its own replicas, and the reply is the number for the slot with
//! the fewest.

use std::time::Duration;

use ringkv_base::codec::reply;
use tokio::time::Instant;

use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::batch::RequestBatch;
use crate::request::context::{Context, Flow, WaitRequest};
use crate::server::Server;

/// WAIT numreplicas timeout.
pub(crate) fn parse(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    parse_from(context, 1, None)
}

/// WAITAOF numlocal numreplicas timeout.
pub(crate) fn parse_durable(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let is_local = match parse_i64(context.request.arg(1)).ok_or(CommandError::NotAnInteger)? {
        0 => false,
        1 => true,
        _ => return Err(CommandError::text("ERR value is out of range, value must between 0 and 1")),
    };
    if parse_i64(context.request.arg(2)).is_none_or(i64::is_negative) {
        return Err(CommandError::text("ERR value is out of range, must be positive"));
    }
    let flow = parse_from(context, 2, Some(is_local))?;
    if is_local && !context.server.node.persistence.disk().is_some_and(|disk| disk.config().appendonly) {
        return Err(CommandError::text("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."));
    }
    Ok(flow)
}

/// Parses the number of replicas, which is the argument `first`, and the timeout.
fn parse_from(context: &Context<'_>, first: usize, local_disk: Option<bool>) -> Result<Flow, CommandError> {
    let replicas = parse_i64(context.request.arg(first)).ok_or(CommandError::NotAnInteger)?;
    let timeout_ms = parse_i64(context.request.arg(first + 1)).ok_or(CommandError::TimeoutNotAnInteger)?;
    let timeout_ms = u64::try_from(timeout_ms).map_err(|_| CommandError::TimeoutNegative)?;
    let timeout = (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms));
    Ok(Flow::Wait(Box::new(WaitRequest { replicas: u64::try_from(replicas).unwrap_or_default(), timeout, local_disk })))
}

/// Waits as `request` says, and appends the reply to the batch.
pub async fn wait(server: &Server, request: WaitRequest, batch: &mut RequestBatch) {
    // A deadline beyond the range of the clock is none.
    let deadline = request.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    if let Some(is_local) = request.local_disk {
        let (local, others) =
            server.coordinator.wait_until_durable(&batch.written_slots, (is_local, request.replicas), deadline).await;
        reply::array(&mut batch.out, 2);
        reply::integer(&mut batch.out, local.into());
        return reply::integer(&mut batch.out, others.into());
    }
    let held = server.coordinator.wait(&mut batch.written_slots, request.replicas, deadline).await;
    reply::integer(&mut batch.out, held.into());
}

/// Appends the reply to a script. Its writes take effect when it has ended, so no replica and no disk holds them yet.
pub(crate) fn reply_in_script(request: &WaitRequest, out: &mut Vec<u8>) {
    if request.local_disk.is_some() {
        reply::array(out, 2);
        reply::integer(out, 0);
    }
    reply::integer(out, 0);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBench;

    #[test]
    fn arguments_are_read_as_redis_reads_them() {
        let mut bench = TestBench::single_node();
        // Recorded from redis-server 7.0.15.
        for (request, text) in [
            ("WAIT", "ERR wrong number of arguments for 'wait' command"),
            ("WAIT 0", "ERR wrong number of arguments for 'wait' command"),
            ("WAIT a 0", "ERR value is not an integer or out of range"),
            ("WAIT 0 a", "ERR timeout is not an integer or out of range"),
            ("WAIT 0 99999999999999999999", "ERR timeout is not an integer or out of range"),
            ("WAIT 0 -1", "ERR timeout is negative"),
        ] {
            assert_eq!(bench.ask(request), format!("-{text}\r\n"), "{request}");
        }
        let wait_flow = |replicas, timeout_ms: Option<u64>| {
            Flow::Wait(Box::new(WaitRequest {
                replicas,
                timeout: timeout_ms.map(Duration::from_millis),
                local_disk: None,
            }))
        };
        assert_eq!(bench.ask_with_flow("WAIT -1 0").1, wait_flow(0, None));
        assert_eq!(bench.ask_with_flow("WAIT 2 100").1, wait_flow(2, Some(100)));
    }

    #[tokio::test]
    async fn a_key_without_other_replicas_has_none() {
        let bench = TestBench::single_node();
        let mut batch = RequestBatch::default();
        wait(
            &bench.server,
            WaitRequest { replicas: 1, timeout: Some(Duration::from_millis(1)), local_disk: None },
            &mut batch,
        )
        .await;
        assert_eq!(batch.out, b":0\r\n");
    }
}
