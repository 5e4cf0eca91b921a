//! Admission: work begins in the order of its arrival, while there is room for it.
//!
//! Each [`Admission`] has a queue of its own, so that no kind of work waits behind another one that depends on it.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// Decides how much work may be in flight: a plain state machine.
pub trait Room {
    /// What work asks for.
    type Amount: Copy;
    /// What it gives back at its end.
    type Charge: Copy;

    /// Counts work as in flight, if there is room for it.
    fn charge(&mut self, amount: Self::Amount) -> Option<Self::Charge>;
    /// Frees the capacity that `charge` has taken, once the work has ended.
    fn release(&mut self, charge: Self::Charge);
}

/// The work that is in flight, and that which waits.
pub struct Admission<R: Room = Limit>(Mutex<State<R>>);

struct State<R: Room> {
    room: R,
    waiting: VecDeque<(R::Amount, oneshot::Sender<Ticket<R>>)>,
}

/// Counts work as in flight until it is dropped.
pub struct Ticket<R: Room = Limit> {
    admission: Arc<Admission<R>>,
    charge: R::Charge,
}

impl<R: Room> Admission<R> {
    /// An empty queue that admits work while `room` has capacity for it.
    pub fn new(room: R) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State { room, waiting: VecDeque::new() })))
    }

    /// Lets work begin, unless it would have to wait.
    #[inline]
    pub fn try_enter(self: &Arc<Self>, amount: R::Amount) -> Option<Ticket<R>> {
        let mut state = self.0.lock();
        let charge = if state.waiting.is_empty() { state.room.charge(amount) } else { None };
        Some(self.ticket(charge?))
    }

    /// Waits until work may begin.
    ///
    /// # Panics
    /// Only on a bug: no waiter is removed from the queue without a ticket.
    pub async fn enter(self: &Arc<Self>, amount: R::Amount) -> Ticket<R> {
        let (sender, receiver) = oneshot::channel();
        self.change(|state| state.waiting.push_back((amount, sender)));
        receiver.await.expect("each waiter is let in")
    }

    /// Calls `read` with the capacity and its current use, while holding the lock.
    pub fn inspect<T>(&self, read: impl FnOnce(&R) -> T) -> T {
        read(&self.0.lock().room)
    }

    /// Changes the room, and lets in those that have room then.
    pub fn adjust(self: &Arc<Self>, adjust: impl FnOnce(&mut R)) {
        self.change(|state| adjust(&mut state.room));
    }

    #[inline]
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut State<R>)) {
        let mut state = self.0.lock();
        change(&mut state);
        if !state.waiting.is_empty() {
            self.let_in(state);
        }
    }

    /// Lets in all that have room at once. If each woke the next, their requests could not share messages.
    #[cold]
    fn let_in(self: &Arc<Self>, mut state: MutexGuard<'_, State<R>>) {
        let mut admitted = Vec::new();
        while let Some((amount, waiter)) = state.waiting.pop_front() {
            if waiter.is_closed() {
                continue;
            }
            let Some(charge) = state.room.charge(amount) else {
                state.waiting.push_front((amount, waiter));
                break;
            };
            admitted.push((waiter, self.ticket(charge)));
        }
        // The ticket of a waiter that leaves just now is dropped, which takes the lock.
        drop(state);
        for (waiter, ticket) in admitted {
            drop(waiter.send(ticket));
        }
    }

    fn ticket(self: &Arc<Self>, charge: R::Charge) -> Ticket<R> {
        Ticket { admission: Arc::clone(self), charge }
    }
}

impl<R: Room> Drop for Ticket<R> {
    fn drop(&mut self) {
        self.admission.adjust(|room| room.release(self.charge));
    }
}

/// Room of a fixed size.
pub struct Limit {
    max: u32,
    in_flight: u64,
    is_turn_taken: bool,
}

/// What work asks of a [`Limit`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// It begins when so much fits in.
    Known(u32),
    /// Its size is known only once it has begun. It begins while there is any room, and no other work does until it has been charged.
    Turn,
}

impl Limit {
    /// Larger work counts as the whole limit, so it runs alone.
    fn share(&self, size: usize) -> u32 {
        u32::try_from(size).unwrap_or(u32::MAX).min(self.max)
    }

    fn free(&self) -> u64 {
        u64::from(self.max).saturating_sub(self.in_flight)
    }
}

impl Room for Limit {
    type Amount = Share;
    type Charge = Share;

    fn charge(&mut self, share: Share) -> Option<Share> {
        match share {
            _ if self.is_turn_taken => return None,
            Share::Known(size) if u64::from(size) <= self.free() => self.in_flight += u64::from(size),
            Share::Turn if self.free() > 0 => self.is_turn_taken = true,
            Share::Known(_) | Share::Turn => return None,
        }
        Some(share)
    }

    fn release(&mut self, share: Share) {
        match share {
            Share::Known(size) => self.in_flight -= u64::from(size),
            Share::Turn => self.is_turn_taken = false,
        }
    }
}

impl Admission<Limit> {
    /// An empty queue that limits the total size of the work in flight to `max`.
    #[must_use]
    pub fn with_limit(max: u32) -> Arc<Self> {
        Self::new(Limit { max, in_flight: 0, is_turn_taken: false })
    }

    /// Waits until work of this size fits in.
    pub async fn enter_with(self: &Arc<Self>, size: usize) -> Ticket {
        self.enter(Share::Known(self.inspect(|limit| limit.share(size)))).await
    }

    /// Waits for the turn of work whose size is not known yet: behind the others, unless it has had the turn already.
    ///
    /// # Panics
    /// Only on a bug: no waiter is removed from the queue without a ticket.
    pub async fn wait_for_turn(self: &Arc<Self>, turn: Option<Ticket>) -> Ticket {
        let Some(turn) = turn else { return self.enter(Share::Turn).await };
        let (sender, receiver) = oneshot::channel();
        self.0.lock().waiting.push_front((Share::Turn, sender));
        drop(turn);
        receiver.await.expect("each waiter is let in")
    }

    /// Whether such work may begin now.
    pub fn admits(&self, turn: Option<&Ticket>) -> bool {
        let state = self.0.lock();
        let is_next = turn.is_some() || state.waiting.is_empty() && !state.room.is_turn_taken;
        is_next && state.room.free() > 0
    }

    /// Counts work that has begun, even beyond the limit.
    pub fn charge(self: &Arc<Self>, size: usize) -> Ticket {
        let limit = &mut self.0.lock().room;
        let size = limit.share(size);
        limit.in_flight += u64::from(size);
        self.ticket(Share::Known(size))
    }
}

impl Ticket<Limit> {
    /// Whether it takes no room.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.charge == Share::Known(0)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep, timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn work_of_a_known_size_begins_in_its_order_when_it_fits() {
        let (admission, began) = (Admission::with_limit(10), Instant::now());
        let work = async |size| {
            let _ticket = admission.enter_with(size).await;
            let waited = began.elapsed().as_secs();
            sleep(SECOND).await;
            waited
        };
        assert_eq!(tokio::join!(biased; work(4), work(5), work(2), work(1), work(1000), work(1)), (0, 0, 1, 1, 2, 3));
        assert_eq!(admission.inspect(Limit::free), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn work_of_an_unknown_size_begins_in_its_order_while_there_is_room() {
        let (admission, began) = (Admission::with_limit(10), Instant::now());
        let work = async |size| {
            let turn = admission.wait_for_turn(None).await;
            let _ticket = admission.charge(size);
            drop(turn);
            let waited = began.elapsed().as_secs();
            sleep(SECOND).await;
            waited
        };
        assert_eq!(tokio::join!(biased; work(1), work(10), work(100), work(1), work(1)), (0, 0, 1, 2, 2));
        assert!(admission.admits(None));
    }

    #[tokio::test(start_paused = true)]
    async fn the_holder_of_the_turn_stays_first_while_it_waits_for_more_room() {
        let admission = Admission::with_limit(10);
        let turn = admission.wait_for_turn(None).await;
        assert!(admission.admits(Some(&turn)) && !admission.admits(None));
        let ticket = admission.charge(10);
        let mut other = Box::pin(admission.wait_for_turn(None));
        assert!(timeout(SECOND, &mut other).await.is_err());
        let mut holder = Box::pin(admission.wait_for_turn(Some(turn)));
        assert!(timeout(SECOND, &mut holder).await.is_err());
        drop(ticket);
        assert!(timeout(SECOND, &mut other).await.is_err());
        drop(holder.await);
        other.await;
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_overtakes_a_waiter_and_one_that_leaves_holds_nobody_up() {
        let admission = Admission::with_limit(10);
        let ticket = admission.charge(9);
        let [mut left_early, mut left_late] = [2, 10].map(|size| Box::pin(admission.enter_with(size)));
        assert!(timeout(SECOND, &mut left_early).await.is_err() && timeout(SECOND, &mut left_late).await.is_err());
        assert!(admission.try_enter(Share::Known(1)).is_none());
        drop(left_early);
        drop(ticket);
        assert_eq!(admission.inspect(Limit::free), 0);
        drop(left_late);
        assert!(admission.try_enter(Share::Known(10)).is_some());
    }
}
