//! Collects what the writes and scripts in a batch of a tracking client have done with their keys, and the reads that follow them.
//!
//! A plain write shows that in its words. An update is computed at any node, so it travels as a transaction whose last command is
//! `RTRACK USES`. The reply to that *report* lists the [`KeyUse`]s, and is removed before the client gets the rest.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::{reply, split_array};
use ringkv_base::pubsub::{Accesses, KeyUse};
use ringkv_base::value::ValueRef;
use ringkv_base::value::fingerprint::fingerprint;
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::{
    Action, LocalResult, Operation, OperationKind, Outcome, Traits, Transaction, Update,
};
use ringkv_peer::UpdateResult;

const REPORT: &[&[u8]] = &[b"RTRACK", b"USES"];
/// The same if the client has sent a transaction.
const REPORT_OF_TRANSACTION: &[&[u8]] = &[b"RTRACK", b"USES", b"EXEC"];

/// The writes and scripts of one batch.
#[derive(Debug, Default)]
pub(crate) struct OwnWrites {
    /// What is to be known of the command that is being served; `None` if it gets no report.
    pub(super) wanted: Option<Accesses>,
    /// The names that the commands may change.
    pub(super) names: HashSet<Vec<u8>>,
    /// Whether one of them may change other names, too.
    pub(super) is_open: bool,
    /// What has been done and is not in the table yet, in order.
    pub(super) uses: Vec<KeyUse>,
    /// Keys that may have changed, with no report to say so.
    pub(super) unreported: Vec<Bytes>,
    /// The plain writes, until they are acknowledged.
    plain: Vec<KeyUse>,
    /// Each with the position of its update in the batch.
    reports: Vec<(usize, Report)>,
}

/// How to take apart the reply to an update that has a report.
#[derive(Debug)]
pub(crate) struct Report {
    wanted: Accesses,
    /// Whether the client has sent a transaction, and so expects an array.
    is_array: bool,
}

impl OwnWrites {
    /// Notes the plain writes among these operations. They are going to be stamped above `supersedes`.
    pub(super) fn add_operations(&mut self, operations: &[Operation], supersedes: impl Fn() -> Version) {
        for Operation { key, kind, .. } in operations {
            if let OperationKind::Write { value, expires_at } = kind {
                let content = fingerprint(value.as_deref().map(ValueRef::String), *expires_at);
                self.plain.push(KeyUse {
                    key: key.clone(),
                    accesses: Accesses::CHANGED,
                    supersedes: supersedes(),
                    content,
                });
            }
        }
    }

    /// Notes an update that joins the batch at this position.
    #[cold]
    pub(crate) fn add_update(&mut self, position: usize, update: &mut Update) {
        let report = self.ask(update);
        self.reports.extend(report.map(|report| (position, report)));
    }

    /// Takes in the end of the batch, and removes the reports from the replies.
    #[cold]
    pub(crate) fn finish(&mut self, outcomes: &[Outcome], results: &mut [UpdateResult]) {
        if outcomes.iter().any(|outcome| matches!(outcome, Outcome::Failed(_))) {
            self.unreported.extend(self.plain.drain(..).map(|write| write.key));
        }
        self.uses.append(&mut self.plain);
        for (position, report) in std::mem::take(&mut self.reports) {
            // An update that was taken back has no result.
            let Some(result) = results.get_mut(position) else { break };
            self.take_report(Some(report), result);
        }
    }

    /// Has `run` try an update at once, with a report.
    #[cold]
    pub(crate) fn run_now(
        &mut self,
        update: &Update,
        out: &mut Vec<u8>,
        run: impl FnOnce(&Update, &mut Vec<u8>) -> LocalResult,
    ) -> LocalResult {
        let (mut update, mut reply, first) = (update.clone(), Vec::new(), self.uses.len());
        let report = self.ask(&mut update);
        let result = run(&update, &mut reply);
        let reply = Bytes::from(reply);
        out.extend_from_slice(&report.and_then(|report| self.split(&report, &reply)).unwrap_or(reply));
        // The table has seen these changes happen, and must not expect them again.
        self.uses[first..].iter_mut().for_each(|used| used.content = None);
        result
    }

    /// Adds the request for a report to an update, if one is wanted and the update can be a transaction.
    pub(crate) fn ask(&mut self, update: &mut Update) -> Option<Report> {
        let (wanted, is_array) = (self.wanted?, matches!(update.action, Action::Transaction(_)));
        let mut transaction = Transaction::default();
        match &update.action {
            Action::Transaction(given) => transaction.clone_from(given),
            Action::Script(call) => transaction.push_script((**call).clone()),
            Action::Command(words) => transaction.push_command(words.iter().cloned()),
            _ => {
                self.unreported.extend_from_slice(&update.keys);
                return None;
            }
        }
        let report = if is_array { REPORT_OF_TRANSACTION } else { REPORT };
        transaction.push_command(report.iter().copied().map(Bytes::from_static));
        update.action = Action::Transaction(Arc::new(transaction));
        update.traits -= Traits::IN_PLACE;
        Some(Report { wanted, is_array })
    }

    /// Removes the report from the result of a command that runs on its own. If it is done, its keys are no longer in doubt.
    pub(crate) fn finish_deferred(&mut self, report: Option<Report>, keys: &[Bytes], result: &mut UpdateResult) {
        if report.is_some() && result.is_done() {
            let keys: HashSet<&Bytes> = keys.iter().collect();
            self.unreported.retain(|key| !keys.contains(key));
        }
        self.take_report(report, result);
    }

    fn take_report(&mut self, report: Option<Report>, result: &mut UpdateResult) {
        if let (Some(report), UpdateResult::Done { reply, .. }) = (report, result)
            && let Some(rest) = self.split(&report, reply)
        {
            *reply = rest;
        }
    }

    /// Keeps the uses of a reply, and returns the client's part; `None` if it has no report, as an error or nil.
    fn split(&mut self, &Report { wanted, is_array }: &Report, whole: &Bytes) -> Option<Bytes> {
        let mut elements = split_array(whole)?;
        let Some(uses) = elements.pop().and_then(bulk_content).and_then(KeyUse::decode_all) else {
            return Some(reply::encoded_error(&"INDETERMINATE another node has sent a malformed report"));
        };
        self.uses.extend(uses.into_iter().map(|used| KeyUse { accesses: used.accesses & wanted, ..used }));
        if let ([only], false) = (&elements[..], is_array) {
            return Some(whole.slice_ref(only));
        }
        let mut out = Vec::with_capacity(whole.len());
        reply::array(&mut out, elements.len());
        for element in elements {
            out.extend_from_slice(element);
        }
        Some(out.into())
    }
}

/// The bytes of a reply that is a bulk string.
fn bulk_content(reply: &[u8]) -> Option<&[u8]> {
    reply.strip_prefix(b"$")?.splitn(2, |&byte| byte == b'\n').nth(1)?.strip_suffix(b"\r\n")
}
