//! One trial: takes random steps, and lets the nodes do all that they can after each.

use std::sync::Arc;

use super::clients::{Clients, Connection};
use super::faults::{Fault, Faults};
use super::holds::{self, Holds, Odds};
use super::requests::{Request, Workload};
use crate::checker::Violation;
use crate::checker::one_redis::{Command, Form};
use crate::support::cluster::TestCluster;
use crate::support::cluster::members::tags;
use crate::support::rng::SeededRng;

/// After so many steps, all messages arrive.
const STEPS_MAX: usize = 40;
/// How often the keys are read amid the requests, at most.
const READS_MAX: usize = 3;
/// After so many calls of a script that write nothing, the next one is tried as a read.
const CALLS_BEFORE_READ: usize = 4;
/// Where rounds overlap, so many of a hundred trials have busy keys.
const BUSY_PERCENT: u64 = 50;
/// Before a trial, each clock is set ahead, so that they differ by less than this.
const SKEW_MS_MAX: u64 = 20;
/// Messages that are held for longer than this fraction of `request_timeout` may cause errors.
const HARMLESS_HOLD_DIVISOR: u64 = 10;

#[derive(Clone, Copy)]
enum Step {
    /// A client sends its next pipeline.
    Send,
    /// Further clients read the keys.
    Read,
    /// A held message arrives.
    Release,
    /// Time passes, so that nodes stop waiting for held messages.
    Wait,
    Fault,
}

pub(super) struct Trial<'a> {
    cluster: &'a TestCluster,
    holds: &'a Holds,
    number: u32,
    rng: SeededRng,
    /// The rules for hash tags to which the cluster changes meanwhile.
    rules: Option<&'a str>,
    clients: Clients,
    initial: Vec<Command>,
    /// Whether its keys are assigned to one proposer, as busy keys are.
    is_busy: bool,
    /// What has still to be sent, with the connection if there is one already.
    unsent: Vec<(Request, Option<Connection>)>,
    reads_left: usize,
    waits_left: usize,
    faults: &'a mut Faults,
    /// For how long any channel was held.
    held_ms: u64,
}

impl<'a> Trial<'a> {
    pub(super) fn new(
        cluster: &'a Arc<TestCluster>,
        holds: &'a Holds,
        faults: &'a mut Faults,
        (number, rules): (u32, Option<&'a str>),
        mut rng: SeededRng,
    ) -> Self {
        let overlaps = cluster.node(cluster.running()[0]).replica().fast_paths.overlap_after.is_zero();
        let is_busy = overlaps && rng.happens(BUSY_PERCENT);
        let Workload { initial, requests, reads } = Workload::draw(number, rules.is_none(), is_busy, &mut rng);
        Self {
            cluster,
            holds,
            number,
            rules,
            clients: Clients::new(cluster, reads),
            initial,
            is_busy,
            unsent: requests.into_iter().map(|request| (request, None)).collect(),
            reads_left: READS_MAX,
            waits_left: rng.pick(&[0, 0, 0, 1, 3]),
            faults,
            held_ms: 0,
            rng,
        }
    }

    /// Runs and checks the trial. Returns the clients for a later check.
    pub(super) async fn run(mut self) -> Result<Clients, Violation> {
        if let Some(fault) = &self.faults.present {
            self.clients.log(format!("left from an earlier trial: {fault:?}"));
        }
        for write in std::mem::take(&mut self.initial) {
            self.clients.send(write, &mut self.rng);
        }
        self.clients.finish().await?;
        self.repeat_reading_scripts();
        self.cluster.sleep_ms(1).await;
        self.set_clocks();
        if let Some(rules) = self.rules {
            self.cluster.request(0, &tags(self.cluster, rules)).await?;
            // The switch comes with the driver's first tick after one timeout.
            let timeout_ms = self.cluster.config.request_timeout_ms;
            self.cluster.sleep_ms(timeout_ms - 5 + self.rng.within(0..timeout_ms / 8)).await;
        }
        if self.is_busy {
            self.clients.assign_keys(&mut self.rng);
        }
        self.take_steps().await;
        self.clients.log("all messages arrive from now on".to_owned());
        self.holds.end();
        while !self.unsent.is_empty() {
            self.send();
        }
        self.clients.finish().await?;
        self.clients.read_keys(&mut self.rng);
        self.clients.finish().await?;
        let is_late = self.held_ms > self.cluster.config.request_timeout_ms / HARMLESS_HOLD_DIVISOR;
        self.clients.check(|operation| {
            is_late || self.faults.present.as_ref().is_some_and(|fault| fault.affects(operation.node))
        })?;
        if is_late {
            // Links may have closed, which would be a second fault for the next trial.
            self.faults.end(self.cluster).await;
        }
        Ok(self.clients)
    }

    /// Sends each script that only reads so often beforehand that its node takes the next call for a read.
    fn repeat_reading_scripts(&mut self) {
        for (request, connection) in &mut self.unsent {
            if request[0][0].form == Form::Script && !request[0][0].may_write() {
                let connection = connection.insert(self.clients.connect(&mut self.rng));
                for _ in 0..CALLS_BEFORE_READ {
                    connection.try_send(request[0].clone()).unwrap();
                }
            }
        }
    }

    /// In half of the trials, the order of versions is not that of the requests.
    fn set_clocks(&mut self) {
        let spread = self.rng.pick(&[1, SKEW_MS_MAX]);
        for node in self.cluster.indices() {
            let skew_ms = u64::from(self.number) * SKEW_MS_MAX + self.rng.within(0..spread);
            self.cluster.set_skew_ms(node, skew_ms.cast_signed());
        }
    }

    async fn take_steps(&mut self) {
        // Each trial has its own weights, since a race needs many steps of one kind and none of another.
        let weights = [
            (Step::Send, self.rng.pick(&[4, 16])),
            (Step::Read, self.rng.pick(&[0, 1, 3])),
            (Step::Release, self.rng.pick(&[1, 2, 8])),
            (Step::Wait, 2),
            (Step::Fault, self.rng.pick(&[0, 1, 4, 4])),
        ];
        let held_max = self.rng.pick(&[1, 2, 2, 3, 4, 8]);
        for _ in 0..STEPS_MAX {
            if self.unsent.is_empty() && self.holds.held().is_empty() && self.clients.are_done() {
                return;
            }
            self.holds.set_odds(Odds { percent: self.rng.pick(&[0, 15, 35, 35, 60]), held_max });
            let possible = weights.into_iter().filter(|&(step, _)| self.may_take(step));
            let choices: Vec<_> = possible.flat_map(|(step, weight)| std::iter::repeat_n(step, weight)).collect();
            let step = (!choices.is_empty()).then(|| self.rng.pick(&choices));
            let millis = step.map_or(2, |step| self.take(step));
            self.pass(millis).await;
        }
    }

    fn may_take(&self, step: Step) -> bool {
        let is_holding = !self.holds.held().is_empty();
        match step {
            Step::Send => !self.unsent.is_empty(),
            Step::Read => self.reads_left > 0 && (is_holding || self.faults.present.is_some()),
            Step::Release => is_holding,
            Step::Wait => is_holding && self.waits_left > 0,
            Step::Fault => is_holding && self.faults.present.is_none(),
        }
    }

    /// Returns how many milliseconds the step takes.
    fn take(&mut self, step: Step) -> u64 {
        match step {
            Step::Send => self.send(),
            Step::Read => {
                self.reads_left -= 1;
                self.clients.read_keys(&mut self.rng);
            }
            Step::Release => {
                let channel = self.rng.pick(&self.holds.held());
                self.clients.log(format!("release {}", holds::describe(channel)));
                self.holds.release(channel);
            }
            Step::Wait => {
                self.waits_left -= 1;
                let percent = self.rng.pick(&[2, 5, 15, 40, 40, 60, 110, 220]);
                return self.cluster.config.request_timeout_ms * percent / 100;
            }
            Step::Fault => {
                let held = self.holds.held();
                let fault = Fault::draw(&held, self.faults.crash_percent, &mut self.rng);
                self.clients.log(format!("{fault:?}"));
                fault.apply(self.cluster);
                held.into_iter()
                    .filter(|&channel| fault.breaks(channel))
                    .for_each(|channel| self.holds.release(channel));
                self.faults.present = Some(fault);
            }
        }
        1
    }

    fn send(&mut self) {
        let position = self.rng.index(self.unsent.len());
        let (request, connection) = &mut self.unsent[position];
        let connection = connection.get_or_insert_with(|| self.clients.connect(&mut self.rng));
        connection.try_send(request.pop_front().unwrap()).unwrap();
        if request.is_empty() {
            self.unsent.remove(position);
        }
    }

    /// Lets the nodes work. Paused time advances only when none of them can go on.
    async fn pass(&mut self, millis: u64) {
        let before = self.holds.held().len();
        self.cluster.sleep_ms(millis).await;
        let held = self.holds.held();
        for &channel in &held[before..] {
            self.clients.log(format!("{} are held", holds::describe(channel)));
        }
        if !held.is_empty() {
            self.held_ms += millis;
        }
    }
}
