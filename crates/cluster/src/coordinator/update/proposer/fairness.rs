//! Lets a proposal claim its keys, and wait for older claims, between two attempts (`coordinator/claims`).

use ringkv_base::util::phases::Phase;
use tokio::time::Instant;

use super::renewals::report_progress;
use crate::coordinator::claims::RenewedClaim;
use crate::coordinator::update::UpdateEngine;
use crate::coordinator::update::two_rounds::driver;
use crate::coordinator::update::two_rounds::proposal::{Proposal, Step};

/// Claims and waits for as long as the proposal asks for that. This time does not count toward its time limit.
pub(super) async fn await_turn(engine: &UpdateEngine, proposal: &mut Proposal) {
    let coordinator = &engine.coordinator;
    let began = Instant::now();
    proposal.begin_wait(Phase::Conflicts);
    proposal.leave_open_keys();
    loop {
        let finishing_is_queued = engine.queues.finishing_is_queued();
        let Some((step, age)) = driver::step(engine, |context| proposal.next_step(context)) else { break };
        if step == Step::Claim {
            tracing::debug!(keys = proposal.key_count(), "an update claims its keys");
            let renewed = proposal.claim.take().unwrap_or_else(|| RenewedClaim::new(coordinator, age));
            renewed.claim.set_keys(&mut proposal.key_names());
            // A write that arrives late would cost a slow update a whole run.
            renewed.claim.confirm(proposal.is_slow()).await;
            proposal.claim = Some(renewed);
            proposal.note_claim();
            continue;
        }
        let Some(change) = coordinator.claims.next_change(&mut proposal.key_names(), age) else { break };
        tokio::select! {
            biased;
            () = change => {}
            () = finishing_is_queued => {}
        }
        report_progress(coordinator, began.elapsed());
    }
    proposal.extend_time_limit(began.elapsed());
}
