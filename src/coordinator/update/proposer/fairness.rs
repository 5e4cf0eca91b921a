//! Lets a proposal claim its keys, and wait for older claims, between two attempts (`coordinator/claims`).

use tokio::time::Instant;

use super::renewals::report_progress;
use crate::coordinator::claims::RenewedClaim;
use crate::coordinator::deadline::clock_before;
use crate::coordinator::update::UpdateEngine;
use crate::coordinator::update::two_rounds::proposal::Proposal;
use crate::mutation::{Mutation, is_on};
use crate::timeouts::{CLAIM_PATIENCE_TIMEOUTS, STARVED_TIMEOUTS};
use crate::util::phases::Phase;
use crate::version::Version;

/// Whether the next attempt of a proposal has to be preceded by [`await_turn`].
pub(super) fn must_await_turn(engine: &UpdateEngine, proposal: &Proposal) -> bool {
    needs_claim(engine, proposal)
        || engine.coordinator.claims.hold_up(proposal.key_names(), proposal.priority.age)
            && (heeds_claims(engine, proposal) || becomes_patient(engine, proposal))
}

/// The request of a claim may depend on work that finishes earlier ones. So neither that waits, nor what it is queued behind.
/// The exception is a [patient](becomes_patient) proposal.
fn heeds_claims(engine: &UpdateEngine, proposal: &Proposal) -> bool {
    !proposal.finishes_others()
        && (!engine.queues.hold_up_finishing(proposal.key_names()) || is_on(Mutation::DecisionWaitsBehindClaim))
        || proposal.priority.patient_until.is_some_and(|until| Instant::now() < until)
}

/// Whether it begins to wait, for a limited time, even for claims that may depend on it. It does if it is starved, or else
/// if it would pass the claim of a starved request. Decisions and refreshes could interrupt that without an end.
fn becomes_patient(engine: &UpdateEngine, proposal: &Proposal) -> bool {
    let UpdateEngine { coordinator, replica, .. } = engine;
    let passes_starved_claim = || {
        let time = clock_before(replica, replica.config.request_timeout() * STARVED_TIMEOUTS);
        let starved_age = Version::new(time, replica.number, replica.incarnation());
        coordinator.claims.hold_up(proposal.key_names(), Some(starved_age)) && !is_on(Mutation::StarvedClaimIsPassed)
    };
    proposal.priority.patient_until.is_none()
        && (proposal.starved_since().is_some()
            || proposal.finishes_others() && !proposal.settles() && passes_starved_claim())
}

/// A decision that meets a claim makes one of its own, since its request has lost already.
fn needs_claim(engine: &UpdateEngine, proposal: &Proposal) -> bool {
    proposal.needs_claim()
        || proposal.priority.claim.is_none()
            && proposal.oldest_doubt().is_some()
            && engine.coordinator.claims.hold_up(proposal.key_names(), None)
}

/// Claims its keys if it has lost, and waits until no older claim has one of them. That time does not count toward its time limit.
pub(super) async fn await_turn(engine: &UpdateEngine, proposal: &mut Proposal) {
    let (UpdateEngine { coordinator, replica, .. }, began) = (engine, Instant::now());
    let lost_at = proposal.oldest_doubt().map(Version::hlc).into_iter().chain(proposal.starved_since()).min();
    let earlier_age = lost_at.map(|time| Version::new(time, replica.number, replica.incarnation()));
    let age = *proposal.priority.age.get_or_insert_with(|| earlier_age.unwrap_or_else(|| replica.next_id()));
    proposal.begin_wait(Phase::Conflicts);
    proposal.leave_open_keys();
    if needs_claim(engine, proposal) {
        tracing::debug!(keys = proposal.key_count(), "an update claims its keys");
        let renewed = proposal.priority.claim.take().unwrap_or_else(|| RenewedClaim::new(coordinator, age));
        renewed.claim.set_keys(&mut proposal.key_names());
        // A write that arrives late would cost a slow update a whole run.
        renewed.claim.confirm(proposal.is_slow()).await;
        proposal.note_claim(renewed);
    }
    if becomes_patient(engine, proposal) {
        let patience = replica.config.request_timeout() * CLAIM_PATIENCE_TIMEOUTS;
        proposal.priority.patient_until = Some(Instant::now() + patience);
    }
    loop {
        let finishing_is_queued = engine.queues.finishing_is_queued();
        if !heeds_claims(engine, proposal) {
            break;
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
