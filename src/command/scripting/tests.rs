//! Scripts on a single node. What the engine does by itself is tested there.

use crate::command::context::Flow;

use super::super::testing::{TestBench, assert_replies};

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
    assert!(matches!(bench.ask_with_flow("SCRIPT FLUSH").1, Flow::Defer(_)));
    assert!(bench.ask(&format!("EVALSHA {sha1} 0")).starts_with("-NOSCRIPT"));
}
