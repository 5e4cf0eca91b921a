//! Keeps commands that go through many elements or bytes from the threads that serve clients.
//!
//! A handler announces such work before it does it. If that would take more than about a millisecond, its run is
//! interrupted and repeated on another thread. Values never change, so that thread needs no lock.

use ringkv_cluster::handler::{Interruption, UpdateContext};

use crate::errors::CommandError;

/// What a handler is about to do.
#[derive(Clone, Copy)]
pub(crate) enum Work {
    /// To look up, insert, remove or sort so many elements.
    Elements(usize),
    /// To compare so many neighbouring elements with one string.
    Comparisons(usize),
    /// To encode or decode so many bytes.
    Bytes(usize),
    /// To copy, combine or search so many bytes of a string.
    Pass(usize),
    /// So many steps of about a nanosecond, such as those of matching a pattern.
    Steps(usize),
}

/// The most comparisons that are quick.
pub(crate) const QUICK_COMPARISONS: usize = 100_000;
const QUICK_ELEMENTS: usize = 5000;
pub(crate) const QUICK_STEPS: usize = 1 << 20;
const QUICK_BYTES: usize = 512 << 10;
pub(crate) const QUICK_PASS_BYTES: usize = 2 << 20;

impl Work {
    /// What it takes to store or look up the arguments of a command.
    #[inline]
    pub(crate) fn of_arguments(args: &[&[u8]]) -> Self {
        match args.len() {
            count if count > QUICK_ELEMENTS => Self::Elements(count),
            _ => Self::Pass(args.iter().map(|word| word.len()).sum()),
        }
    }

    /// Whether a thread that serves clients may do it.
    #[inline]
    pub(crate) fn is_quick(self) -> bool {
        match self {
            Self::Elements(count) => count <= QUICK_ELEMENTS,
            Self::Comparisons(count) => count <= QUICK_COMPARISONS,
            Self::Bytes(count) => count <= QUICK_BYTES,
            Self::Pass(count) => count <= QUICK_PASS_BYTES,
            Self::Steps(count) => count <= QUICK_STEPS,
        }
    }

    /// Fails if the run has to be repeated on another thread. No client gets this error.
    #[inline]
    pub(crate) fn announce(self, context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
        if self.is_quick() || !context.must_be_quick() {
            return Ok(());
        }
        Err(interrupt(context))
    }
}

/// Ends the run without effect. No client gets this error.
#[cold]
pub(crate) fn interrupt(context: &mut UpdateContext<'_>) -> CommandError {
    context.interruption = Some(Interruption::TooSlow);
    CommandError::text("ERR the command needs a thread of its own")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Flow;
    use crate::request::batch::RequestBatch;
    use crate::testing::TestBench;

    /// Whether a single node carries out a command while it is dispatched.
    fn is_quick(bench: &mut TestBench, request: &str) -> bool {
        let mut batch = RequestBatch::default();
        !matches!(bench.dispatch(request, &mut batch), Flow::Defer(_)) && !batch.has_pending()
    }

    /// Whether a single node carries out a command in a transaction while EXEC is dispatched.
    fn is_quick_in_transaction(bench: &mut TestBench, request: &str) -> bool {
        bench.ask_pipelined(&["MULTI", request]);
        is_quick(bench, "EXEC")
    }

    #[test]
    fn work_that_is_a_product_of_two_lengths_leaves_the_thread() {
        let mut bench = TestBench::single_node();
        let numbers: String = (0..100).flat_map(|number| [" ".to_owned(), number.to_string()]).collect();
        let (long, wildcards) = ("a".repeat(30_000), "?".repeat(3000));
        bench.ask_pipelined(&[
            &format!("SADD s{numbers}"),
            "PFADD p a",
            &format!("SET k {long}"),
            &format!("SADD l {long}"),
        ]);
        for number in 0..20 {
            bench.ask(&format!("ZADD z 0 {number}{long}"));
        }
        let slow = [
            format!("SINTER{}", " s".repeat(100)),
            format!("SDIFF{}", " s".repeat(100)),
            format!("SUNION{}", " l".repeat(100)),
            format!("ZINTERCARD 100{}", " s".repeat(100)),
            format!("SORT s{}", " GET #".repeat(100)),
            format!("PFCOUNT{}", " p".repeat(100)),
            "ZRANGESTORE copy z 0 -1".to_owned(),
            format!("SSCAN l 0 MATCH *{wildcards}b*"),
        ];
        for request in &slow {
            assert!(!is_quick(&mut bench, request) && !is_quick_in_transaction(&mut bench, request), "{request:.40}");
        }
        for request in ["LCS k k", &format!("MGET{}", " k".repeat(100))] {
            assert!(!is_quick_in_transaction(&mut bench, request), "{request:.40}");
        }
        for request in ["SINTER s s", "SORT s GET #", "PFCOUNT p p", "SSCAN l 0 MATCH *a?b*", "MGET k k"] {
            assert!(is_quick_in_transaction(&mut bench, request), "{request}");
        }
    }

    #[test]
    fn a_pass_over_many_pending_entries_leaves_the_thread() {
        let mut bench = TestBench::single_node();
        bench.ask("XGROUP CREATE x g 0 MKSTREAM");
        for _ in 0..6 {
            bench.ask_pipelined(&["XADD x * f v"; QUICK_ELEMENTS / 5]);
            bench.ask("XREADGROUP GROUP g c STREAMS x >");
        }
        let slow = [
            "XPENDING x g IDLE 99999 - + 1",
            "XAUTOCLAIM x g d 99999 0 COUNT 1000",
            "XREADGROUP GROUP g c STREAMS x 0",
            "XGROUP DELCONSUMER x g c",
        ];
        for request in slow {
            assert!(!is_quick(&mut bench, request), "{request}");
        }
        assert!(is_quick(&mut bench, "XPENDING x g - + 10") && is_quick(&mut bench, "XAUTOCLAIM x g d 0 0"));
    }

    #[test]
    fn a_pipeline_ends_its_batch_when_its_turn_is_over() {
        let (mut bench, mut batch) = (TestBench::single_node(), RequestBatch::default());
        batch.timer.set_turn(std::time::Duration::ZERO);
        let flows = ["LPOS l a", "GET k", "MULTI", "INCR n", "EXEC"].map(|request| bench.dispatch(request, &mut batch));
        assert_eq!(flows, [Flow::EndBatch, Flow::Next, Flow::Next, Flow::Next, Flow::EndBatch]);
    }

    #[test]
    fn patterns_that_no_thread_should_match_are_refused() {
        let mut bench = TestBench::single_node();
        let complex = format!("*{}*", "?".repeat(2000));
        for command in ["PSUBSCRIBE a", "PUBSUB CHANNELS"] {
            assert!(bench.ask(&format!("{command} {complex}")).starts_with("-ERR the pattern is too complex"));
        }
        assert!(bench.ask(&format!("PSUBSCRIBE *{}*", "a".repeat(2000))).starts_with("*3"));
    }

    #[test]
    fn no_long_pass_over_a_string_and_no_long_list_of_arguments_runs_under_a_lock() {
        let mut bench = TestBench::single_node();
        assert!(is_quick(&mut bench, &format!("SETRANGE long {} x", QUICK_PASS_BYTES - 1)));
        for request in ["BITCOUNT long", "GETRANGE long 5 9", "GETBIT long 5", "SETBIT long 0 1", "SADD set a b"] {
            assert!(is_quick(&mut bench, request), "{request}");
        }
        let (grow, many) = (format!("SETBIT long {} 1", 16 * QUICK_PASS_BYTES), " a".repeat(QUICK_ELEMENTS));
        let slow =
            ["APPEND block x", "SETRANGE new 3000000 x", "BITFIELD long SET u8 40000000 1", "BITOP OR new long long"];
        bench.ask("BITOP NOT block long");
        for request in slow.into_iter().chain([&*grow, &format!("SADD set{many}")]) {
            assert!(!is_quick(&mut bench, request), "{request:.40}");
        }
        assert_eq!(bench.ask("STRLEN long"), format!(":{QUICK_PASS_BYTES}\r\n"));
    }
}
