//! What the tests of real processes share: nodes that are started and killed, sockets that speak raw RESP, and waiting
//! with a deadline instead of sleeping.

mod binary;
mod fake_peer;
mod hello;
mod inspector;
mod links;
pub(crate) mod machine;
pub(crate) mod members;
mod node;
mod pipeline;
mod ports;
mod program;
mod proxy;
mod raw;
mod requirement;
mod wait;

pub(crate) use binary::ringkv_binary;
pub(crate) use fake_peer::FakePeer;
pub(crate) use hello::hello_of;
pub(crate) use inspector::{UnequalKey, unequal_keys};
pub(crate) use links::LinkProxies;
pub(crate) use node::{Cluster, Layout, NodeProcess, Signal, ringkv_command};
pub(crate) use pipeline::{assert_long_pipelines, assert_pipeline};
pub(crate) use ports::Ports;
pub(crate) use program::Program;
pub(crate) use raw::{RawClient, Reply, command};
pub(crate) use requirement::{Requirement, outer_address, require};
pub(crate) use wait::{TIMEOUT, poll, poll_for, wait_until};
