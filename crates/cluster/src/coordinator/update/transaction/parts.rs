//! Sends the parts of a large transaction, and renews its intents. `update/two_rounds/proposal/large.rs` decides what the parts are.

use std::sync::Arc;

use ringkv_base::util::task;
use tokio_util::task::AbortOnDropHandle;

use super::part_progress::PartProgress;
use crate::coordinator::Completion;
use crate::coordinator::batch::Batch;
use crate::coordinator::batch::operation_state::OperationState;
use crate::coordinator::update::UpdateEngine;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::proposer::renewals::keep_renewing;
use crate::coordinator::update::two_rounds::driver;
use crate::coordinator::update::two_rounds::proposal::{Parts, Proposal};
use crate::coordinator::writes::watermark_guard::WatermarkGuard;

/// Keeps the watermark below the ballot of a large transaction, and renews its intents, until it is dropped.
pub(in crate::coordinator::update) struct LargeAttempt<'a> {
    _guard: WatermarkGuard<'a>,
    _renewals: AbortOnDropHandle<()>,
}

impl<'a> LargeAttempt<'a> {
    /// Draws the ballot, and prepares all keys of a proposal. If a part is not confirmed, the attempt ends with a conflict.
    pub(in crate::coordinator::update) async fn prepare(proposal: &mut Proposal, engine: &'a UpdateEngine) -> Self {
        let coordinator = &engine.coordinator;
        let transaction = Arc::clone(proposal.transaction().expect("a large proposal is a transaction"));
        let (ballot, guard) = WatermarkGuard::with_new_version(coordinator);
        let ballot = *transaction.ballot.get_or_init(|| ballot);
        let renewals =
            AbortOnDropHandle::new(tokio::spawn(task::boxed(keep_renewing(Arc::clone(coordinator), ballot))));
        let cluster = ClusterView::of(&coordinator.replica);
        let mut parts = Parts::new(proposal, ballot, &cluster);
        while let Some(part) = parts.next_part(proposal, &cluster) {
            let mut operations = Vec::with_capacity(1 + part.positions.len());
            if let Some(intent) = part.intent {
                let keys = part.positions.iter().map(|&position| proposal.key_at(position).1.clone()).collect();
                operations.push(OperationState::part(PartProgress::new(Arc::clone(&transaction), intent, keys)));
            }
            if part.is_prepared {
                operations.extend(driver::prepares(coordinator, proposal, part.positions.iter().copied()));
            }
            let mut completions = Batch::run_step(coordinator, operations, true).await.into_iter();
            let confirmation = part.intent.and_then(|_| completions.next());
            if part.is_prepared {
                driver::step(engine, |context| parts.prepared(proposal, &part, completions, context));
            }
            if let Some(Completion::Noted(confirmation)) = confirmation {
                parts.noted(proposal, &part, confirmation);
            }
        }
        Self { _guard: guard, _renewals: renewals }
    }
}
