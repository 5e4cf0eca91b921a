//! Which samples make a node slow, and for how long.

use super::*;

const ROUND: Duration = Duration::from_millis(250);

/// The delays by processor, disk and link, in milliseconds.
fn sample(millis: [u64; 3]) -> Sample {
    let [processor, disk, link] = millis.map(Duration::from_millis);
    Sample { processor, disk, link, activity: Activity::Light }
}

struct TestNode {
    detector: Detector,
    baseline: Baseline,
    now: Instant,
}

impl TestNode {
    fn new(members: usize, peak_millis: &[u64]) -> Self {
        let peak_delays = peak_millis.iter().copied().map(Duration::from_millis).collect();
        let baseline = Baseline { peak_delays, members, request_timeout: Duration::from_secs(1) };
        Self { detector: Detector::default(), baseline, now: Instant::now() }
    }

    fn of_three() -> Self {
        Self::new(3, &[1, 1])
    }

    fn add(&mut self, count: usize, sample: Sample) -> Option<SlowCause> {
        for _ in 0..count {
            self.now += ROUND;
            self.detector.add(sample, self.baseline.clone(), self.now);
        }
        self.detector.slowness().map(|slowness| slowness.cause)
    }

    /// Makes the node slow. Returns for how many seconds it stays so after it was last late.
    fn hold_seconds(&mut self) -> u64 {
        self.add(WINDOW, sample([200, 0, 0]));
        self.add(WINDOW - FREQUENT_SAMPLES, Sample::default());
        let late_at = self.now;
        while self.add(1, Sample::default()).is_some() {}
        (self.now - late_at).as_secs()
    }
}

#[test]
fn the_cause_is_the_first_that_explains_the_delay() {
    for (millis, expected) in [
        ([24, 24, 24], None),
        ([100, 200, 200], Some(SlowCause::Processor)),
        ([1, 500, 800], Some(SlowCause::Disk)),
        ([1, 5, 25], Some(SlowCause::Link)),
    ] {
        assert_eq!(TestNode::of_three().add(WINDOW, sample(millis)), expected, "{millis:?}");
    }
}

#[test]
fn only_a_node_that_is_much_later_than_a_majority_is_slow() {
    for (members, peaks, is_slow) in [
        (1, &[][..], false),
        (2, &[1], false),
        (3, &[1], false),
        (3, &[100, 100], false),
        (3, &[1, 26], false),
        (3, &[1, 25], true),
        (3, &[u64::MAX, u64::MAX], false),
        (4, &[1, 1, 100], false),
        (5, &[1, 100, 1, 100], false),
        (5, &[1, 100, 1, 1], true),
    ] {
        let cause = TestNode::new(members, peaks).add(WINDOW, sample([0, 0, 100]));
        assert_eq!(cause.is_some(), is_slow, "{members} members, {peaks:?}");
    }
}

#[test]
fn a_longer_timeout_allows_longer_delays() {
    let mut node = TestNode::of_three();
    node.baseline.request_timeout = Duration::from_secs(4);
    assert_eq!(node.add(WINDOW, sample([0, 0, 99])), None);
    assert_eq!(node.add(WINDOW, sample([0, 0, 100])), Some(SlowCause::Link));
}

#[test]
fn rare_pauses_make_no_node_slow_however_long_they_are() {
    let mut node = TestNode::of_three();
    for _ in 0..100 {
        assert_eq!(node.add(1, sample([60_000, 0, 0])), None);
        node.add(2, Sample::default());
    }
}

#[test]
fn delays_that_its_own_work_explains_make_no_node_slow() {
    for (activity, millis, expected) in [
        (Activity::Busy, [100, 0, 300], None),
        (Activity::Busy, [2, 0, 300], Some(SlowCause::Link)),
        (Activity::Copying, [2, 300, 300], None),
    ] {
        assert_eq!(TestNode::of_three().add(WINDOW, Sample { activity, ..sample(millis) }), expected, "{activity:?}");
    }
}

#[test]
fn a_slow_node_has_to_get_below_half_of_the_limit() {
    let mut node = TestNode::of_three();
    assert!(node.add(FREQUENT_SAMPLES, sample([25, 0, 0])).is_some());
    assert!(node.add(1000, sample([13, 0, 0])).is_some());
    assert!(node.add(100, sample([12, 0, 0])).is_none());
}

#[test]
fn the_stated_delay_ignores_a_small_improvement() {
    let mut node = TestNode::of_three();
    for (millis, expected) in [(100, 100), (500, 500), (200, 500), (100, 100)] {
        node.add(WINDOW, sample([0, millis, 0]));
        assert_eq!(node.detector.slowness().unwrap().delay, Duration::from_millis(expected));
    }
}

#[test]
fn each_relapse_doubles_the_time_until_the_node_has_long_been_well() {
    let mut node = TestNode::of_three();
    assert_eq!([(); 8].map(|()| node.hold_seconds()), [15, 30, 60, 120, 240, 480, 960, 960]);
    node.now += HOLD_MAX;
    assert_eq!(node.hold_seconds(), 15);
}
