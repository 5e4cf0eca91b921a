//! Random commands. Each seed uses only a few families of them, so that the commands of a trial meet on a few keys.
//!
//! In a template, `$a`, `$b` and `$c` are different strings, `$n` is a counter, `$h` a hash, `$s` and `$t` are sets, and `$l`
//! and `$m` lists. Each `$v` is a new value. Semicolons divide commands that follow each other on a connection.

use super::Workload;
use crate::checker::one_redis::{Command, LONG};
use crate::support::rng::SeededRng;

const PLAIN: &[&str] = &["SET $a $v", "SET $a $v", "SET $a $v; GET $b", "GET $a", "MGET $a $b", "MGET $a $b $c"];
const UPDATES: &[&str] = &[
    "SET $a $v NX",
    "APPEND $a $v",
    "DEL $a",
    "INCR $n",
    "INCR $n; SET $a $v",
    "STRLEN $a",
    "GET $a; GET $n",
    "MGET $a $n",
];
const SEVERAL_KEYS: &[&str] = &[
    "MSET $a $v $b $v",
    "MSET $a $v $b $v $c $v",
    "MSETNX $a $v $b $v",
    "DEL $a $b",
    "UNLINK $a $b $c",
    "MGET $a $b $c",
    "EXISTS $a $b",
    "MULTI MGET $a $b $c, INCR $n",
];
const RENAMES: &[&str] = &[
    "SET $a $v",
    "RENAME $a $b",
    "RENAME $a $b",
    "COPY $a $b",
    "COPY $a $b REPLACE",
    "EXISTS $a $b $c",
    "MGET $a $b",
    "EVAL MGET $a $b $c, INCR $n",
];
const HASHES: &[&str] = &[
    "HSET $h f $v",
    "HSET $h g $v; DEL $a",
    "SET $a $v NX; HGET $h g",
    "HGET $h f",
    "HGETALL $h",
    "DEL $h $a",
    "MULTI HGETALL $h, APPEND $a $v",
];
const SETS: &[&str] = &[
    "SADD $s $v",
    "MULTI SADD $s $v, SADD $t $v",
    "EVAL SUNION $s $t, SADD $s $v",
    "SUNION $s $t",
    "SUNION $s $t",
    "SUNION $s",
    "RENAME $s $t",
    "UNLINK $s $t",
];
const LISTS: &[&str] = &[
    "RPUSH $l $v",
    "RPUSH $l $v",
    "SET $a $v; RPUSH $l $v",
    "LPOP $l",
    "BLPOP $l 0.05; GET $a",
    "BLPOP $l $m 0.05",
    "LMOVE $l $m LEFT RIGHT",
    "LRANGE $l 0 -1",
    "EXISTS $l $m",
    "MULTI LRANGE $l 0 -1, RPUSH $m $v",
];
const TRANSACTIONS: &[&str] = &[
    "MULTI SET $a $v, SET $b $v",
    "MULTI GET $a, SET $b $v",
    "MULTI MGET $a $b, DEL $a, APPEND $b $v",
    "MULTI GET $a, GET $b",
    "MULTI SET $a $v, DBSIZE, SET $b $v",
    "WATCH $a; GET $a; MULTI SET $b $v",
    "WATCH $a; WATCH $b; MULTI APPEND $a $v",
    "WATCH $a; MULTI GET $b",
    "MGET $a $b",
];
/// Keys come and go while they are watched.
const WATCHES: &[&str] = &[
    "WATCH $a; WATCH $b; GET $a; MULTI INCR $n",
    "WATCH $l; GET $n; GET $a; MULTI INCR $n",
    "SET $a $v; DEL $a",
    "RPUSH $l $v; LPOP $l",
    "MULTI SET $a $v, DEL $a",
];
const SCRIPTS: &[&str] = &[
    "EVAL SET $a $v, SET $b $v",
    "EVAL GET $a, SET $b $v",
    "EVAL APPEND $a $v",
    "EVAL_OPEN APPEND $a $v, APPEND $b $v",
    "EVAL GET $a, STRLEN $b",
    "EVAL_RO GET $a, GET $b",
    "EVAL_RO GET $a",
    "GET $a",
];
const FAMILIES: &[&[&str]] =
    &[PLAIN, PLAIN, UPDATES, SEVERAL_KEYS, SEVERAL_KEYS, RENAMES, HASHES, SETS, LISTS, TRANSACTIONS, WATCHES, SCRIPTS];

/// The letters of the keys of each type.
const KEY_LETTERS: [&str; 5] = ["abc", "n", "h", "st", "lm"];

/// The commands of one seed.
pub(super) struct CommandMix {
    templates: Vec<&'static str>,
    long_value_percent: u64,
}

/// Makes the commands of one trial.
pub(super) struct Generator<'a> {
    mix: &'a CommandMix,
    rng: SeededRng,
    /// The keys of each type. Each begins with its letter.
    keys: [Vec<String>; KEY_LETTERS.len()],
    values: usize,
}

impl CommandMix {
    pub(super) fn draw(workload: Workload, rng: &mut SeededRng) -> Self {
        let mut templates = match workload != Workload::Writes && rng.happens(15) {
            true => PLAIN.to_vec(),
            false => (0..rng.pick(&[1, 2, 2, 3, 6])).flat_map(|_| rng.pick(FAMILIES)).copied().collect(),
        };
        templates.retain(|template| parse_all(template).iter().all(|command| workload.admits(command)));
        Self { templates, long_value_percent: rng.pick(&[0, 0, 5, 40]) }
    }

    /// None of the trial's keys have a common hash tag, or some, or all.
    pub(super) fn generator(&self, trial: &str, mut rng: SeededRng) -> Generator<'_> {
        let tag_percent = rng.pick(&[0, 0, 60, 100]);
        let mut key = |letter| match rng.happens(tag_percent) {
            true => format!("{letter}:{{{trial}}}"),
            false => format!("{letter}:{trial}"),
        };
        let keys = KEY_LETTERS.map(|letters| letters.chars().map(&mut key).collect());
        Generator { mix: self, rng, keys, values: 0 }
    }
}

impl Generator<'_> {
    /// So many commands for one connection. Templates are often repeated, as in the pipelines of applications.
    pub(super) fn draw(&mut self, count: usize) -> Vec<Command> {
        let mut commands = Vec::new();
        while commands.len() < count {
            let template = self.rng.pick(&self.mix.templates);
            for _ in 0..self.rng.pick(&[1, 1, 1, 1, 2]) {
                commands.extend(self.fill(template));
            }
        }
        commands.truncate(count);
        commands
    }

    /// The commands of a template, with any keys of the right types.
    pub(super) fn fill(&mut self, template: &str) -> Vec<Command> {
        let mut text = template.to_owned();
        for (letters, mut keys) in KEY_LETTERS.into_iter().zip(self.keys.clone()) {
            for letter in letters.chars() {
                text = text.replace(&format!("${letter}"), &keys.swap_remove(self.rng.index(keys.len())));
            }
        }
        while text.contains("$v") {
            self.values += 1;
            let padding = if self.rng.happens(self.mix.long_value_percent) { LONG } else { "" };
            text = text.replacen("$v", &format!("v{}{padding}", self.values), 1);
        }
        parse_all(&text)
    }
}

/// The command that reads the whole value of a generator's key.
pub(super) fn read_of(key: &str) -> Command {
    Command::parse(&match &key[..1] {
        "h" => format!("HGETALL {key}"),
        "s" | "t" => format!("SUNION {key}"),
        "l" | "m" => format!("LRANGE {key} 0 -1"),
        _ => format!("GET {key}"),
    })
}

fn parse_all(text: &str) -> Vec<Command> {
    text.split("; ").map(Command::parse).collect()
}
