//! The requests by which a third node asks a node that the sender cannot reach.
//!
//! A link is a queue, so the third node must not wait before it replies. It sends the answer as a request of its own.

use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Version;

use crate::messages::wire::{
    ParseError, begin_request, bulk_number, bulk_version, bulk_words, number_of, parse_version,
};

const NAME: &str = "RRELAY";

/// A step of a question that goes through a third node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RelayRequest<'a> {
    /// `RRELAY ASK id node request`. The reply is `OK` if an answer will follow, and null if the node is down.
    Ask {
        /// The id of the question.
        id: Version,
        /// The node that the receiver is to ask.
        node: NodeNumber,
        /// The encoded request.
        request: &'a [u8],
    },
    /// `RRELAY ANSWER id reply`.
    Answer {
        /// The id of the question.
        id: Version,
        /// The encoded reply of the node; empty if it has given none.
        reply: &'a [u8],
    },
}

impl<'a> RelayRequest<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Ask { id, node, request } => {
                begin_request(&[NAME.as_bytes(), b"ASK"], 3, out);
                bulk_version(*id, out);
                bulk_number(node.0.into(), out);
                bulk_words(&[request], out);
            }
            Self::Answer { id, reply } => {
                begin_request(&[NAME.as_bytes(), b"ANSWER"], 2, out);
                bulk_version(*id, out);
                bulk_words(&[reply], out);
            }
        }
    }

    pub(super) fn parse(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        match args {
            [b"ASK", id, node, request] => {
                Ok(Self::Ask { id: parse_version(id)?, node: NodeNumber(number_of("node", node)?), request })
            }
            [b"ANSWER", id, reply] => Ok(Self::Answer { id: parse_version(id)?, reply }),
            _ => Err(ParseError::WrongArguments(NAME)),
        }
    }
}
