//! Tells `ringkv status` that the node is loading its directory. All other connections wait until it serves.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use ringkv_base::health::loading::{ANSWER, QUESTION};

const INTERVAL: Duration = Duration::from_millis(50);
/// As many as the system would queue. Beyond that the oldest is closed, which is mostly a check that was given up.
const WAITING_MAX: usize = 511;

pub(super) type Waiting = VecDeque<(TcpStream, SocketAddr)>;

/// Runs `load`, and also returns the connections that have arrived meanwhile. The `listeners` do not block.
pub(super) fn run<T>(listeners: &[TcpListener], load: impl FnOnce() -> T) -> (T, Waiting) {
    let mut waiting = Waiting::new();
    let loaded = thread::scope(|scope| {
        let (_loading, ended) = mpsc::sync_channel::<()>(0);
        let waiting = &mut waiting;
        scope.spawn(move || {
            while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                look(listeners, waiting);
            }
        });
        load()
    });
    (loaded, waiting)
}

fn look(listeners: &[TcpListener], waiting: &mut Waiting) {
    // Loading needs open files, too.
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile)
        .current
        .and_then(|limit| usize::try_from(limit / 2).ok());
    let most = files.map_or(WAITING_MAX, |files| files.min(WAITING_MAX));
    for connection in listeners.iter().flat_map(|listener| std::iter::from_fn(|| listener.accept().ok()).take(most)) {
        waiting.extend(Some(connection).filter(|(socket, _)| socket.set_nonblocking(true).is_ok()));
        waiting.drain(..waiting.len().saturating_sub(most));
    }
    waiting.retain_mut(|(socket, _)| {
        let mut head = [0; QUESTION.len()];
        let has_asked = socket.peek(&mut head).is_ok() && head == QUESTION;
        !(has_asked && socket.read_exact(&mut head).and_then(|()| socket.write_all(ANSWER)).is_ok())
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_question_is_answered_and_other_requests_are_kept() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let [mut client, mut asking] = [(); 2].map(|()| TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        let (answer, mut waiting) = run(&[listener], || {
            client.write_all(b"PING\r\n").and_then(|()| asking.write_all(QUESTION)).unwrap();
            std::io::read_to_string(asking).unwrap()
        });
        assert_eq!((answer.as_bytes(), waiting.len()), (&ANSWER[..], 1));
        assert_eq!(waiting[0].0.read(&mut [0; 16]).unwrap(), 6);
    }
}
