//! Sends each costly example in each form to a nearly full cluster.

use std::sync::Arc;

use memchr::memmem;
use ringkv::command::catalog::spec::Flags;
use ringkv::peer::MemorySocket;
use ringkv::store::StoredRecord;
use tokio::io::AsyncReadExt;

use crate::allocator::measure;
use crate::examples::{definitions, encode, examples, fillings, spec_of, words_of};
use crate::support::cluster::{TestCluster, slot};
use crate::{MARGIN, ask, figure, set_key_limit, start};

/// All repetitions of an example of two megabytes together exceed the margin.
const REPETITIONS: usize = 20;
/// What the limit leaves free before each trial.
const FREE_BYTES: usize = 1 << 20;
/// One command may make a few copies of its value before the thread serves others. The turns between several commands go by
/// the clock, which stands still here.
const STRETCH_BYTES_MAX: usize = 20 << 20;

/// Calls the command in its arguments again and again with the keys of the repetitions, and keeps the replies.
const REPEATING_SCRIPT: &str = "local replies = {} for n = 1, table.remove(ARGV) do local words = {} \
    for i, word in ipairs(ARGV) do words[i] = word == 'new0' and 'new' .. n - 1 or word end \
    replies[n] = redis.pcall(unpack(words)) end return replies";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Form {
    Alone,
    Pipeline,
    Transaction,
    Script,
    Connections,
}

impl Form {
    const ALL: [Self; 5] = [Self::Alone, Self::Pipeline, Self::Transaction, Self::Script, Self::Connections];

    /// What each connection sends.
    fn requests(self, example: &str) -> Vec<Vec<u8>> {
        let repeated = |count| (0..count).map(|number| encode(&words_of(example, number))).collect::<Vec<_>>();
        match self {
            Self::Alone => repeated(1),
            Self::Pipeline => vec![repeated(REPETITIONS).concat()],
            Self::Transaction => vec![[encode(&["MULTI"]), repeated(REPETITIONS).concat(), encode(&["EXEC"])].concat()],
            Self::Script => {
                let call = ["EVAL", REPEATING_SCRIPT, "0"].map(Vec::from).into();
                vec![encode(&[call, words_of(example, 0), vec![REPETITIONS.to_string().into()]].concat())]
            }
            Self::Connections => repeated(REPETITIONS),
        }
    }
}

/// Reads all replies of a connection without keeping them, and returns the errors among them.
async fn errors_of(mut socket: MemorySocket) -> Vec<String> {
    let (mut buffer, mut errors) = (vec![0; 64 << 10], Vec::new());
    buffer[..2].copy_from_slice(b"\r\n");
    while let count @ 1.. = socket.read(&mut buffer[2..]).await.unwrap() {
        let read = &buffer[..count + 2];
        let lines =
            memmem::find_iter(read, b"\r\n-").map(|at| read[at + 3..].split(|&byte| byte == b'\r').next().unwrap());
        errors.extend(
            lines
                .filter(|line| line.first().is_some_and(u8::is_ascii_uppercase))
                .map(|line| String::from_utf8_lossy(line).into_owned()),
        );
        buffer.copy_within(count..count + 2, 0);
    }
    errors
}

/// Sends each of these on a connection of its own to the first node, and returns the errors.
pub(crate) async fn send(cluster: &TestCluster, requests: &[Vec<u8>]) -> Vec<String> {
    let mut clients = Vec::new();
    for request in requests {
        let client = cluster.connect(0);
        client.send_bytes(request);
        client.send(&["QUIT"]);
        clients.push(tokio::spawn(errors_of(client.into_socket())));
    }
    let mut errors = Vec::new();
    for client in clients {
        errors.extend(client.await.unwrap());
    }
    errors
}

/// Sets a limit, and waits until all follow it. The ledger does so ten times a second, and the peers' reports of room four times.
async fn change_limit(cluster: &TestCluster, bytes: usize) {
    set_key_limit(cluster, bytes);
    cluster.sleep_ms(if cluster.indices().len() > 3 { 300 } else { 110 }).await;
}

/// The live record of a key at each of its replicas.
fn copies_of(cluster: &TestCluster, key: &str) -> impl Iterator<Item = Option<StoredRecord>> {
    cluster.replicas_of(key).into_iter().map(move |node| {
        let node = cluster.node(node);
        node.replica().store.read(slot(key), key.as_bytes(), node.replica().wall.now(), |it| it.live().cloned())
    })
}

/// Whether all replicas have the value and the expiry of this record. A key may be written again unchanged, under a new version.
fn has_content(cluster: &TestCluster, key: &str, expected: &StoredRecord) -> bool {
    let content = |record: &StoredRecord| (record.to_value(), record.expires_at());
    copies_of(cluster, key).all(|copy| {
        copy.is_some_and(|copy| copy.version() == expected.version() || content(&copy) == content(expected))
    })
}

/// A cluster with the keys of the examples.
struct Trials {
    cluster: Arc<TestCluster>,
    /// Each key, the requests that make it, and its record after these.
    keys: Vec<(&'static str, Vec<u8>, Option<StoredRecord>)>,
    limit: usize,
}

impl Trials {
    async fn new(cluster: Arc<TestCluster>) -> Self {
        assert_eq!(send(&cluster, &[definitions()]).await, [""; 0]);
        let requests = |lines: Vec<&str>| lines.iter().flat_map(|line| encode(&words_of(line, 0))).collect();
        let keys = fillings().map(|(key, lines)| (key, requests(lines), None)).collect();
        let mut trials = Self { cluster, keys, limit: usize::MAX / 4 };
        trials.restore().await;
        trials.limit = figure(&trials.cluster, "used_memory_dataset").await + FREE_BYTES;
        change_limit(&trials.cluster, trials.limit).await;
        trials
    }

    /// Undoes what a trial has written, and returns whether it had changed one of the filled keys.
    async fn restore(&mut self) -> bool {
        let cluster = &self.cluster;
        let mut deletes: Vec<_> = (0..REPETITIONS).map(|number| format!("DEL new{number}")).collect();
        deletes.extend(["SELECT 1", "DEL v"].map(String::from));
        let replies = cluster.connect(0).pipeline(&deletes).await;
        assert!(
            replies.iter().all(|reply| !reply.as_ref().unwrap().starts_with('-')),
            "a full node refuses deletes: {replies:?}"
        );
        let changed: Vec<_> = self
            .keys
            .iter_mut()
            .filter(|(key, _, filled)| !filled.as_ref().is_some_and(|filled| has_content(cluster, key, filled)))
            .collect();
        let has_changes = !changed.is_empty();
        if has_changes {
            change_limit(cluster, usize::MAX / 4).await;
        } else {
            set_key_limit(cluster, usize::MAX / 4);
        }
        cluster
            .wait_until("no node is full", |cluster| {
                cluster.indices().all(|node| !cluster.node(node).local().refuses_writes())
            })
            .await;
        for (key, requests, filled) in changed {
            assert_eq!(send(cluster, &[[&encode(&["DEL", key])[..], requests].concat()]).await, [""; 0], "{key}");
            *filled = copies_of(cluster, key).flatten().max_by_key(StoredRecord::version);
        }
        change_limit(cluster, self.limit).await;
        has_changes
    }

    /// What is wrong with an example.
    async fn faults_of(&mut self, example: &str) -> Vec<String> {
        let spec = spec_of(example);
        let writes = spec.flags.contains(Flags::WRITE) || spec.name == "eval";
        let cluster = Arc::clone(&self.cluster);
        ask(
            &cluster,
            if writes { "CONFIG SET maxmemory-policy noeviction" } else { "CONFIG SET maxmemory-policy allkeys-lru" },
        )
        .await;
        // A read of a node's own copies costs no other node anything.
        let busy_nodes = if writes || cluster.indices().len() > 3 { cluster.indices().len() } else { 1 };
        // Links in memory carry a forwarded value whole, where real ones send it in chunks.
        let stretch_max = STRETCH_BYTES_MAX * if cluster.indices().len() > 3 { 2 } else { 1 };
        let key_count =
            || cluster.indices().map(|node| cluster.node(node).replica().store.counts().live_keys).collect::<Vec<_>>();
        let (keys_before, mut faults, mut fits_alone) = (key_count(), Vec::new(), true);
        for form in Form::ALL {
            let requests = form.requests(example);
            let (errors, cost) = measure(send(&cluster, &requests)).await;
            let mut check =
                |holds: bool, fault: String| faults.extend((!holds).then(|| format!("{example}, {form:?}: {fault}")));
            check(cost.peak <= busy_nodes * MARGIN, format!("takes {} MiB", cost.peak >> 20));
            check(
                cost.stretch <= stretch_max || form != Form::Alone,
                format!("allocates {} MiB while nobody else is served", cost.stretch >> 20),
            );
            let unexpected = errors.iter().find(|error| !is_expected(error, form));
            check(unexpected.is_none(), format!("gets {unexpected:?}"));
            let is_refused = errors.iter().any(|error| error.contains("The request needs more memory"));
            fits_alone &= form != Form::Alone || !is_refused;
            check(
                writes || !fits_alone || !is_refused || form != Form::Connections,
                "is refused although it would fit later".into(),
            );
            let is_one_request = matches!(form, Form::Alone | Form::Transaction | Form::Script);
            let must_keep_keys = !writes || is_refused && is_one_request;
            let has_other_keys = must_keep_keys && key_count() != keys_before;
            let has_changes = (writes || has_other_keys) && self.restore().await;
            check(!(has_other_keys || must_keep_keys && has_changes), "changes the keys".into());
        }
        faults
    }
}

/// Whether an error is a refusal, or follows from the example or its form.
fn is_expected(error: &str, form: Form) -> bool {
    let of_values = ["not an integer", "not a valid float", "not a float"].iter().any(|text| error.contains(text));
    error.starts_with("OOM")
        || of_values
        || form != Form::Alone && !error.contains("NOQUORUM") && !error.contains("INDETERMINATE")
}

async fn check_all(nodes: u16, read_quorum: u16) {
    let (_alone, cluster) = start(nodes, read_quorum).await;
    let mut trials = Trials::new(cluster).await;
    let word = std::env::var("RINGKV_EXAMPLES").unwrap_or_default();
    let mut faults = Vec::new();
    for example in examples().filter(|example| example.contains(&word)) {
        faults.extend(trials.faults_of(example).await);
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn no_command_overwhelms_a_single_node() {
    check_all(1, 1).await;
}

#[tokio::test(start_paused = true)]
async fn nor_three_nodes() {
    check_all(3, 1).await;
}

#[tokio::test(start_paused = true)]
async fn nor_five_nodes_with_strict_reads() {
    check_all(5, 2).await;
}
