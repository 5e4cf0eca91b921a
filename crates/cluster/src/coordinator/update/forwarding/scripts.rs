//! A long script travels to a proposer once. Later calls name it by its digest.
//!
//! Each side may forget what it likes. A proposer that lacks a text does not carry the update out, and the client's node sends
//! it again with the text. These texts are apart from those that clients have loaded, so SCRIPT FLUSH and SCRIPT EXISTS do not see them.

use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::script_digest::ScriptDigest;

use crate::coordinator::update::request::words::ScriptForm;
use crate::coordinator::update::{Action, ScriptCall, ScriptCode, Update};

/// A shorter text costs no more than looking it up, and a longer one is not worth keeping.
const TEXT_BYTES: RangeInclusive<usize> = 256..=512 << 10;
/// When a node has sent so many texts, or has been sent so many bytes, it forgets them all. An application has few scripts, and
/// one that makes a new script for each call would fill any cache.
const SENT_MAX: usize = 16_384;
const RECEIVED_BYTES_MAX: usize = 16 << 20;

/// The scripts that this node has sent to proposers, and those that it has been sent.
#[derive(Default)]
pub(in crate::coordinator::update) struct ForwardedScripts {
    sent: Mutex<HashSet<(NodeNumber, ScriptDigest), RandomState>>,
    received: Mutex<Texts>,
}

#[derive(Default)]
struct Texts {
    by_digest: HashMap<ScriptDigest, Bytes, RandomState>,
    bytes: usize,
}

impl ForwardedScripts {
    /// The form in which a script goes to a proposer now.
    pub(in crate::coordinator::update) fn form_for(
        &self,
        to: NodeNumber,
        digest: ScriptDigest,
        text: &[u8],
    ) -> ScriptForm {
        if !TEXT_BYTES.contains(&text.len()) {
            return ScriptForm::Text;
        }
        let mut sent = self.sent.lock();
        if sent.len() == SENT_MAX {
            sent.clear();
        }
        if sent.insert((to, digest)) { ScriptForm::Both } else { ScriptForm::Digest }
    }

    /// Notes that a proposer has lacked a text. It has restarted or forgotten all, as a rule.
    pub(in crate::coordinator::update) fn forget_sent_to(&self, proposer: NodeNumber) {
        self.sent.lock().retain(|(to, _)| *to != proposer);
    }

    /// Keeps the texts that a forwarded update has, and gives it those that it names. False if one of them is not known.
    pub(in crate::coordinator::update) fn complete(&self, update: &mut Update) -> bool {
        match &mut update.action {
            Action::Script(call) => self.complete_call(Arc::make_mut(call)),
            Action::Transaction(transaction) => {
                Arc::make_mut(transaction).scripts.iter_mut().all(|call| self.complete_call(call))
            }
            Action::Series(members) => Arc::make_mut(members).iter_mut().all(|member| self.complete(member)),
            _ => true,
        }
    }

    fn complete_call(&self, call: &mut ScriptCall) -> bool {
        let (ScriptCode::Text(text), Some(digest)) = (&mut call.code, call.digest) else { return true };
        let mut texts = self.received.lock();
        if let Some(known) = texts.by_digest.get(&digest) {
            text.clone_from(known);
        } else if !text.is_empty() {
            if texts.bytes + text.len() > RECEIVED_BYTES_MAX {
                *texts = Texts::default();
            }
            texts.bytes += text.len();
            // A slice would keep the whole buffer in which it has arrived.
            texts.by_digest.insert(digest, Bytes::copy_from_slice(text));
        }
        !text.is_empty()
    }
}
