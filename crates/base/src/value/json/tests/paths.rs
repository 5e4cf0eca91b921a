//! Paths: their syntax, their bounds, and their results beside those of an independent implementation.

use fastrand::Rng;
use serde_json::{Value as Json, json};

use super::*;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

fn pick<'a>(rng: &mut Rng, choices: &[&'a str]) -> &'a str {
    choices[rng.usize(..choices.len())]
}

/// A value whose long strings make some containers so large that they are split.
fn random_value(rng: &mut Rng, depth: usize) -> Json {
    match rng.usize(if depth > 2 { 5..9 } else { 0..if depth == 0 { 5 } else { 9 } }) {
        0 => json!(rng.i64(-1..3)),
        1 => json!(f64::from(rng.i32(-1..5)) / 2.0),
        2 => json!(pick(rng, &["", "a", "b", "a\"", "é"])),
        3 => [Json::Null, json!(true), json!(false)][rng.usize(..3)].clone(),
        4 => json!("b".repeat(rng.usize(300..1300))),
        5 | 6 => (0..rng.usize(..6)).map(|_| random_value(rng, depth - 1)).collect(),
        _ => Json::Object(
            (0..rng.usize(..6)).map(|_| (pick(rng, &NAMES).to_owned(), random_value(rng, depth - 1))).collect(),
        ),
    }
}

fn random_selector(rng: &mut Rng, depth: usize) -> String {
    let bound = |rng: &mut Rng| if rng.bool() { rng.i32(-6..7).to_string() } else { String::new() };
    match rng.usize(..if depth == 0 { 5 } else { 8 }) {
        0 => format!("'{}'", pick(rng, &NAMES)),
        1 => "*".to_owned(),
        2 => rng.i32(-3..4).to_string(),
        3 => format!("{}:{}", bound(rng), bound(rng)),
        4 => format!("{}:{}:{}", bound(rng), bound(rng), rng.i32(-3..4)),
        _ => format!("?{}", random_filter(rng, depth - 1)),
    }
}

fn random_segments(rng: &mut Rng, depth: usize) -> String {
    let segment = |rng: &mut Rng| match rng.usize(..6) {
        0 => format!("{}{}", pick(rng, &[".", ".."]), pick(rng, &["a", "b", "*"])),
        1 => format!("[{}, {}]", random_selector(rng, depth), random_selector(rng, depth)),
        2 => format!("..[{}]", random_selector(rng, depth)),
        _ => format!("[{}]", random_selector(rng, depth)),
    };
    (0..rng.usize(1..3)).map(|_| segment(rng)).collect()
}

fn random_filter(rng: &mut Rng, depth: usize) -> String {
    // Within a comparison, the other implementation finds nothing at a negative index.
    const QUERIES: [&str; 7] = ["@", "@", "@.a", "@['b']", "@[0]", "@[1].c", "$.a"];
    const LITERALS: [&str; 9] = ["1", "1.0", "0.5", "-1", "'a'", "\"b\"", "'a\"'", "null", "true"];
    match rng.usize(..if depth == 0 { 4 } else { 7 }) {
        0 => format!("{}@{}", pick(rng, &["", "!"]), random_segments(rng, depth)),
        1..4 => {
            let right = if rng.usize(..3) == 0 { pick(rng, &QUERIES) } else { pick(rng, &LITERALS) };
            format!("`{} {} {right}`", pick(rng, &QUERIES), pick(rng, &["==", "!=", "<", "<=", ">", ">="]))
        }
        4 => format!("{}({})", pick(rng, &["", "!"]), random_filter(rng, depth - 1)),
        _ => {
            format!("{} {} {}", random_filter(rng, depth - 1), pick(rng, &["&&", "||"]), random_filter(rng, depth - 1))
        }
    }
}

/// The path with each comparison, which stands in backticks, as the standard defines it by `<` and `==`. The other implementation
/// takes `>` for the opposite of these, also between arrays and objects.
fn by_definitions(path: &str) -> String {
    let spell = |(number, part): (usize, &str)| match part.split(' ').collect::<Vec<_>>()[..] {
        _ if number % 2 == 0 => part.to_owned(),
        [left, ">", right] => format!("{right} < {left}"),
        [left, "<=", right] | [right, ">=", left] => format!("({left} < {right} || {left} == {right})"),
        _ => part.to_owned(),
    };
    path.split('`').enumerate().map(spell).collect()
}

#[test]
fn paths_select_what_another_implementation_of_the_standard_does() {
    let mut selected = 0;
    for seed in 0..300 {
        let rng = &mut Rng::with_seed(seed);
        let json = random_value(rng, 3);
        let text = text(&json.to_string());
        let forms = [Value::Flat([&FLAT_HEADER, text.as_bytes()].concat().into()), in_trees(&text)];
        for _ in 0..30 {
            let path = format!("${}", random_segments(rng, 3));
            let found = serde_json_path::JsonPath::parse(&by_definitions(&path)).unwrap().query(&json).all();
            let expected: Vec<String> = found.iter().map(ToString::to_string).collect();
            selected += usize::from(!expected.is_empty());
            for form in &forms {
                assert_eq!(select(form, &path.replace('`', "")).unwrap(), expected, "seed {seed}: {path}");
            }
        }
    }
    assert!(selected > 2000, "{selected}");
}

#[test]
fn paths_have_the_forms_that_redis_adds() {
    let json = r#"{"a-b":{"$c":[1,{"d":"Alpha","p":"^A"}]},"it's":2,"é":3,"x:y":[[1],{"k":1,"l":2}]}"#;
    let document = text(json).to_value();
    for (path, expected) in [
        ("a-b.$c[0]", "1"),
        (".a-b['$c'][-1].d", r#""Alpha""#),
        (r#"["it's"]"#, "2"),
        (r"$['it\'s', '\u00e9']", "2 3"),
        (".é", "3"),
        ("$.x:y.[0].[0]", "1"),
        ("..d", r#""Alpha""#),
        ("$..[?(@.d =~ '(?i)^al')].p", r#""^A""#),
        ("$..[?(@.d =~ @.p)].d", r#""Alpha""#),
        ("$..[?(@.d =~ 'beta')]", ""),
        (r#"$.x:y[?(@ == [1] || @ == {"l": 2, "k": 1.0})]"#, r#"[1] {"k":1,"l":2}"#),
        ("$.x:y[?(@.* == 1)]", "[1]"),
        ("$.x:y[?(@[-1] == 1)]", "[1]"),
    ] {
        assert_eq!(select(&document, path).unwrap().join(" "), expected, "{path}");
    }
}

#[test]
fn a_wrong_path_is_refused_with_its_position() {
    let (filters, parentheses) = (format!("${}", "[?@".repeat(5)), format!("$[?{}", "(".repeat(33)));
    for (path, expected) in [
        ("", "a name at byte 1"),
        ("$.", "a name at byte 3"),
        ("$.a b", "'.' or '[' at byte 4"),
        ("$[", "a name in quotes, an index, '*' or '?' at byte 3"),
        ("$[1", "',' or ']' at byte 4"),
        ("$['a]", "a string that ends at byte 3"),
        (r"$['\x']", "a string with the escapes of JSON at byte 3"),
        ("$[99999999999999999999]", "an integer of 64 bits at byte 3"),
        ("$[?(@.a == )]", "'@', '$' or a value at byte 12"),
        ("$[?(1)]", "a comparison at byte 6"),
        ("$[?(@.a]", "')' at byte 8"),
        ("$[?@ =~ '(']", "a regular expression in quotes, of moderate size, at byte 9"),
        ("$[?@ =~ '(a{99}){99}']", "a regular expression in quotes, of moderate size, at byte 9"),
        (&filters, "no more than 4 filters within each other at byte 16"),
        (&parentheses, "no more than 32 parentheses within each other at byte 37"),
        (&".a".repeat(40_000), "the end, since a path has 64 KB at most, at byte 65537"),
    ] {
        let error = select(&text("1").to_value(), path).unwrap_err();
        assert_eq!(error.to_string(), format!("invalid JSON path: expected {expected}"), "{path:.40}");
    }
}

#[test]
fn the_work_of_a_path_is_bounded() {
    let deep = text(&("[".repeat(DEPTH_MAX) + &"]".repeat(DEPTH_MAX))).to_value();
    assert_eq!(select(&deep, &format!("${}.a", "..*".repeat(20))), Err(JsonError::TooMuchWork));
    assert_eq!(select(&deep, "$..[?$..[?$..[?$..[?@.a]]]]"), Err(JsonError::TooMuchWork));
    let long = text(&format!("[\"{}\"]", "a".repeat(100_000))).to_value();
    assert_eq!(select(&long, "$[?@ =~ 'a{500}b']"), Err(JsonError::TooMuchWork));
}

#[test]
fn filters_have_the_functions_of_the_standard() {
    let document = r#"["äb","abc",[1,2],{"p":"b","t":"abc"},2]"#;
    for (filter, expected) in [
        ("length(@) == 2 && !@.*", r#""äb""#),
        ("length(@) == count(@.*) && @[0]", "[1,2]"),
        ("match(@, 'a|.b')", r#""äb""#),
        ("search(@, 'c')", r#""abc""#),
        ("search(value(@..t), @.p) && !match(@.t, @.p)", r#"{"p":"b","t":"abc"}"#),
    ] {
        assert_eq!(select(&text(document).to_value(), &format!("$[?{filter}]")).unwrap(), [expected], "{filter}");
    }
}

#[test]
fn a_small_repetition_is_little_work() {
    let document = format!("{:?}", (10_999..19_000).map(|code| code.to_string()).collect::<Vec<_>>());
    assert_eq!(select(&text(&document).to_value(), "$[?@ =~ '^10[0-9]{3}$']").unwrap(), [r#""10999""#]);
}
