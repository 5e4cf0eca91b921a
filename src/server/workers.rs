//! The threads that serve sessions: the first, which does everything else as well, and more when they are needed. Those share the
//! links and the rounds of updates, too.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use ringkv_base::util::threads::{Thread, Threads};
use tokio::runtime::{Builder, Handle, Runtime, RuntimeMetrics};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::rebalance::{Load, Migration, Rebalancer, sharing_threads};
use crate::session::{IncomingSessions, Worker, note_idle};

/// For tests: with this variable, any work counts as a full load, so that a small machine uses all its `worker_threads`.
const ALL_THREADS_VARIABLE: &str = "RINGKV_TEST_ALL_THREADS";

/// The threads of a node.
pub(super) struct Workers {
    sessions: TaskTracker,
    /// How many threads there may be.
    max: usize,
    /// By number. The first is the thread that the node was started on.
    threads: Vec<WorkerThread>,
    rebalancer: Rebalancer,
    shared: Arc<Threads>,
    uses_all: bool,
    measured_at: Instant,
    /// Total idle time of this machine's processors at `measured_at`, if a thread was busy and the system reports it.
    idle: Option<Duration>,
}

struct WorkerThread {
    worker: Arc<Worker>,
    runtime: Handle,
    clock: ProcessorClock,
    /// What the clock showed at the last sample.
    last_cpu_time: Duration,
}

impl Workers {
    /// Makes the current thread the first, and returns the sessions that will come back to it. `sessions` counts them
    /// all.
    pub(super) fn new(max: usize, sessions: TaskTracker, shared: Arc<Threads>) -> (Self, IncomingSessions) {
        let (first, incoming) = WorkerThread::here(sessions.clone());
        let (threads, rebalancer, measured_at) = (vec![first], Rebalancer::default(), Instant::now());
        let uses_all = std::env::var_os(ALL_THREADS_VARIABLE).is_some();
        (Self { sessions, max, threads, rebalancer, shared, uses_all, measured_at, idle: None }, incoming)
    }

    /// The processor time that the threads have used.
    pub(super) fn cpu_time(&self) -> Duration {
        self.threads.iter().map(|thread| thread.clock.read()).sum()
    }

    /// Measures how busy the threads have been since the last call, and moves sessions if that helps.
    pub(super) fn rebalance(&mut self) {
        if self.max == 1 {
            return;
        }
        let now = Instant::now();
        let elapsed = now - std::mem::replace(&mut self.measured_at, now);
        let elapsed_for_loads = if self.uses_all { elapsed / 1000 } else { elapsed };
        let loads: Vec<Load> = self.threads.iter_mut().map(|thread| thread.measure_load(elapsed_for_loads)).collect();
        let shared = sharing_threads(&loads).into_iter().map(|number| {
            let WorkerThread { worker, runtime, .. } = &self.threads[number];
            Thread { number, runtime: runtime.clone(), life: Arc::<Worker>::clone(worker) }
        });
        self.shared.set(shared.collect());
        // On a large machine this takes a while to read, and it matters only if a thread is busy.
        let idle = if loads.iter().any(|load| load.is_busy()) && !self.uses_all { idle_time() } else { None };
        let idle_percent = match (std::mem::replace(&mut self.idle, idle), idle) {
            (Some(before), Some(now)) => percent(now.saturating_sub(before), elapsed),
            // The next sample will tell.
            (None, Some(_)) => 0,
            // If the system does not report idle time, a processor may be idle.
            (_, None) => 100,
        };
        if let Some(migration) = self.rebalancer.decide(&loads, self.max, idle_percent) {
            self.migrate(migration);
        }
    }

    fn migrate(&mut self, Migration { from, to, sessions }: Migration) {
        if to == self.threads.len() {
            match WorkerThread::start(to, self.sessions.clone()) {
                Ok(thread) => self.threads.push(thread),
                Err(error) => {
                    tracing::warn!(%error, threads = to, "cannot start another worker thread; continuing with the present ones");
                    self.max = to;
                    return;
                }
            }
        }
        tracing::debug!(from, to, sessions, "sessions move to another thread");
        self.threads[from].worker.migrate(sessions, &self.threads[to].worker);
    }
}

/// Drops the workers' references to each other: a thread ends once no other can send it a session.
impl Drop for Workers {
    fn drop(&mut self) {
        self.shared.set(Vec::new());
        for thread in &self.threads {
            thread.worker.next_round();
        }
    }
}

impl WorkerThread {
    fn here(sessions: TaskTracker) -> (Self, IncomingSessions) {
        let (worker, incoming) = Worker::new(sessions);
        (
            Self {
                worker,
                runtime: Handle::current(),
                clock: ProcessorClock::of_this_thread(),
                last_cpu_time: Duration::ZERO,
            },
            incoming,
        )
    }

    /// Starts the thread with this number.
    fn start(number: usize, sessions: TaskTracker) -> io::Result<Self> {
        let (sender, receiver) = mpsc::sync_channel(1);
        thread::Builder::new().name(format!("worker-{number}")).spawn(move || {
            // Made here, since the calling thread is on a runtime, where no other one may be dropped.
            let runtime = match new_runtime() {
                Ok(runtime) => runtime,
                // The calling thread waits for this result.
                Err(error) => return drop(sender.send(Err(error))),
            };
            runtime.block_on(async {
                let (thread, incoming) = Self::here(sessions);
                drop(sender.send(Ok(thread)));
                incoming.serve().await;
            });
            runtime.shutdown_background();
        })?;
        receiver.recv().map_err(io::Error::other)?
    }

    /// How busy the thread was in the last `elapsed`.
    fn measure_load(&mut self, elapsed: Duration) -> Load {
        let cpu_time = self.clock.read();
        let since = cpu_time.saturating_sub(std::mem::replace(&mut self.last_cpu_time, cpu_time));
        Load { percent: percent(since, elapsed), active: self.worker.next_round() }
    }
}

fn percent(part: Duration, whole: Duration) -> u32 {
    u32::try_from(part.as_micros() * 100 / whole.as_micros().max(1)).unwrap_or(u32::MAX)
}

/// Total idle time of this machine's processors: the fourth number in `/proc/stat`. Some containers show 0, which tells
/// nothing.
fn idle_time() -> Option<Duration> {
    const TICK_MS: u64 = 10;
    let text = std::fs::read_to_string("/proc/stat").ok()?;
    let ticks: u64 = text.strip_prefix("cpu ")?.split_ascii_whitespace().nth(3)?.parse().ok()?;
    (ticks > 0).then(|| Duration::from_millis(ticks.saturating_mul(TICK_MS)))
}

/// Measures how long processors have worked for a thread.
///
/// Linux reports that. On other systems it is the time in which the thread did not wait, which is more if other
/// processes compete for the processors.
struct ProcessorClock {
    schedule: Option<File>,
    runtime: RuntimeMetrics,
}

impl ProcessorClock {
    /// The clock of the current thread, which must run a runtime.
    fn of_this_thread() -> Self {
        Self { schedule: File::open("/proc/thread-self/schedstat").ok(), runtime: Handle::current().metrics() }
    }

    fn read(&self) -> Duration {
        self.schedule.as_ref().and_then(read_cpu_time).unwrap_or_else(|| self.runtime.worker_total_busy_duration(0))
    }
}

/// The first number in a thread's `schedstat`: nanoseconds that it has run.
fn read_cpu_time(schedule: &File) -> Option<Duration> {
    let mut text = [0; 64];
    let count = schedule.read_at(&mut text, 0).ok()?;
    let first = text[..count].split(|byte| *byte == b' ').next()?;
    std::str::from_utf8(first).ok()?.parse().ok().map(Duration::from_nanos)
}

/// The runtime of a thread that serves sessions.
pub(super) fn new_runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().on_thread_park(note_idle).build()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::super::tests::start;
    use super::*;

    const CLIENTS: usize = 10;

    async fn check_reply(client: &mut TcpStream, request: &str, reply: &str) {
        client.write_all(request.as_bytes()).await.unwrap();
        let mut received = vec![0; reply.len()];
        client.read_exact(&mut received).await.unwrap();
        assert_eq!(String::from_utf8(received).unwrap(), reply, "{request}");
    }

    /// Begins the next round, and returns how many sessions were active on each thread. A session looks for a migration after
    /// its reply, so each thread first has to finish what it is doing.
    async fn next_round(workers: &Workers) -> Vec<usize> {
        for thread in &workers.threads {
            thread.runtime.spawn(async {}).await.unwrap();
        }
        workers.threads.iter().map(|thread| thread.worker.next_round()).collect()
    }

    #[tokio::test]
    async fn sessions_move_to_another_thread_and_back_with_all_their_state() {
        let node = start().await;
        // Sessions that begin from now on belong to these threads, not to the node's own.
        let (mut workers, incoming) = Workers::new(2, node.instance.sessions.clone(), Arc::default());
        tokio::spawn(incoming.serve());
        let mut clients = Vec::new();
        for number in 0..CLIENTS {
            let mut client = TcpStream::connect(node.address).await.unwrap();
            check_reply(&mut client, &format!("CLIENT SETNAME name-{number}\r\n"), "+OK\r\n").await;
            clients.push(client);
        }
        for (from, to) in [(0, 1), (1, 0), (0, 1)] {
            next_round(&workers).await;
            workers.migrate(Migration { from, to, sessions: CLIENTS - 1 });
            for client in &mut clients {
                // The sessions move in the middle of the second command.
                check_reply(client, "PING\r\n*2\r\n$3\r\nGET\r\n$6\r\nnob", "+PONG\r\n").await;
            }
            for client in &mut clients {
                check_reply(client, "ody\r\n", "$-1\r\n").await;
            }
            for (number, client) in clients.iter_mut().enumerate() {
                check_reply(client, "CLIENT GETNAME\r\n", &format!("$6\r\nname-{number}\r\n")).await;
            }
            let active = next_round(&workers).await;
            assert_eq!((active[from], active[to]), (CLIENTS, CLIENTS - 1), "from {from} to {to}");
            // The session that has stayed follows.
            workers.migrate(Migration { from, to, sessions: 1 });
            for client in &mut clients {
                check_reply(client, "PING\r\n", "+PONG\r\n").await;
            }
        }
        assert_eq!(node.server.clients.count(), CLIENTS);
        node.stop().await;
        assert!(clients[0].read(&mut [0; 1]).await.is_ok_and(|count| count == 0), "a stop ends them wherever they are");
    }

    #[tokio::test]
    async fn a_threads_clock_advances_only_while_it_works() {
        let clock = ProcessorClock::of_this_thread();
        let began = clock.read();
        thread::sleep(Duration::from_millis(100));
        let slept = clock.read().saturating_sub(began);
        let until = Instant::now() + Duration::from_secs(10);
        while clock.read().saturating_sub(began) < slept + Duration::from_millis(20) {
            assert!(Instant::now() < until, "the clock stands");
        }
        assert!(slept < Duration::from_millis(50), "it worked for {slept:?} while it slept");
    }
}
