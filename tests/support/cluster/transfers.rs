//! The transactions of tests. Most are transfers between accounts: updates of two keys whose sum stays the same.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use ringkv::codec::{Protocol, reply};
use ringkv::command::{Commands, parse_update, reply_of};
use ringkv::coordinator::{Action, Executor, Keys, RunScope, Traits, Update};
use ringkv::handler::{Change, Interruption, UpdateContext};

use super::{ClientReply, TestCluster, index};

/// Moves an amount from one account to another: `TRANSFER from to amount`.
pub(crate) const TRANSFER: &str = "TRANSFER";
/// The same, but like a script it finds out about the second account only when it runs.
pub(crate) const OPEN_TRANSFER: &str = "OPENTRANSFER";
/// Adds up accounts: `TOTAL account..`.
pub(crate) const TOTAL: &str = "TOTAL";
/// Replies with the values of keys, and gives those that end in `!` a new one: `READWRITE declared value key..`. It finds
/// out about all but the first `declared` keys only when it runs.
pub(crate) const READ_AND_WRITE: &str = "READWRITE";

/// Draws a number from a counter, writes a value to the key `counter:number`, and replies with the number: `ENQUEUE counter value`.
pub(crate) const ENQUEUE: &str = "ENQUEUE";
/// Appends `s` to its keys, but only on a thread that serves no clients: `SLOW key..`.
pub(crate) const SLOW: &str = "SLOW";
/// Panics, as an update with a bug would: `PANIC key`.
pub(crate) const PANIC: &str = "PANIC";

thread_local! {
    /// How often scripts have run on this thread.
    pub(crate) static SCRIPT_RUNS: Cell<usize> = const { Cell::new(0) };
}

/// The commands of a node, and those above.
pub(crate) struct TestCommands;

impl Executor for TestCommands {
    fn describe(&self, action: &Action) -> Result<(Keys, Traits), String> {
        let Action::Command(args) = action else { return Commands::default().describe(action) };
        Ok(match &args[0] {
            name if name == READ_AND_WRITE => {
                let declared = super::text(&args[1]).parse().unwrap();
                let traits = if declared < args.len() - 3 { Traits::OPEN } else { Traits::empty() };
                (args[3..].iter().take(declared).map(|word| key_of(word)).collect(), traits)
            }
            name if name == TRANSFER => (args[1..3].into(), Traits::empty()),
            name if name == OPEN_TRANSFER || name == ENQUEUE => (args[1..2].into(), Traits::OPEN),
            name if name == TOTAL || name == PANIC || name == SLOW => (args[1..].into(), Traits::empty()),
            _ => return Commands::default().describe(action),
        })
    }

    fn run(&self, action: Option<&Action>, context: &mut UpdateContext<'_>, scope: Option<RunScope<'_>>) {
        match context.args.first().and_then(|name| std::str::from_utf8(name).ok()) {
            Some(READ_AND_WRITE) => read_and_write(context),
            Some(TRANSFER | OPEN_TRANSFER) => transfer(context),
            Some(TOTAL) => total(context),
            Some(PANIC) => panic!("a bug"),
            Some(ENQUEUE) => enqueue(context),
            Some(SLOW) => append_slowly(context),
            Some(_) => Commands::default().run(action, context, scope),
            None => {
                SCRIPT_RUNS.set(SCRIPT_RUNS.get() + usize::from(matches!(action, Some(Action::Script(_)))));
                // A busy machine must not make a script or a transaction count as slow.
                Commands::default().run(action, context, scope.map(|scope| RunScope { may_block: true, ..scope }));
            }
        }
    }
}

/// What an account holds; 0 without a record.
fn balance(context: &UpdateContext<'_>, account: usize) -> i64 {
    let value = context.current[account].and_then(|current| current.value.as_string()?.as_block());
    value.map_or(0, |value| std::str::from_utf8(value).expect("digits").parse().expect("a number"))
}

fn transfer(context: &mut UpdateContext<'_>) {
    if context.keys.len() < 2 {
        return context.more_keys.push(Bytes::copy_from_slice(context.args[2]));
    }
    let amount: i64 = std::str::from_utf8(context.args[3]).expect("digits").parse().expect("a number");
    for (account, change) in [(0, -amount), (1, amount)] {
        let value = (balance(context, account) + change).to_string().into();
        context.changes.push((account, Change::Put { value, expires_at: None }));
    }
    reply::integer(context.out, 0);
}

fn total(context: &mut UpdateContext<'_>) {
    let total = (0..context.current.len()).map(|account| balance(context, account)).sum();
    reply::integer(context.out, total);
}

fn enqueue(context: &mut UpdateContext<'_>) {
    let number = balance(context, 0) + 1;
    let job = format!("{}:{number}", super::text(context.args[1]));
    let Some(position) = context.keys.iter().position(|key| *key == job.as_bytes()) else {
        return context.more_keys.push(job.into());
    };
    for (key, value) in [(0, number.to_string()), (position, super::text(context.args[2]))] {
        context.changes.push((key, Change::Put { value: value.into(), expires_at: None }));
    }
    reply::integer(context.out, number);
}

fn append_slowly(context: &mut UpdateContext<'_>) {
    if context.must_be_quick() {
        context.interruption = Some(Interruption::TooSlow);
        return;
    }
    for (key, current) in context.current.iter().enumerate() {
        let before = current.and_then(|current| current.value.as_string()?.as_block()).unwrap_or_default();
        context.changes.push((key, Change::Put { value: (super::text(before) + "s").into(), expires_at: None }));
    }
    reply::ok(context.out);
}

fn key_of(word: &[u8]) -> Bytes {
    Bytes::copy_from_slice(word.strip_suffix(b"!").unwrap_or(word))
}

fn read_and_write(context: &mut UpdateContext<'_>) {
    let (value, words) = (super::text(context.args[2]), &context.args[3..]);
    if let Some(next) = words.get(context.keys.len()) {
        return context.more_keys.push(key_of(next));
    }
    let found = context.current.iter().map(|current| current.and_then(|current| current.value.as_string()?.as_block()));
    reply::bulk(context.out, &found.map(|value| value.unwrap_or(b"-")).collect::<Vec<_>>().join(&b' '));
    for (key, _) in words.iter().enumerate().filter(|(_, word)| word.ends_with(b"!")) {
        context.changes.push((key, Change::Put { value: value.clone().into(), expires_at: None }));
    }
}

/// The update with these words, which may have spaces.
pub(crate) fn update_of(words: &[&str]) -> Update {
    Update::parse(words.iter().map(|word| super::bytes(word)).collect(), Protocol::Resp2, &TestCommands)
        .expect("an update")
}

impl TestCluster {
    /// Has node 0 give both keys the value `new`, and cuts these nodes off from the others when they have promised.
    pub(crate) async fn interrupt_transaction(&self, [one, other]: [&str; 2], lost: &[usize]) {
        let rest: Vec<usize> = self.indices().filter(|node| !lost.contains(node)).collect();
        for to in self.indices().skip(1) {
            self.network.set_delay(index(0), index(to), Duration::from_millis(10));
        }
        let transaction = format!("{READ_AND_WRITE} 2 new {one}! {other}!");
        let (reply, ()) = tokio::join!(self.update(0, &transaction), async {
            self.sleep_ms(15).await;
            for (&node, &other) in lost.iter().flat_map(|node| rest.iter().map(move |other| (node, other))) {
                self.network.cut(index(node), index(other));
            }
        });
        assert!(matches!(reply, ClientReply::Indeterminate(_)), "{reply:?}");
    }

    /// Increments counters in one transaction, and returns the last of them.
    pub(crate) async fn count_up(&self, node: usize, counters: &[&str]) -> ClientReply {
        let mut words = vec![Bytes::from("REXEC"), format!("0{}", " 2".repeat(counters.len())).into()];
        words.extend(counters.iter().flat_map(|counter| ["INCR".into(), super::bytes(counter)]));
        let (node, exec) = (self.node(node), parse_update(words, Protocol::Resp2).expect("a transaction"));
        let Some(replies) = node.serve(node.update(vec![exec])).await else { return ClientReply::Died };
        match super::text(&replies[0]).trim_end().rsplit_once(':') {
            Some((_, count)) if replies[0].starts_with(b"*") => ClientReply::value(count),
            _ => ClientReply::of_update(&replies[0]),
        }
    }

    /// Several clients send `node` an update each, at the same time.
    pub(crate) async fn update_at_once(&self, node: usize, updates: Vec<Update>) -> Vec<String> {
        let results = self.node(node).updates.update(updates).await;
        results.into_iter().map(|result| super::text(reply_of(result)).trim_end().replace("\r\n", " ")).collect()
    }

    /// Adds amounts to accounts as a client with WATCH does: it reads them, and writes the sums if they are unchanged.
    pub(crate) async fn watch_and_add(&self, node: usize, amounts: &[(&str, i64)]) -> ClientReply {
        let node = self.node(node);
        let keys: Vec<Bytes> = amounts.iter().map(|(key, _)| Bytes::copy_from_slice(key.as_bytes())).collect();
        let work = async {
            let records = match node.coordinator.read_all(node.coordinator.quorum(), &keys).await {
                Ok(records) => records,
                Err(error) => return ClientReply::NotWritten(error.to_string()),
            };
            let mut words = vec![Bytes::from("REXEC"), format!("{}{}", keys.len(), " 3".repeat(keys.len())).into()];
            let mut commands = Vec::new();
            for ((key, record), (_, amount)) in keys.iter().zip(records).zip(amounts) {
                let found = record.and_then(|record| {
                    Some((record.version.to_string(), Bytes::copy_from_slice(&record.value?.string()?.to_bytes())))
                });
                let (version, digits) = found.unwrap_or_else(|| ("-".to_owned(), "0".into()));
                let balance: i64 = String::from_utf8_lossy(&digits).parse().expect("a number");
                words.extend([key.clone(), version.into()]);
                commands.extend(["SET".into(), key.clone(), (balance + amount).to_string().into()]);
            }
            let exec = parse_update([words, commands].concat(), Protocol::Resp2).expect("a transaction");
            match &node.update(vec![exec]).await[0][..] {
                b"*-1\r\n" => ClientReply::nil(),
                [b'*', ..] => ClientReply::value(":0"),
                error => ClientReply::of_update(error),
            }
        };
        node.serve(work).await.unwrap_or(ClientReply::Died)
    }
}
