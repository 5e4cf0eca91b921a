//! What a proposal does next when it competes for its keys: a plain function. `docs/internals/conflicts.md` has the reasons.

use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::timeouts::{CLAIM_PATIENCE_TIMEOUTS, STARVED_TIMEOUTS};

use super::attempts::Attempts;
use crate::coordinator::claims::QUICK_LOSSES_MAX;

/// A large transaction gets so many attempts, however long they take.
const LARGE_ATTEMPTS_MIN: usize = 8;
/// Quick updates that meet go to one proposer, where they share their rounds. Claims would only make them take turns, so they are
/// the last resort: it comes when the pause after a loss would reach its limit.
const LOSSES_MAX: u32 = 6;
/// A rival has this fraction of `request_timeout` to follow an assignment.
const RIVAL_DIVISOR: u32 = 4;

/// What a proposal does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::coordinator::update) enum Step {
    /// It makes an attempt, after a pause if it has just lost.
    Attempt,
    /// The same, and its keys are assigned to one proposer.
    Assign,
    /// Its updates go to this proposer.
    Move(NodeNumber),
    Claim,
    /// It waits for an older claim.
    Wait,
    /// Its updates return to their clients' nodes, which know their deadlines.
    Return,
}

/// What its updates are for. Earlier requests may depend on all but the first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Request,
    Decision,
    /// A refresh or a repair.
    Upkeep,
    Settling,
}

/// All that the next step depends on.
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct Situation<'a> {
    pub(super) role: Role,
    pub(super) is_slow: bool,
    pub(super) is_large: bool,
    pub(super) is_starved: bool,
    /// Whether it has keys that it has not claimed.
    pub(super) may_claim: bool,
    pub(super) attempts: &'a Attempts,
    pub(super) request_timeout: Duration,
}

/// When the next step is asked for.
#[derive(Clone, Copy)]
pub(super) enum Event {
    /// An attempt has ended without effect. Its keys may be `assigned` to another node, and another may have been its `rival`.
    Failed { has_lost: bool, time_used: Duration, assigned: Option<NodeNumber>, rival: Option<NodeNumber> },
    /// An attempt could begin, and no claim has one of its keys.
    Free,
    /// The same, but the oldest such claim has this `age`. It `holds_up` work that is queued behind it and finishes earlier requests.
    Claimed { age: Duration, is_older: bool, holds_up: bool, waited: Duration },
}

pub(super) fn next_step(situation: &Situation<'_>, event: Event) -> Step {
    let &Situation { role, is_slow, is_large, is_starved, may_claim, attempts, request_timeout } = situation;
    let is_heavy = is_slow || is_large;
    let losses_max = match attempts.is_rival_out_of_reach {
        _ if is_heavy => 0,
        true => QUICK_LOSSES_MAX,
        false => LOSSES_MAX,
    };
    // Updates wait for settling in any case.
    let keeps_losing = attempts.was_overtaken || is_starved || attempts.losses > losses_max && role != Role::Settling;
    let may_give_up = !is_large || attempts.count >= LARGE_ATTEMPTS_MIN;
    let (has_lost_often, patience) = (attempts.losses >= QUICK_LOSSES_MAX, request_timeout / RIVAL_DIVISOR);
    match event {
        Event::Failed { has_lost: true, time_used, .. } if may_give_up && time_used >= request_timeout => Step::Return,
        // A prepare that only needs force is repeated even if that is late.
        Event::Failed { time_used, .. } if may_give_up && time_used >= 2 * request_timeout => Step::Return,
        Event::Failed { has_lost: false, .. } => Step::Attempt,
        // At another proposer it would be a new request, without its claim.
        Event::Failed { .. } if attempts.is_rival_out_of_reach || attempts.has_claimed() && is_slow => Step::Attempt,
        // Plain writes would be in the way at any proposer, and a slow update would run once more.
        Event::Failed { .. } if attempts.was_overtaken || is_heavy || role == Role::Settling => Step::Attempt,
        // The first conflict may be one that a larger ballot ends.
        Event::Failed { assigned: Some(node), .. } if attempts.last_conflict.is_some() => Step::Move(node),
        // This rival has not followed the assignment. It may never leave a gap, but its queue is fair.
        Event::Failed { rival: Some(node), time_used, .. } if has_lost_often && time_used >= patience => {
            Step::Move(node)
        }
        Event::Failed { .. } => Step::Assign,
        _ if keeps_losing && may_claim && !is_on(Mutation::KeysAreNotClaimed) => Step::Claim,
        // The request of a decision has lost already.
        Event::Claimed { .. } if role == Role::Decision && !attempts.has_claimed() => Step::Claim,
        Event::Free | Event::Claimed { is_older: false, .. } => Step::Attempt,
        Event::Claimed { holds_up: false, .. } if role == Role::Request => Step::Wait,
        // The request of the claim may depend on this one. But decisions and refreshes could interrupt it without an end.
        Event::Claimed { age, waited, .. } => {
            let passes_starved = matches!(role, Role::Decision | Role::Upkeep)
                && age >= request_timeout * STARVED_TIMEOUTS
                && !is_on(Mutation::StarvedClaimIsPassed);
            let waits = (is_starved || passes_starved) && waited < request_timeout * CLAIM_PATIENCE_TIMEOUTS;
            if waits { Step::Wait } else { Step::Attempt }
        }
    }
}
