//! Ends sessions from outside: a single one, for example by CLIENT KILL, or all when the server stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::CancellationToken;

/// A [`CancellationToken`] that a session can check before and after every request: checking the original locks a list,
/// while this one only loads two flags.
#[derive(Clone, Debug, Default)]
pub struct KillToken {
    token: CancellationToken,
    /// Set before the token is cancelled, so that a task woken by the token finds the flag set.
    is_killed: Arc<AtomicBool>,
    /// The flag of the parent, which also ends this token's session.
    parent: Option<Arc<AtomicBool>>,
}

impl KillToken {
    /// Creates a token that is killed together with this one, or alone. This token must not be a child itself.
    #[must_use]
    pub(crate) fn child(&self) -> Self {
        debug_assert!(self.parent.is_none(), "a child looks at its parent's flag alone");
        Self { token: self.token.child_token(), is_killed: Arc::default(), parent: Some(Arc::clone(&self.is_killed)) }
    }

    /// Kills this token and its children. Tasks that wait for it are woken, now or when they begin to wait.
    pub fn kill(&self) {
        self.is_killed.store(true, Ordering::Release);
        self.token.cancel();
    }

    /// Whether this token or its parent was killed.
    #[must_use]
    #[inline]
    pub fn is_killed(&self) -> bool {
        let is_set = |flag: &AtomicBool| flag.load(Ordering::Acquire);
        is_set(&self.is_killed) || self.parent.as_deref().is_some_and(is_set)
    }

    /// Waits until this token or its parent is killed.
    pub async fn killed(&self) {
        self.token.cancelled().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_child_is_killed_alone_or_with_its_parent() {
        let parent = KillToken::default();
        let (one, other) = (parent.child(), parent.child());
        one.kill();
        one.killed().await;
        assert_eq!([&one, &other, &parent].map(KillToken::is_killed), [true, false, false]);

        parent.kill();
        other.killed().await;
        assert!(other.is_killed() && parent.is_killed() && parent.child().is_killed());
    }

    #[tokio::test]
    async fn a_waiting_task_is_woken_and_finds_the_token_killed() {
        let parent = KillToken::default();
        let child = parent.child();
        let waiting = tokio::spawn({
            let child = child.clone();
            async move {
                child.killed().await;
                child.is_killed()
            }
        });
        tokio::task::yield_now().await;
        parent.kill();
        assert!(waiting.await.unwrap());
    }
}
