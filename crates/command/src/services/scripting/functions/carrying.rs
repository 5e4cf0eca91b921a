//! All FCALLs of a transaction run in one update, after the FUNCTION commands between them. So that an earlier call
//! still runs the function that existed at its place, it *carries* its library to the proposer.

use ringkv_cluster::coordinator::{CalledLibrary, ScriptCall, ScriptCode};

use super::replication::catch_up;
use super::table::{BYTES_MAX, FUNCTION_NOT_FOUND};
use crate::server::Server;

const TOO_MANY_CALLS: &str =
    "ERR too many calls precede a change of the libraries in this transaction, so change them outside of it";

/// Gives the calls of one transaction their libraries.
#[derive(Default)]
pub(crate) struct LibraryCarrier {
    /// The size of all libraries that its calls carry. It is bounded, because each call has a copy of its own.
    carried_bytes: usize,
}

impl LibraryCarrier {
    /// Makes a call independent of later changes of the libraries. It gets its present library, or else an error.
    pub(crate) async fn attach(&mut self, server: &Server, call: &mut ScriptCall) {
        let ScriptCode::Function { name, library } = &mut call.code else { return };
        if server.libraries.find(name).is_none() || server.libraries.is_catching_up() {
            catch_up(server).await;
        }
        match server.libraries.find(name) {
            None => call.code = failing_code(FUNCTION_NOT_FOUND),
            Some(_) if self.carried_bytes > BYTES_MAX => call.code = failing_code(TOO_MANY_CALLS),
            Some(found) => {
                let encoded = found.encode_library();
                self.carried_bytes += encoded.len();
                *library = CalledLibrary::Carried(encoded);
            }
        }
    }
}

/// A script that only replies with this error.
fn failing_code(error: &str) -> ScriptCode {
    ScriptCode::Text(format!("return redis.error_reply('{error}')").into())
}
