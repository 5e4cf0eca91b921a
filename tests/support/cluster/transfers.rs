//! The transactions of tests. Most are transfers between accounts: updates of two keys whose sum stays the same.

use std::time::Duration;

use ringkv::codec::Protocol;
use ringkv::command::{parse_update, reply_of};
use ringkv::coordinator::Update;

use super::client::Client;
use super::{ClientReply, TestCluster, index};

/// Moves an amount from one account to another. The two accounts and the amount follow.
pub(crate) const TRANSFER: &str =
    r#"EVAL "redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1]) return 0" 2"#;
/// The same, but it does not declare the second account.
pub(crate) const OPEN_TRANSFER: &str =
    r#"EVAL "redis.call('DECRBY', KEYS[1], ARGV[2]) redis.call('INCRBY', ARGV[1], ARGV[2]) return 0" 1"#;
/// Draws a number from a counter, writes a value to the key `counter:number`, and returns the number.
pub(crate) const ENQUEUE: &str =
    "local number = redis.call('INCR', KEYS[1]) redis.call('SET', KEYS[1] .. ':' .. number, ARGV[1]) return number";
const TOTAL: &str = "local sum = 0 for i = 1, #KEYS do sum = sum + (redis.call('GET', KEYS[i]) or 0) end return sum";
/// Its arguments are a value, a letter for each key that says whether it gets that, and the keys that are not declared.
const READ_AND_WRITE: &str = "local found = {} for i = 1, #ARGV[2] do \
    found[i] = redis.call('GET', KEYS[i]) or '-' \
    if ARGV[2]:sub(i, i) == 'w' then redis.call('SET', KEYS[i], ARGV[1]) end \
    end return table.concat(found, ' ')";
const ADD_UNDECLARED_KEYS: &str = "for i = 3, #ARGV do KEYS[#KEYS + 1] = ARGV[i] end ";

/// The same text with a word in place of each of these scripts.
pub(crate) fn with_names_of_scripts(text: &str) -> String {
    let names = [
        (TRANSFER, "TRANSFER"),
        (OPEN_TRANSFER, "OPEN TRANSFER"),
        (ENQUEUE, "ENQUEUE"),
        (TOTAL, "TOTAL"),
        (READ_AND_WRITE, "READ AND WRITE"),
        (ADD_UNDECLARED_KEYS, "OPEN "),
    ];
    names.iter().fold(text.to_owned(), |text, (script, name)| text.replace(script, name))
}

/// The command that adds up these accounts, which are divided by spaces.
pub(crate) fn total_of(accounts: &str) -> String {
    format!("EVAL \"{TOTAL}\" {} {accounts}", accounts.split(' ').count())
}

/// The command that returns the values of `keys`, which are divided by spaces, and gives `value` to those that end in `!`.
/// It declares only the first `declared` of them.
pub(crate) fn read_and_write(declared: usize, value: &str, keys: &str) -> String {
    let letters: String = keys.split(' ').map(|key| if key.ends_with('!') { 'w' } else { 'r' }).collect();
    let mut words: Vec<&str> = keys.split(' ').map(|key| key.trim_end_matches('!')).collect();
    let opening = if declared < words.len() { ADD_UNDECLARED_KEYS } else { "" };
    words.splice(declared..declared, [value, &letters]);
    format!("EVAL \"{opening}{READ_AND_WRITE}\" {declared} {}", words.join(" "))
}

/// The update with these words, as nodes forward it.
pub(crate) fn update_of(words: &[&str]) -> Update {
    parse_update(words.iter().map(|word| super::bytes(word)).collect(), Protocol::Resp2).expect("an update")
}

/// The update of an open script with one declared key.
pub(crate) fn script(source: &str, key: &str, argument: &str) -> Update {
    update_of(&["ROPEN", "0", "REVAL", "RW", "0", source, "1 0", key, argument])
}

impl Client {
    /// Increments counters in one transaction, and returns the last of them.
    pub(crate) async fn count_up(&mut self, counters: &[&str]) -> ClientReply {
        match self.transaction(counters.iter().map(|counter| format!("INCR {counter}"))).await {
            ClientReply::Value(Some(counts)) => ClientReply::value(counts.rsplit(':').next().unwrap()),
            failure => failure,
        }
    }

    /// Watches and reads accounts, and writes the sums with these amounts if the accounts are unchanged.
    pub(crate) async fn watch_and_add(&mut self, amounts: &[(&str, i64)]) -> ClientReply {
        let accounts: Vec<&str> = amounts.iter().map(|(account, _)| *account).collect();
        let watched = self.call(&format!("WATCH {}", accounts.join(" "))).await;
        if watched != ClientReply::value("+OK") {
            return watched.of_read();
        }
        let mut writes = Vec::new();
        for (account, amount) in amounts {
            let balance: i64 = match self.call(&format!("GET {account}")).await {
                ClientReply::Value(digits) => digits.map_or(0, |digits| digits.parse().expect("a number")),
                failure => return failure.of_read(),
            };
            writes.push(format!("SET {account} {}", balance + amount));
        }
        self.transaction(writes).await
    }
}

impl TestCluster {
    /// Has node 0 give both keys the value `new`, and cuts these nodes off from the others when they have promised.
    pub(crate) async fn interrupt_transaction(&self, [one, other]: [&str; 2], lost: &[usize]) {
        let rest: Vec<usize> = self.indices().filter(|node| !lost.contains(node)).collect();
        for to in self.indices().skip(1) {
            self.network.set_delay(index(0), index(to), Duration::from_millis(10));
        }
        let transaction = read_and_write(2, "new", &format!("{one}! {other}!"));
        let (reply, ()) = tokio::join!(self.call(0, &transaction), async {
            self.sleep_ms(15).await;
            for (&node, &other) in lost.iter().flat_map(|node| rest.iter().map(move |other| (node, other))) {
                self.network.cut(index(node), index(other));
            }
        });
        // The reply is known if the first key and the commit record still have their quorums.
        assert!(matches!(reply, ClientReply::Indeterminate(_)) || reply == ClientReply::value("- -"), "{reply:?}");
    }

    /// Gives the engine of `node` several updates at the same time, so that they can form a group.
    pub(crate) async fn update_at_once(&self, node: usize, updates: Vec<Update>) -> Vec<String> {
        let results = self.node(node).updates.update(updates).await;
        results.into_iter().map(|result| super::text(reply_of(result)).trim_end().replace("\r\n", " ")).collect()
    }
}
