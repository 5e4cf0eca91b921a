//! A client that leaves without its replies. As in Redis, the requests that have arrived are carried out all the same.
//!
//! Redis serves what it has read before it writes any reply. Here a pipeline may take many batches, and the replies to the
//! first one already make the client's system reset the connection. So only the end of the input ends such a session.

use std::io::{self, ErrorKind};

/// Turns the error of a read or a write into an empty result if it only says that the client has left.
#[cold]
pub(crate) fn ignore_disconnect<T: Default>(error: io::Error) -> io::Result<T> {
    match error.kind() {
        ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted | ErrorKind::NotConnected => {
            Ok(T::default())
        }
        _ => Err(error),
    }
}
