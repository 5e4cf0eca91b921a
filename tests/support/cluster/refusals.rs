//! A fault between a link and its session: plain writes get an error, and all other requests pass. Where all replicas
//! are needed, each write is then reverted.

use std::io;

use bytes::BytesMut;
use ringkv::codec::{DecodeLimits, RequestDecoder, reply};
use ringkv::peer::{MemorySocket, PeerRequest};
use tokio::io::AsyncReadExt;
use tokio_util::codec::Decoder;

/// A connection to `session` on which plain writes fail.
pub(super) fn refusing_writes(session: MemorySocket) -> MemorySocket {
    let (theirs, link) = MemorySocket::pair();
    tokio::spawn(forward(link, session));
    theirs
}

async fn forward(mut link: MemorySocket, mut session: MemorySocket) -> io::Result<()> {
    let mut decoder = RequestDecoder::new(DecodeLimits::between_nodes());
    let mut requests = BytesMut::new();
    let mut replies = BytesMut::new();
    loop {
        let count = tokio::select! {
            biased;
            count = link.read_buf(&mut requests) => count?,
            count = session.read_buf(&mut replies) => count?,
        };
        if count == 0 {
            return Ok(());
        }
        link.send(&replies.split())?;
        let mut out = Vec::new();
        while let Some(request) = decoder.decode(&mut requests).unwrap() {
            let request = request.first();
            let words = match PeerRequest::parse(&request) {
                Ok(PeerRequest::Write { .. } | PeerRequest::RetryWrite { .. } | PeerRequest::WriteMany(_)) => {
                    vec![b"REFUSED".as_slice()]
                }
                _ => request.args().collect(),
            };
            reply::array(&mut out, words.len());
            for word in words {
                reply::bulk(&mut out, word);
            }
        }
        session.send(&out)?;
    }
}
