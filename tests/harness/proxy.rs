//! A TCP proxy between two nodes that a test can cut, freeze and slow down.
//!
//! A cut ends every connection and refuses new ones, as if no process listened at the peer. A freeze holds bytes back, as if
//! packets were lost. They arrive late once it ends, even if their sender has given up long ago. Freezes and delays are set for
//! each direction.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Bytes that are forwarded at once. While they wait, no more are read, so the sender feels it.
const CHUNK_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Direction {
    /// From the node that connects.
    ToTarget,
    /// To the node that connects.
    FromTarget,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LinkMode {
    Clear,
    Frozen,
    Delayed(Duration),
}

/// The proxy. Dropping it ends all its connections.
pub(crate) struct Proxy {
    pub(crate) port: u16,
    shared: Arc<ProxyShared>,
    acceptor: Option<JoinHandle<()>>,
}

struct ProxyShared {
    target: u16,
    state: Mutex<ProxyState>,
    changed: Condvar,
}

struct ProxyState {
    is_cut: bool,
    is_over: bool,
    to_target: LinkMode,
    from_target: LinkMode,
    /// Both ends of each connection.
    streams: Vec<TcpStream>,
}

impl Proxy {
    /// Forwards a port of its own to `target`.
    pub(crate) fn listen(target: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let state = ProxyState {
            is_cut: false,
            is_over: false,
            to_target: LinkMode::Clear,
            from_target: LinkMode::Clear,
            streams: Vec::new(),
        };
        let wire = Arc::new(ProxyShared { target, state: Mutex::new(state), changed: Condvar::new() });
        let accepting = Arc::clone(&wire);
        let acceptor = thread::spawn(move || accepting.accept(&listener));
        Self { port, shared: wire, acceptor: Some(acceptor) }
    }

    /// Ends all connections; new ones are ended at once.
    pub(crate) fn cut(&self) {
        self.shared.change(|state| {
            state.is_cut = true;
            state.end_connections();
        });
    }

    /// Ends all connections, and takes new ones.
    pub(crate) fn reset(&self) {
        self.shared.change(ProxyState::end_connections);
    }

    pub(crate) fn set(&self, direction: Direction, mode: LinkMode) {
        self.shared.change(|state| *state.mode(direction) = mode);
    }

    pub(crate) fn heal(&self) {
        self.shared.change(|state| {
            state.is_cut = false;
            (state.to_target, state.from_target) = (LinkMode::Clear, LinkMode::Clear);
        });
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.change(|state| {
            state.is_over = true;
            state.end_connections();
        });
        // Wakes the acceptor.
        drop(TcpStream::connect(("127.0.0.1", self.port)));
        if let Some(acceptor) = self.acceptor.take() {
            drop(acceptor.join());
        }
    }
}

impl ProxyState {
    fn mode(&mut self, direction: Direction) -> &mut LinkMode {
        match direction {
            Direction::ToTarget => &mut self.to_target,
            Direction::FromTarget => &mut self.from_target,
        }
    }

    fn end_connections(&mut self) {
        for stream in self.streams.drain(..) {
            // It may have ended on its own.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

impl ProxyShared {
    fn lock(&self) -> MutexGuard<'_, ProxyState> {
        self.state.lock().expect("nobody panics with it")
    }

    fn change(&self, change: impl FnOnce(&mut ProxyState)) {
        change(&mut self.lock());
        self.changed.notify_all();
    }

    fn accept(self: &Arc<Self>, listener: &TcpListener) {
        for stream in listener.incoming() {
            let Ok(source) = stream else { return };
            if self.lock().is_over {
                return;
            }
            // If the target cannot be reached, the connection is closed, as it would be without the proxy.
            let _ = self.connect(source);
        }
    }

    /// Forwards bytes in both directions between `source` and the target.
    fn connect(self: &Arc<Self>, source: TcpStream) -> io::Result<()> {
        if self.lock().is_cut {
            return Ok(());
        }
        let target = TcpStream::connect(("127.0.0.1", self.target))?;
        for stream in [&source, &target] {
            stream.set_nodelay(true)?;
        }
        let ends = [source.try_clone()?, target.try_clone()?];
        let mut state = self.lock();
        if state.is_cut || state.is_over {
            return Ok(());
        }
        state.streams.extend(ends);
        drop(state);
        self.copy_bytes(Direction::ToTarget, source.try_clone()?, target.try_clone()?);
        self.copy_bytes(Direction::FromTarget, target, source);
        Ok(())
    }

    fn copy_bytes(self: &Arc<Self>, direction: Direction, mut from: TcpStream, mut to: TcpStream) {
        let wire = Arc::clone(self);
        thread::spawn(move || {
            let mut chunk = vec![0; CHUNK_BYTES];
            while let Ok(count @ 1..) = from.read(&mut chunk) {
                wire.wait_to_pass(direction);
                if to.write_all(&chunk[..count]).is_err() {
                    break;
                }
            }
            // Neither end is of use without the other.
            let _ = from.shutdown(Shutdown::Both);
            let _ = to.shutdown(Shutdown::Both);
        });
    }

    fn wait_to_pass(&self, direction: Direction) {
        let mut state = self.lock();
        if let LinkMode::Delayed(delay) = *state.mode(direction) {
            let in_time = |state: &mut ProxyState| !state.is_over && !state.is_cut;
            state = self.changed.wait_timeout_while(state, delay, in_time).expect("nobody panics with it").0;
        }
        let frozen =
            |state: &mut ProxyState| *state.mode(direction) == LinkMode::Frozen && !state.is_over && !state.is_cut;
        drop(self.changed.wait_while(state, frozen).expect("nobody panics with it"));
    }
}
