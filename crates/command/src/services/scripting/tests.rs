//! Scripts on a single node. What the engine does by itself is tested there.

use std::sync::atomic::{AtomicUsize, Ordering};

use ringkv_base::codec::Protocol;
use ringkv_cluster::coordinator::{Executor, Keys, LocalResult, RunScope, UpdateEngine};
use ringkv_cluster::handler::UpdateContext;

use crate::catalog::table;
use crate::request::updates::Commands;
use crate::services::transaction::context::is_about_node;

use super::*;
use crate::testing::{NOW, TestBench, assert_replies};

// The replies were recorded from redis-server 7.0.15.

#[test]
fn scripts_read_and_write_any_keys() {
    assert_replies(&[
        ("EVAL \"return redis.call('SET', KEYS[1], ARGV[1])\" 1 a 5", "+OK\r\n"),
        ("EVAL \"return redis.call('INCR', KEYS[1])\" 1 a", ":6\r\n"),
        ("EVAL \"return redis.call('GET', 'a')\" 0", "$1\r\n6\r\n"),
        (
            "EVAL \"redis.call('SET', 'b', 1) redis.call('SET', 'c', redis.call('GET', 'a')) return {1, 'x'}\" 0",
            "*2\r\n:1\r\n$1\r\nx\r\n",
        ),
        ("MGET b c", "*2\r\n$1\r\n1\r\n$1\r\n6\r\n"),
        (
            "EVAL \"redis.call('SET', 'd', 1) return redis.call('INCR', 'd', 'e')\" 0",
            "-ERR Wrong number of args calling Redis command from script script: 0d73cd64f338772cd65aa4e45dc50a722d6801be, on @user_script:1.\r\n",
        ),
        ("GET d", "$1\r\n1\r\n"),
    ]);
}

#[test]
fn wrong_arguments_are_refused_as_by_redis() {
    assert_replies(&[
        ("EVAL \"return 1\" x", "-ERR value is not an integer or out of range\r\n"),
        ("EVAL \"return 1\" -1", "-ERR Number of keys can't be negative\r\n"),
        ("EVAL \"return 1\" 2 a", "-ERR Number of keys can't be greater than number of args\r\n"),
        ("EVALSHA ffffffffffffffffffffffffffffffffffffffff 0", "-NOSCRIPT No matching script. Please use EVAL.\r\n"),
        ("EVALSHA x 0", "-NOSCRIPT No matching script. Please use EVAL.\r\n"),
        ("SCRIPT KILL", "-NOTBUSY No scripts in execution right now.\r\n"),
        ("SCRIPT FLUSH x", "-ERR SCRIPT FLUSH only support SYNC|ASYNC option\r\n"),
        (
            "EVAL_RO \"return redis.call('SET', 'a', 1)\" 0",
            "-ERR Write commands are not allowed from read-only scripts. script: 920a07f443019e7350f07db671ce6a75fcc99e2c, on @user_script:1.\r\n",
        ),
    ]);
}

#[test]
fn a_script_that_ran_is_known_by_its_sha1() {
    let mut bench = TestBench::single_node();
    let sha1 = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    assert_eq!(bench.ask(&format!("SCRIPT EXISTS {sha1}")), "*1\r\n:0\r\n");
    assert_eq!(bench.ask("EVAL \"return 1\" 0"), ":1\r\n");
    assert_eq!(bench.ask(&format!("SCRIPT EXISTS {sha1} x")), "*2\r\n:1\r\n:0\r\n");
    assert_eq!(bench.ask(&format!("EVALSHA {} 0", sha1.to_uppercase())), ":1\r\n");
    assert!(bench.ask("INFO memory").contains("\nnumber_of_cached_scripts:1\r"));
    assert!(matches!(bench.ask_with_flow("SCRIPT FLUSH").1, Flow::Defer(_)));
    assert!(bench.ask("INFO memory").contains("\nnumber_of_cached_scripts:0\r"));
    assert!(bench.ask(&format!("EVALSHA {sha1} 0")).starts_with("-NOSCRIPT"));
}

/// The update of EVAL with so many keys among these words.
fn eval<'a>(bench: &TestBench, source: &str, key_count: usize, words: impl IntoIterator<Item = &'a str>) -> Update {
    let header = [source.to_owned().into(), key_count.to_string().into()];
    let words = words.into_iter().map(|word| word.to_owned().into()).collect();
    let call = prepare(&bench.server, &bench.state, (CommandId::Eval, Database::DEFAULT), &header, words).unwrap();
    // Without an origin, its reply has no trace.
    let call = ScriptCall { origin: None, ..call };
    update_of(&bench.server, call, Protocol::Resp2)
}

/// Counts the runs of updates.
#[derive(Default)]
struct CountedRuns(AtomicUsize);

impl Executor for CountedRuns {
    fn describe(&self, action: &Action) -> Result<(Keys, Traits), String> {
        Commands::default().describe(action)
    }

    fn run(&self, action: Option<&Action>, context: &mut UpdateContext<'_>, scope: Option<RunScope<'_>>) {
        self.0.fetch_add(1, Ordering::Relaxed);
        // A busy machine must not make the script count as slow.
        context.is_interruptible = false;
        Commands::default().run(action, context, scope.map(|scope| RunScope { may_block: true, ..scope }));
    }
}

/// Carries out a script on a single node. Returns its reply, and how often it has run.
fn count_runs(bench: &TestBench, source: &str, key: &str) -> (String, usize) {
    let (runs, mut out) = (Arc::new(CountedRuns::default()), Vec::new());
    let engine = UpdateEngine::new(Arc::clone(&bench.server.coordinator), runs.clone());
    let result = eval(bench, source, 1, [key]).with_ref(|update| engine.update_local(update, NOW, &mut out));
    assert!(matches!(result, LocalResult::Done));
    (String::from_utf8(out).unwrap(), runs.0.load(Ordering::Relaxed))
}

#[test]
fn a_script_that_computes_its_keys_runs_once() {
    let mut bench = TestBench::single_node();
    let add_job = "local id = redis.call('INCR', KEYS[1]) redis.call('SET', '{q}job' .. id, id) \
                   redis.call('RPUSH', 'waiting', id) return redis.call('INCRBY', 'other' .. id, id)";
    for id in 1..=3 {
        assert_eq!(count_runs(&bench, add_job, "{q}id"), (format!(":{id}\r\n"), 1));
    }
    assert_eq!(bench.ask("MGET {q}job3 other2"), "*2\r\n$1\r\n3\r\n$1\r\n2\r\n");
    assert_eq!(bench.ask("LLEN waiting"), ":3\r\n");
}

#[test]
fn a_script_with_too_many_slots_to_lock_runs_again_without_locks() {
    let mut bench = TestBench::single_node();
    let many = "for i = 1, 400 do redis.call('INCR', 'k' .. i) end return redis.call('INCR', KEYS[1])";
    assert_eq!(count_runs(&bench, many, "n"), (":1\r\n".to_owned(), 2));
    assert_eq!(bench.ask("MGET k1 k400"), "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
}

#[test]
fn scripts_that_need_each_others_locks_lose_no_update() {
    const CALLS: usize = 200;
    let mut bench = TestBench::single_node();
    let both = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[1] == 'a' and 'b' or 'a')";
    std::thread::scope(|threads| {
        for key in ["a", "b"] {
            let (update, engine) = (eval(&bench, both, 1, [key]), &bench.server.updates);
            let attempt = move || {
                matches!(update.with_ref(|update| engine.update_local(update, NOW, &mut Vec::new())), LocalResult::Done)
            };
            threads.spawn(move || std::iter::repeat_with(attempt).filter(|&is_done| is_done).take(CALLS).count());
        }
    });
    assert_eq!(bench.ask("MGET a b"), format!("*2\r\n$3\r\n{0}\r\n$3\r\n{0}\r\n", 2 * CALLS));
}

#[test]
fn every_command_that_redis_allows_in_a_script_is_carried_out() {
    let bench = TestBench::single_node();
    let redis = include_str!("../../catalog/introspect/redis_7_0_15.txt");
    let allowed = redis.lines().filter(|line| !line.contains("+noscript")).filter_map(|line| line.split(' ').next());
    let specs = allowed.filter_map(|name| table::find_visible(name.as_bytes()));
    for spec in specs.filter(|spec| spec.subcommands.is_empty() && !is_about_node(spec)) {
        let filler = std::iter::repeat("0");
        let words: Vec<_> = spec.name.split('|').chain(filler).take(spec.arity.unsigned_abs().into()).collect();
        let (update, mut out) = (eval(&bench, "return redis.call(unpack(ARGV))", 0, words), Vec::new());
        bench.server.updates.update_without_keys_now(&update, &mut out);
        let reply = String::from_utf8_lossy(&out);
        assert!(
            !reply.contains("cannot be carried out") && !reply.contains("not allowed from"),
            "{}: {reply}",
            spec.name
        );
    }
}
