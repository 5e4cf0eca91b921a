//! The slow network of the benchmarks: a TCP proxy on 127.0.0.1 that delays each direction of each connection.
//!
//! `tc netem` would need root, and would delay the clients, too. The proxy uses threads, because the timers of tokio have a
//! resolution of a millisecond. It uses only the standard library, so that `rustc` can build it alone.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

const READ_BYTES_MAX: usize = 128 << 10;
/// When so many reads of one direction wait for their time, the proxy stops reading it.
const WAITING_READS_MAX: usize = 4096;

const USAGE: &str = "usage: delay_proxy MICROSECONDS_EACH_WAY LISTEN_PORT:TARGET_PORT...";

struct Arguments {
    /// The delay of each direction.
    delay: Duration,
    /// Each port to listen on, and the port to which its connections are forwarded.
    routes: Vec<(u16, u16)>,
}

/// Bytes, and the time at which they are to be sent on.
type Delayed = (Instant, Vec<u8>);

fn arguments() -> Option<Arguments> {
    let mut words = std::env::args().skip(1);
    let delay = Duration::from_micros(words.next()?.parse().ok()?);
    let routes: Vec<_> = words.map(|word| route(&word)).collect::<Option<_>>()?;
    (!routes.is_empty()).then_some(Arguments { delay, routes })
}

fn route(text: &str) -> Option<(u16, u16)> {
    let (listen, target) = text.split_once(':')?;
    listen.parse().ok().zip(target.parse().ok())
}

/// Runs until it is killed.
fn main() -> io::Result<()> {
    let Arguments { delay, routes } = arguments().ok_or_else(|| io::Error::other(USAGE))?;
    let (failed, failure) = sync_channel(1);
    for (listen, target) in routes {
        let (listener, failed) = (TcpListener::bind((Ipv4Addr::LOCALHOST, listen))?, failed.clone());
        thread::spawn(move || failed.send(serve(&listener, target, delay)));
    }
    failure.recv().map_err(io::Error::other)?
}

/// Returns only with an error.
fn serve(listener: &TcpListener, target: u16, delay: Duration) -> io::Result<()> {
    loop {
        let (near, _) = listener.accept()?;
        // While the target does not listen, its clients find their connections closed.
        let Ok(far) = TcpStream::connect((Ipv4Addr::LOCALHOST, target)) else { continue };
        forward(near.try_clone()?, far.try_clone()?, delay)?;
        forward(far, near, delay)?;
    }
}

/// Starts the two threads of one direction.
fn forward(from: TcpStream, to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, receiver) = sync_channel(WAITING_READS_MAX);
    thread::spawn(move || read_all(from, delay, &sender));
    thread::spawn(move || write_when_due(to, &receiver));
    Ok(())
}

fn read_all(mut from: TcpStream, delay: Duration, waiting: &SyncSender<Delayed>) {
    let mut buffer = vec![0; READ_BYTES_MAX];
    while let Ok(length @ 1..) = from.read(&mut buffer)
        && waiting.send((Instant::now() + delay, buffer[..length].to_vec())).is_ok()
    {}
}

/// Closes the connection at the end, which ends the other direction, too.
fn write_when_due(mut to: TcpStream, waiting: &Receiver<Delayed>) -> io::Result<()> {
    let written = waiting.iter().try_for_each(|(due, bytes)| {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        to.write_all(&bytes)
    });
    written.and(to.shutdown(Shutdown::Both))
}
