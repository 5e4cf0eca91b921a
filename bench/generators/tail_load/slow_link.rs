//! A link that delays every byte.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// How much is read at a time.
const CHUNK_BYTES: usize = 64 << 10;
/// How many chunks may be under way in one direction; then the sender has to wait, as on a real link.
const CHUNKS_MAX: usize = 1024;

/// Relays each connection in both directions, for ever.
pub(crate) fn run(listen: u16, port: u16, delay: Duration) -> io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, listen))?;
    for near in listener.incoming() {
        let near = near?;
        // A connection for which the server cannot be reached is closed; the peer will connect again.
        let Ok(far) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)) else { continue };
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        relay(near.try_clone()?, far.try_clone()?, delay);
        relay(far, near, delay);
    }
    Ok(())
}

/// Relays one direction, in two threads that end with it.
fn relay(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (chunk_sender, delayed_chunks) = mpsc::sync_channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    thread::spawn(move || {
        for (at, chunk) in delayed_chunks {
            thread::sleep(at.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            if chunk_sender.send((Instant::now() + delay, buffer[..count].to_vec())).is_err() {
                break;
            }
        }
        let _ = from.shutdown(Shutdown::Both);
    });
}
