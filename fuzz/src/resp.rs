//! RESP: requests of clients and nodes, replies of nodes, and the replies that an import reads.
//!
//! The first byte of an input chooses the limits and the size of the pieces in which the rest arrives. What is decoded must
//! not depend on the pieces.

use bytes::BytesMut;
use ringkv::codec::{DecodeLimits, ReplyDecoder, RequestDecoder, Requests, reply};
use ringkv::peer::{PeerReply, PeerRequest};
use tokio_util::codec::Decoder;

/// A buffer may reserve this much beyond the bytes that have arrived.
const RESERVED_BYTES_MAX: usize = 4 << 20;

/// Decodes the input as requests and as replies.
pub fn check(input: &[u8]) {
    let Some((&choice, bytes)) = input.split_first() else { return };
    let limits = match choice >> 7 {
        0 => DecodeLimits::default(),
        _ => DecodeLimits { bulk_bytes_max: 40, arguments_max: 9, inline_bytes_max: 60, frame_bytes_max: 200 },
    };
    let piece_bytes = usize::from(choice & 0x1F) + 1;

    let requests = |bytes: &[u8], piece_bytes| decode(RequestDecoder::new(limits), bytes, piece_bytes);
    let (whole, is_broken) = requests(bytes, usize::MAX);
    let (pieces, is_broken_in_pieces) = requests(bytes, piece_bytes);
    assert_eq!((words(&whole), is_broken), (words(&pieces), is_broken_in_pieces));
    for request in whole.iter().flat_map(Requests::iter) {
        let mut encoded = Vec::new();
        reply::array(&mut encoded, request.len());
        request.args().for_each(|word| reply::bulk(&mut encoded, word));
        let (again, _) = decode(RequestDecoder::new(DecodeLimits::default()), &encoded, usize::MAX);
        assert_eq!(words(&again), [request.args().collect::<Vec<_>>()]);
        std::hint::black_box(PeerRequest::parse(&request).is_ok());
    }

    let replies = decode(ReplyDecoder::new(limits), bytes, usize::MAX);
    assert_eq!(replies, decode(ReplyDecoder::new(limits), bytes, piece_bytes));
    for frame in replies.0 {
        std::hint::black_box(PeerReply::from_frame(frame).is_ok());
    }

    ringkv::cli::fuzzing::read_replies_of_source(bytes);
}

/// The frames up to the first error, and whether there was one.
fn decode<D: Decoder>(mut decoder: D, bytes: &[u8], piece_bytes: usize) -> (Vec<D::Item>, bool) {
    let (mut buffer, mut frames) = (BytesMut::new(), Vec::new());
    for piece in bytes.chunks(piece_bytes) {
        buffer.extend_from_slice(piece);
        loop {
            match decoder.decode(&mut buffer) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(_) => return (frames, true),
            }
        }
        assert!(buffer.capacity() <= 4 * bytes.len() + RESERVED_BYTES_MAX, "memory follows an announced length");
    }
    (frames, false)
}

fn words(requests: &[Requests]) -> Vec<Vec<&[u8]>> {
    requests.iter().flat_map(Requests::iter).map(|request| request.args().collect()).collect()
}
