//! The replies of both protocols for both kinds of paths, and the errors.

use super::*;

const DOCUMENT: &str = r#"{"n":1,"s":"é","b":true,"a":[1,2.5,"x"],"o":{"n":2.5,"a":[]}}"#;

/// Checks lines of a command on [`DOCUMENT`], its reply in RESP2 and, if it differs, that in RESP3. An error changes nothing.
fn check(start: Option<&str>, cases: &str) {
    for case in cases.lines().map(str::trim).filter(|case| !case.is_empty()) {
        let parts: Vec<&str> = case.split(" => ").collect();
        for (protocol, expected) in [(Protocol::Resp2, parts[1]), (Protocol::Resp3, parts[parts.len() - 1])] {
            let (mut value, mut reply) = (start.and_then(document), String::new());
            for command in parts[0].split(" ; ") {
                let before = value.clone();
                reply = run(&mut value, &command.split(' ').collect::<Vec<_>>(), protocol);
                assert!(!reply.starts_with('-') || value == before, "{command} has changed the document");
            }
            let is_length = |line: &&str| line.strip_prefix('$').is_some_and(|len| len.parse::<usize>().is_ok());
            let lines = reply.lines().filter(|line| !is_length(line));
            let words: Vec<&str> = lines.map(|line| if matches!(line, "_" | "$-1") { "nil" } else { line }).collect();
            assert_eq!(words.join(" "), expected, "{} in {protocol:?}", parts[0]);
        }
    }
}

#[test]
fn reads_reply_with_all_values_or_for_a_legacy_path_with_the_first() {
    check(
        Some(DOCUMENT),
        r#"
        JSON.GET k $..n => [1,2.5]
        JSON.GET k ..n => 1
        JSON.GET k $.none => []
        JSON.GET k .none => -ERR Path '.none' does not exist
        JSON.GET k n .s n => {"n":1,".s":"é"}
        JSON.GET k n $["b"] none => {"n":[1],"$[\"b\"]":[true],"none":[]}
        JSON.GET k n none => -ERR Path 'none' does not exist
        JSON.GET k INDENT ~ NOESCAPE newline | SPACE _ $.o => [|~{|~~"n":_2.5,|~~"a":_[]|~}|]
        JSON.GET k SPACE => -ERR syntax error
        JSON.TYPE k $.* => *5 integer string boolean array object => *1 *5 integer string boolean array object
        JSON.TYPE k o.n => number => *1 number
        JSON.TYPE k none => nil => *1 nil
        JSON.STRLEN k $['s','n'] => *2 :2 nil
        JSON.STRLEN k n => -WRONGTYPE wrong type of path value - expected string but found integer
        JSON.ARRLEN k $..a => *2 :3 :0
        JSON.ARRLEN k ..a => :3
        JSON.ARRLEN k none => -ERR Path 'none' does not exist
        JSON.ARRLEN k a a => -ERR wrong number of arguments for 'json.arrlen' command
        JSON.OBJLEN k => :5
        JSON.OBJLEN k none => nil
        JSON.OBJKEYS k $['o','a'] => *2 *2 n a nil
        JSON.ARRINDEX k $..a 2.50 => *2 :1 :-1
        JSON.ARRINDEX k a 1.0 => :-1
        JSON.ARRINDEX k a "x" -1 => :2
        JSON.ARRINDEX k a "x" 0 -1 => :-1
        JSON.ARRINDEX k a "x" 3 => :-1
        JSON.RESP k a => *4 +[ :1 2.5 x => *4 +[ :1 ,2.5 x
        JSON.RESP k $['b','o'] => *2 +true *5 +{ n 2.5 a *1 +[ => *2 +true *5 +{ n ,2.5 a *1 +[
        JSON.DEBUG MEMORY k $.a => *1 :11
        JSON.DEBUG MEMORY k => :65
        "#,
    );
}

#[test]
fn writes_reply_for_all_values_or_for_a_legacy_path_for_the_last() {
    check(
        Some(DOCUMENT),
        r#"
        JSON.NUMINCRBY k $..['n','s'] 1 => [2,null,3.5] => *3 :2 nil ,3.5
        JSON.NUMMULTBY k ..n 2 => 5.0 => *1 ,5.0
        JSON.NUMINCRBY k $['n','n'] 1 ; JSON.GET k n => 2
        JSON.NUMINCRBY k n 18446744073709551614 => 18446744073709551615 => *1 ,18446744073709551615
        JSON.NUMMULTBY k $..n 1e308 => -ERR the result is not a number of 64 bits
        JSON.NUMINCRBY k n "1" => -ERR the value is not a number
        JSON.NUMINCRBY k s 1 => -WRONGTYPE wrong type of path value - expected number but found string
        JSON.TOGGLE k $['b','n'] => *2 :0 nil
        JSON.TOGGLE k b => false
        JSON.STRAPPEND k s "\n" => :3
        JSON.STRAPPEND k s 1 => -ERR the value is not a JSON string: put it in double quotes
        JSON.ARRAPPEND k ..a 1 [2] => :2
        JSON.ARRAPPEND k none 1 => -ERR Path 'none' does not exist
        JSON.ARRAPPEND k a 1 [2 => -ERR EOF while parsing a list at line 1 column 2
        JSON.ARRINSERT k $.a -1 0 {} ; JSON.GET k a => [1,2.5,0,{},"x"]
        JSON.ARRINSERT k $..a 1 0 => -ERR index out of bounds
        JSON.ARRPOP k $..a => *2 "x" nil
        JSON.ARRPOP k a -9 => 1
        JSON.ARRPOP k o.a => nil
        JSON.ARRTRIM k $..a 1 99 => *2 :2 :0
        JSON.CLEAR k $..* => :3
        JSON.CLEAR k $.o.* => :1
        JSON.DEL k $..* => :5
        JSON.FORGET k $.* ; JSON.GET k => {}
        JSON.DEL k ; JSON.GET k => nil
        "#,
    );
}

#[test]
fn set_and_merge_add_only_the_last_member_of_a_path() {
    let (deepest, too_deep) = ("[".repeat(125) + &"]".repeat(125), "[".repeat(126) + &"]".repeat(126));
    let depth = "-ERR a document can have 127 levels of arrays and objects at most";
    let cases = format!(
        r#"
        JSON.SET k $.o.new 1 ; JSON.SET k $.o.n 0 ; JSON.GET k o => {{"n":0,"a":[],"new":1}}
        JSON.SET k $.n 2 NX => nil
        JSON.SET k $.new 2 XX => nil
        JSON.SET k $ 2 nx => nil
        JSON.SET k $.none.new 2 => nil
        JSON.SET k $.n.new 2 => nil
        JSON.SET k $.a[3] 2 => -ERR array index out of range
        JSON.SET k $.*.new 2 => -ERR wrong static path: it selects nothing, and a new member needs a path of only names and indices
        JSON.SET k $ 2 NX XX => -ERR syntax error
        JSON.SET k $ [1.5] FPHA FP16 => -ERR FPHA is not supported: every number keeps its 64 bits
        JSON.SET k $.o.new {deepest} => +OK
        JSON.SET k $.o.new {too_deep} => {depth}
        JSON.SET k $.o.n {too_deep} => {depth}
        JSON.ARRAPPEND k $.o.a {deepest} => {depth}
        JSON.MERGE k $ {{"o":{{"n":{too_deep}}}}} => -ERR recursion limit exceeded at line 1 column 136
        JSON.MERGE k $.o {{"n":{too_deep}}} => {depth}
        JSON.MERGE k $ {{"n":null,"s":null,"b":null,"a":{{"c":null,"d":[null]}},"o":{{"e":1}}}} ; JSON.GET k => {{"a":{{"d":[null]}},"o":{{"n":2.5,"a":[],"e":1}}}}
        JSON.MERGE k $.o.n null ; JSON.MERGE k $.o.new {{"a":null}} ; JSON.GET k o => {{"a":[],"new":{{}}}}
        JSON.MERGE k $.a[0] null ; JSON.GET k a => [null,2.5,"x"]
        JSON.MERGE k $.none.new 1 => nil
        "#
    );
    check(Some(DOCUMENT), &cases);
}

#[test]
fn a_missing_key_has_the_replies_of_redis() {
    let missing = "-ERR could not perform this operation on a key that doesn't exist";
    let cases = format!(
        r#"
        JSON.GET k $ => nil
        JSON.GET k $[ => -ERR invalid JSON path: expected a name in quotes, an index, '*' or '?' at byte 3
        JSON.TYPE k $ => nil => *1 nil
        JSON.RESP k $ => nil
        JSON.STRLEN k => nil
        JSON.OBJKEYS k => nil
        JSON.ARRLEN k $ => {missing}
        JSON.ARRINDEX k . 1 => {missing}
        JSON.CLEAR k => {missing}
        JSON.TOGGLE k $ => {missing}
        JSON.DEL k $.a => :0
        JSON.DEBUG MEMORY k => :0
        JSON.SET k $.a 1 => -ERR new objects must be created at the root
        JSON.MERGE k $.a 1 => -ERR new objects must be created at the root
        JSON.SET k $ 1 XX => nil
        JSON.MERGE k $ {{"a":1,"b":null}} ; JSON.GET k => {{"a":1}}
        "#
    );
    check(None, &cases);
}
