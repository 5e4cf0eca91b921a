//! A light client that notices every pause, and a sleeper that notices those of the machine itself.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use super::command::encode;
use super::longest::Longest;
use super::replies::Replies;
use super::scheduler::{Process, Thread};
use super::times::Times;
use super::{Server, Span, fail_on_errors, key};

/// The time from one request, or one sleep, to the next.
const PERIOD: Duration = Duration::from_millis(1);
/// After how many rounds the task checks whether it is to end.
const STOP_CHECK_ROUNDS: u32 = 64;

/// Sends GETs and SETs in turn, one each period. For the longest it also prints how long the threads of the server, the
/// process `process`, ran and waited for a core meanwhile, and how long this client waited for one.
pub(crate) fn probe(server: Server, process: u32, span: &Span) -> io::Result<()> {
    let (process, this) = (Process::of(process)?, Thread::this()?);
    let mut longest = Longest::new(["ran", "waited", "others_ran", "client_waited"]);
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, server.port))?;
    stream.set_nodelay(true)?;
    let (mut random, mut times) = (fastrand::Rng::with_seed(7), Times::default());
    let value = vec![b'p'; server.value_bytes];
    let (mut out, mut input, mut replies) = (Vec::new(), vec![0; server.value_bytes + 64], Replies::new(0));
    let mut round = 0_u32;
    while !(round.is_multiple_of(STOP_CHECK_ROUNDS) && span.is_over()) {
        round += 1;
        let key = key(random.u64(..server.among));
        out.clear();
        match round.is_multiple_of(2) {
            true => encode(&[b"GET", &key], &mut out),
            false => encode(&[b"SET", &key, &value], &mut out),
        }
        let before = (process.main(), process.others_ran(), this.stats());
        let began = Instant::now();
        stream.write_all(&out)?;
        replies.expect(1);
        while !replies.are_complete() {
            match stream.read(&mut input)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => replies.take(&input[..count])?,
            }
        }
        fail_on_errors(&replies)?;
        let took = began.elapsed();
        times.add(took);
        longest.add(began, took, || {
            let main = process.main().since(before.0);
            let others_ran = process.others_ran().saturating_sub(before.1);
            [main.ran, main.waited, others_ran, this.stats().since(before.2).waited]
        });
        thread::sleep(PERIOD.saturating_sub(took));
    }
    times.print();
    longest.print();
    Ok(())
}

/// Measures by how much each sleep was too long. For the longest it also prints for how long the main thread of `process`
/// counted as running meanwhile, although no thread got the core: the period itself, in which it may have run, is taken off.
pub(crate) fn hiccups(process: u32, span: &Span) -> io::Result<()> {
    let process = Process::of(process)?;
    let (mut times, mut longest, mut round) = (Times::default(), Longest::new(["ran"]), 0_u32);
    while !(round.is_multiple_of(STOP_CHECK_ROUNDS) && span.is_over()) {
        round += 1;
        let (ran, began) = (process.main().ran, Instant::now());
        thread::sleep(PERIOD);
        let late = began.elapsed().saturating_sub(PERIOD);
        times.add(late);
        longest.add(began + PERIOD, late, || {
            let meanwhile = Duration::from_nanos(process.main().ran.saturating_sub(ran));
            [u64::try_from(meanwhile.saturating_sub(PERIOD).as_nanos()).unwrap_or(u64::MAX)]
        });
    }
    times.print();
    longest.print();
    Ok(())
}
