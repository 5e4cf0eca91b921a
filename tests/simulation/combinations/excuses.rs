//! The only reasons for which a client may get an error or wait long. The manual states each of them.

use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::plan::REQUEST_TIMEOUT_MS;

/// How long a bystander may wait while nothing fails or changes.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(REQUEST_TIMEOUT_MS);
/// How long it may wait otherwise. A failure has to be noticed, and its requests decided and repeated.
pub(super) const DISTURBED_WAIT_MAX: Duration = Duration::from_millis(5 * REQUEST_TIMEOUT_MS);
/// Nodes take this long at most to learn that a peer is no longer full.
const FULLNESS_LAG: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Excuse {
    /// This node is down, starts, joins, leaves or cannot write its log. Its own clients may fail.
    NodeIsDown(usize),
    /// The same for a node that runs, but that others may not reach. It may also miss a lock.
    NodeIsCutOff(usize),
    /// A link, a clock or another node is in trouble, but the quorums are up.
    Trouble,
    /// Messages between running nodes are lost or held. A replica may learn of a write only afterwards, and tell its
    /// clients then.
    LinkIsCut,
    /// The disk of this node hangs, and invalidations wait for it if replies do.
    DiskHangs(usize),
    /// A node is in trouble that the quorums need.
    NoQuorum,
    /// The members or the settings on which they agree change.
    ChangeOfMembers,
    /// Keys move to other hash tags.
    ChangeOfRules,
    /// The keys that can neither be evicted nor move to a disk nearly fill a node.
    FullMemory,
    /// A restore has the lock, or is taking or releasing it.
    Lock,
}

/// An excuse that has begun.
#[must_use]
pub(super) struct Begun(usize);

#[derive(Default)]
pub(super) struct Excuses(Mutex<Vec<(Excuse, Instant, Option<Instant>)>>);

/// A request that needs an excuse.
pub(super) struct Complaint {
    pub(super) node: usize,
    pub(super) times: RangeInclusive<Instant>,
    pub(super) request: String,
    pub(super) grievance: Grievance,
}

#[derive(Debug)]
pub(super) enum Grievance {
    /// The text of an error, or `None` if the connection was closed.
    Error(Option<String>),
    Wait(Duration),
    /// A tracking client has held a replaced value for so long.
    LateInvalidation(Duration),
    /// A subscriber's connection was closed.
    ClosedSubscriber,
    /// Its node lacks an acknowledged change of a user or a library.
    MissingChange,
    /// It was served although the cluster was locked.
    ServedDespiteLock,
}

impl Grievance {
    /// The first error among these replies, or the end of the connection.
    pub(super) fn of_replies(replies: &[Option<String>]) -> Option<Self> {
        let failure = replies.iter().find(|reply| reply.as_ref().is_none_or(|text| error_in(text).is_some()))?;
        Some(Self::Error(failure.as_deref().and_then(error_in).map(str::to_owned)))
    }

    pub(super) fn of_wait(wait: Duration) -> Option<Self> {
        (wait > WAIT_MAX).then_some(Self::Wait(wait))
    }

    pub(super) fn of_invalidation(wait: Duration) -> Option<Self> {
        (wait > WAIT_MAX).then_some(Self::LateInvalidation(wait))
    }

    pub(super) fn title(&self) -> &'static str {
        match self {
            Self::Error(Some(error)) if error.contains("OOM") => "a client gets OOM although there is room",
            Self::Error(_) => "a client gets an error although a quorum is up",
            Self::Wait(_) => "a bystander waits",
            Self::LateInvalidation(_) => "an invalidation is late",
            Self::ClosedSubscriber => "a subscriber is closed although no link is cut",
            Self::MissingChange => "a node lacks an acknowledged change",
            Self::ServedDespiteLock => "a locked cluster serves a client",
        }
    }
}

impl Excuses {
    pub(super) fn begin(&self, excuse: Excuse) -> Begun {
        let mut all = self.0.lock().unwrap();
        all.push((excuse, Instant::now(), None));
        Begun(all.len() - 1)
    }

    #[expect(clippy::needless_pass_by_value, reason = "an excuse ends only once")]
    pub(super) fn end(&self, begun: Begun) {
        self.0.lock().unwrap()[begun.0].2 = Some(Instant::now());
    }

    /// Lets an excuse hold while `work` runs.
    pub(super) async fn during<T>(&self, excuse: Excuse, work: impl Future<Output = T>) -> T {
        let begun = self.begin(excuse);
        let result = work.await;
        self.end(begun);
        result
    }

    /// Those that have held at any of these times.
    pub(super) fn at(&self, times: &RangeInclusive<Instant>) -> Vec<Excuse> {
        let overlaps = |excuse: Excuse, began: Instant, ended: Option<Instant>| {
            let lag = if excuse == Excuse::FullMemory { FULLNESS_LAG } else { Duration::ZERO };
            began <= *times.end() + lag && ended.is_none_or(|ended| ended + lag >= *times.start())
        };
        let all = self.0.lock().unwrap();
        all.iter().filter(|&&(excuse, began, ended)| overlaps(excuse, began, ended)).map(|entry| entry.0).collect()
    }

    pub(super) fn holds_now(&self, excuse: Excuse) -> bool {
        self.at(&(Instant::now()..=Instant::now())).contains(&excuse)
    }

    /// Whether the clients of a node may have failed at any of these times.
    pub(super) fn may_lack_quorum(&self, node: usize, times: &RangeInclusive<Instant>) -> bool {
        let reasons = [Excuse::NodeIsCutOff(node), Excuse::NodeIsDown(node), Excuse::NoQuorum];
        self.at(times).iter().any(|excuse| reasons.contains(excuse))
    }

    pub(super) fn cover(&self, complaint: &Complaint) -> bool {
        let excuses = self.at(&complaint.times);
        let has = |excuse| excuses.contains(&excuse);
        let may_fail = self.may_lack_quorum(complaint.node, &complaint.times);
        let is_disturbed = excuses.iter().any(|&excuse| excuse != Excuse::FullMemory);
        let may_take = |wait: Duration| is_disturbed && wait <= DISTURBED_WAIT_MAX;
        match &complaint.grievance {
            Grievance::ServedDespiteLock => has(Excuse::NodeIsCutOff(complaint.node)),
            Grievance::Error(Some(error)) if error.contains("OOM") => has(Excuse::FullMemory),
            Grievance::Error(_) => may_fail || has(Excuse::Lock),
            Grievance::ClosedSubscriber => may_fail || has(Excuse::LinkIsCut),
            Grievance::MissingChange => {
                has(Excuse::NodeIsCutOff(complaint.node))
                    || has(Excuse::LinkIsCut)
                    || has(Excuse::DiskHangs(complaint.node))
            }
            Grievance::Wait(wait) => may_fail || may_take(*wait),
            Grievance::LateInvalidation(wait) => {
                has(Excuse::LinkIsCut) || has(Excuse::DiskHangs(complaint.node)) || may_take(*wait)
            }
        }
    }
}

/// The first error in a reply, which may be that of EXEC.
pub(super) fn error_in(reply: &str) -> Option<&str> {
    reply.lines().find(|line| line.starts_with('-'))
}
