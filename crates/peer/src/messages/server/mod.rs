//! The requests that are not about records: they concern the receiver's clients, its scripts, its delays, or the tables
//! that all nodes share. They are served whatever epochs the two nodes are in.

pub(crate) mod claimed_keys;
mod claims;
mod clients;
mod links;
mod pace;
mod relay;
mod scripts;
#[cfg(test)]
mod tests;
mod turns;
mod wait_queues;

use ringkv_base::codec::reply;
use ringkv_base::config::EventClasses;
use ringkv_base::pubsub::Message;
use ringkv_base::ring::NodeNumber;

use super::publish;
use super::wire::{ParseError, begin_request, bulk_number, encode_words, number_of, wrong_argument};

pub use claims::ClaimRequest;
pub use clients::{ClientsRequest, TrackingRequest};
pub use links::LinkReport;
pub use pace::{PaceReport, SlowCause};
pub use relay::RelayRequest;
pub use scripts::{BarrierRequest, FollowRequest, ScriptRequest};
pub use turns::{TurnRequest, TurnStep};
pub use wait_queues::{Place, QueueEntry, WaitQueueRequest};

/// A request to the part of a node that serves clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ServerRequest<'a> {
    /// About a blocked client: `RBLOCK`.
    WaitQueue(WaitQueueRequest<'a>),
    /// The receiver's part of a subcommand of CLIENT: `RCLIENTS`.
    Clients(ClientsRequest<'a>),
    /// About tracked keys: `RTRACK`.
    Tracking(TrackingRequest<'a>),
    /// A step of a backup or an export, as in `command/services/capture/messages.rs`: `RCAPTURE request`.
    Capture(&'a [u8]),
    /// How often clients use the receiver's copy: `RFREQ key`. The reply is its counter, or null.
    Frequency(&'a [u8]),
    /// For how long the receiver's copy was not used: `RIDLETIME key`. The reply is the seconds, null without a copy, or an error if it does not know.
    IdleTime(&'a [u8]),
    /// About the scripts that the receiver keeps or runs: `RSCRIPT`.
    Script(ScriptRequest<'a>),
    /// A step of a wait for the writes in flight: `RBARRIER`.
    Barrier(BarrierRequest),
    /// Later requests are to wait for one that has lost: `RCLAIM`.
    Claim(ClaimRequest<'a>),
    /// About the numbers of a node's subscribers: `RFOLLOW`.
    Follow(FollowRequest),
    /// A step of a turn to change a shared table: `RTURN`.
    Turn(TurnRequest),
    /// Changes of users, as in `command/admin/acl/change.rs`: `RUSERS lines`. The reply is `OK` once they are saved.
    Users(&'a [u8]),
    /// Asks for all those lines: `RUSERS GET digest`. The reply is `OK` instead if they have this digest.
    GetUsers(&'a [u8]),
    /// The sender's libraries, as in `command/services/named_table/offer.rs`: `RFUNCTIONS offer`. The reply is the receiver's
    /// offer, once the libraries are saved.
    Functions(&'a [u8]),
    /// The same for the definitions of indexes: `RINDEXES offer`.
    Indexes(&'a [u8]),
    /// A part of a search or of the upkeep of an index, as in `command/services/search/messages.rs`: `RSEARCH ONE request`. The request is not the
    /// first argument, which a session hashes as a key.
    Search(&'a [u8]),
    /// The settings of the cluster, as in `command/admin/config/settings_table.rs`: `RSETTINGS json`. The reply is `OK` once they are saved.
    Settings(&'a [u8]),
    /// Asks for that JSON: `RSETTINGS GET`.
    GetSettings,
    /// A change of `notify-keyspace-events`: `RNOTIFY time classes`.
    Events {
        /// When it was made, in Unix milliseconds. The latest change counts.
        changed_at: u64,
        /// The new value.
        classes: EventClasses,
    },
    /// The sender's report, as in `sentinel/report.rs`: `RSENTINEL json`. The reply is the receiver's report.
    Sentinel(&'a [u8]),
    /// Whether the sender is slow: `RPACE`.
    Pace(PaceReport),
    /// Asks which peers the receiver finds suspect or down: `RLINKS`.
    Links,
    /// Asks how many bytes a result may add to the keys of the receiver: `RROOM`.
    Room,
    /// The keys of the sender are far beyond its limit, so it is full: `RROOM NONE`.
    NoRoom,
    /// The receiver passes a message on to the subscribers at a node that the sender cannot reach:
    /// `RRELAY node CHANNELS|SHARD channel message`.
    Relay(NodeNumber, Message<'a>),
    /// The same for a request whose answer the sender needs: `RRELAY ASK` and `RRELAY ANSWER`.
    Relayed(RelayRequest<'a>),
    /// The dashboard asks for these sections by the clients' own command: `INFO [section ..]`.
    Info(Vec<&'a [u8]>),
}

impl<'a> ServerRequest<'a> {
    /// Appends the request as an array of bulk strings to `out`.
    #[inline(never)]
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::WaitQueue(request) => request.encode(out),
            Self::Clients(request) => request.encode(out),
            Self::Tracking(request) => request.encode(out),
            Self::Capture(request) => encode_words(&[b"RCAPTURE"], &[request], out),
            Self::IdleTime(key) => encode_words(&[b"RIDLETIME"], &[key], out),
            Self::Frequency(key) => encode_words(&[b"RFREQ"], &[key], out),
            Self::Script(request) => request.encode(out),
            Self::Barrier(request) => request.encode(out),
            Self::Claim(request) => request.encode(out),
            Self::Follow(request) => request.encode(out),
            Self::Turn(request) => request.encode(out),
            Self::Users(lines) => encode_words(&[b"RUSERS"], &[lines], out),
            Self::GetUsers(digest) => encode_words(&[b"RUSERS", b"GET"], &[digest], out),
            Self::Functions(offer) => encode_words(&[b"RFUNCTIONS"], &[offer], out),
            Self::Indexes(offer) => encode_words(&[b"RINDEXES"], &[offer], out),
            Self::Search(request) => encode_words(&[b"RSEARCH", b"ONE"], &[request], out),
            Self::Settings(json) => encode_words(&[b"RSETTINGS"], &[json], out),
            Self::GetSettings => encode_words(&[b"RSETTINGS", b"GET"], &[], out),
            Self::Events { changed_at, classes } => {
                begin_request(&[b"RNOTIFY"], 2, out);
                bulk_number(*changed_at, out);
                reply::bulk(out, classes.to_string().as_bytes());
            }
            Self::Sentinel(json) => encode_words(&[b"RSENTINEL"], &[json], out),
            Self::Pace(report) => report.encode(out),
            Self::Links => encode_words(&[b"RLINKS"], &[], out),
            Self::Room => encode_words(&[b"RROOM"], &[], out),
            Self::NoRoom => encode_words(&[b"RROOM", b"NONE"], &[], out),
            Self::Relay(node, message) => {
                begin_request(&[b"RRELAY"], 4, out);
                bulk_number(node.0.into(), out);
                publish::encode_arguments(message, out);
            }
            Self::Relayed(request) => request.encode(out),
            Self::Info(sections) => encode_words(&[b"INFO"], sections, out),
        }
    }

    /// Reads the arguments of the command `name`, which is in upper case.
    pub(super) fn parse(name: &'static str, args: &[&'a [u8]]) -> Result<Self, ParseError> {
        match (name, args) {
            ("RBLOCK", _) => WaitQueueRequest::parse(args).map(Self::WaitQueue),
            ("RCLIENTS", _) => ClientsRequest::parse(args).map(Self::Clients),
            ("RTRACK", _) => TrackingRequest::parse(args).map(Self::Tracking),
            ("RCAPTURE", [request]) => Ok(Self::Capture(request)),
            ("RIDLETIME", [key]) => Ok(Self::IdleTime(key)),
            ("RFREQ", [key]) => Ok(Self::Frequency(key)),
            ("RSCRIPT", _) => ScriptRequest::parse(args).map(Self::Script),
            ("RBARRIER", _) => BarrierRequest::parse(args).map(Self::Barrier),
            ("RCLAIM", [age, keys, rest @ ..]) => ClaimRequest::parse(age, keys, rest).map(Self::Claim),
            ("RFOLLOW", _) => FollowRequest::parse(args).map(Self::Follow),
            ("RTURN", [word, id, rest @ ..]) => TurnRequest::parse(word, id, rest).map(Self::Turn),
            ("RUSERS", [lines]) => Ok(Self::Users(lines)),
            ("RUSERS", [b"GET", digest]) => Ok(Self::GetUsers(digest)),
            ("RFUNCTIONS", [offer]) => Ok(Self::Functions(offer)),
            ("RINDEXES", [offer]) => Ok(Self::Indexes(offer)),
            ("RSEARCH", [b"ONE", request]) => Ok(Self::Search(request)),
            ("RSETTINGS", [b"GET"]) => Ok(Self::GetSettings),
            ("RSETTINGS", [json]) => Ok(Self::Settings(json)),
            ("RNOTIFY", [time, classes]) => {
                Ok(Self::Events { changed_at: number_of("time", time)?, classes: parse_classes(classes)? })
            }
            ("RSENTINEL", [json]) => Ok(Self::Sentinel(json)),
            ("RPACE", [cause, millis]) => PaceReport::parse(cause, millis).map(Self::Pace),
            ("RLINKS", []) => Ok(Self::Links),
            ("RROOM", []) => Ok(Self::Room),
            ("RROOM", [b"NONE"]) => Ok(Self::NoRoom),
            ("RRELAY", [b"ASK" | b"ANSWER", ..]) => RelayRequest::parse(args).map(Self::Relayed),
            ("RRELAY", [node, kind, channel, payload]) => {
                Ok(Self::Relay(NodeNumber(number_of("node", node)?), publish::parse_message(kind, channel, payload)?))
            }
            ("INFO", sections) => Ok(Self::Info(sections.to_vec())),
            _ => Err(ParseError::WrongArguments(name)),
        }
    }
}

fn parse_classes(word: &[u8]) -> Result<EventClasses, ParseError> {
    let classes = str::from_utf8(word).ok().and_then(|letters| letters.parse().ok());
    classes.ok_or_else(|| wrong_argument("list of event classes", word))
}
