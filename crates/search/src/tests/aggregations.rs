//! The steps of FT.AGGREGATE.

use super::{Bench, table_of};
use crate::Verb;

/// The rows after these steps, whose words are divided by semicolons.
fn aggregate(steps: &str) -> String {
    let mut bench = Bench::new("SCHEMA kind TAG price NUMERIC name TEXT");
    let items = [("tea", "3", "Green"), ("tea", "5", "Black"), ("cup", "8", "Large"), ("tea", "10", "Green")];
    for (number, (kind, price, name)) in items.into_iter().enumerate() {
        bench.put_hash(&format!("k{number}"), &[("kind", kind), ("price", price), ("name", name), ("note", "n")]);
    }
    let words: Vec<_> =
        std::iter::once("*").chain(steps.split(';')).map(|word| word.trim().to_owned().into()).collect();
    bench.run(Verb::Aggregate, &words).map_or_else(|error| error.to_string(), |outcome| table_of(&outcome))
}

#[test]
fn each_reducer_sees_the_rows_of_all_shards() {
    for (reducer, expected) in [
        ("COUNT; 0", "tea 3, cup 1"),
        ("COUNT_DISTINCT; 1; @name", "tea 2, cup 1"),
        ("SUM; 1; @price", "tea 18, cup 8"),
        ("MIN; 1; @price", "tea 3, cup 8"),
        ("MAX; 1; @price", "tea 10, cup 8"),
        ("AVG; 1; @price", "tea 6, cup 8"),
        ("QUANTILE; 2; @price; 0.5", "tea 5, cup 8"),
        ("TOLIST; 1; @name", "tea [Green Black], cup [Large]"),
        ("FIRST_VALUE; 4; @price; BY; @name; ASC", "tea 5, cup 8"),
    ] {
        assert_eq!(aggregate(&format!("GROUPBY; 1; @kind; REDUCE; {reducer}")), expected, "{reducer}");
    }
}

#[test]
fn steps_are_taken_in_their_order() {
    assert_eq!(aggregate("SORTBY; 2; @price; DESC; LIMIT; 1; 2"), "8, 5");
    assert_eq!(aggregate("LIMIT; 0; 2; SORTBY; 2; @price; DESC"), "5, 3");
    assert_eq!(
        aggregate("FILTER; @price > 3 && @kind == 'tea'; APPLY; (@price + 1) * 2; AS; x"),
        "5 tea 12, 10 tea 22"
    );
    assert_eq!(
        aggregate("LOAD; 2; @__key; @note; APPLY; upper(substr(@name, 0, 2)); AS; x; LIMIT; 0; 1"),
        "k0 n Green GR"
    );
    assert_eq!(aggregate("GROUPBY; 1; @kind; REDUCE; COUNT; 0; AS; n; GROUPBY; 0; REDUCE; MAX; 1; @n"), "3");
}

#[test]
fn a_wrong_step_says_what_is_wrong() {
    assert_eq!(aggregate("GROUPBY; 1; @kind; SORTBY; 1; @price"), "Property `price` not loaded nor in pipeline");
    assert!(aggregate("APPLY; @price +; AS; x").starts_with("Syntax error at offset 8"));
    assert!(aggregate("GROUPBY; 0; REDUCE; HLL; 1; @price").starts_with("ringkv does not offer the reducer `HLL`"));
    for nested in ["(", "-", "!", "abs("] {
        let error = aggregate(&format!("FILTER; {}1", nested.repeat(100_000)));
        assert!(error.starts_with("Syntax error"), "{nested}: {error}");
    }
    assert_eq!(aggregate(&format!("LIMIT; 0; 1; APPLY; {}1; AS; x", "1+".repeat(99_999))), "100000");
}

/// The bench compares each outcome of one searcher and of three with that of all rows at once.
#[test]
fn searchers_that_drop_rows_while_they_read_give_the_same_outcome() {
    let (mut bench, mut random) = (Bench::new("SCHEMA kind TAG price NUMERIC"), fastrand::Rng::with_seed(1));
    for number in 0..300 {
        bench.put_hash(
            &format!("k{number}"),
            &[("kind", &*random.u8(..9).to_string()), ("price", &format!("0.{}", random.u8(..40)))],
        );
    }
    for (steps, rows) in [
        ("LOAD * SORTBY 2 @price DESC MAX 7", 7),
        ("LOAD 1 @__key FILTER @price>0.2 SORTBY 1 @kind APPLY @price*2 AS twice LIMIT 5 30", 30),
        ("LOAD 1 @__key FILTER @price>0.2 LIMIT 1 1", 1),
        ("SORTBY 1 @price LIMIT 0 0", 0),
        (
            "GROUPBY 1 @kind REDUCE SUM 1 @price REDUCE STDDEV 1 @price REDUCE TOLIST 1 @price REDUCE FIRST_VALUE 1 @price",
            9,
        ),
    ] {
        assert_eq!(
            bench.run(Verb::Aggregate, &super::words(&format!("* {steps}"))).unwrap().rows.len(),
            rows,
            "{steps}"
        );
    }
}

#[test]
fn functions_compute_with_places_texts_and_times() {
    // 1709210096 is Thursday, 29 February 2024, 12:34:56.
    for (expression, expected) in [
        ("geodistance('0,0', 1, 0)", "111226.3"),
        ("geodistance(0, 0, 1, 0) - geodistance('0,0', '1,0')", "0"),
        ("geodistance(0, 0)", "-"),
        ("format('%s has %s%%', 'tea', 1.5)", "tea has 1.5%"),
        ("format('%s %s', 1)", "-"),
        ("split(' a, b,,c ')", "[a b c]"),
        ("split('<a>/b|c', '/|', '<>')", "[a b c]"),
        ("case(1 > 2, 'yes', 'no')", "no"),
        ("timefmt(1709210096)", "2024-02-29T12:34:56Z"),
        ("timefmt(month(1709210096), '%d %b %Y %T')", "01 Feb 2024 00:00:00"),
        ("timefmt(0, '%')", "-"),
        ("year(1e300)", "-"),
        ("year(-1)", "1969"),
        ("monthofyear(1709210096)", "1"),
        ("dayofyear(1709210096)", "59"),
        ("dayofmonth(1709210096)", "29"),
        ("dayofweek(1709210096)", "4"),
        ("parsetime('2024-02-29T12:34:56Z')", "1709210096"),
        ("parsetime('1970-02', '%Y-%m')", "2678400"),
        ("parsetime('1970-01-01 14 +0100', '%F %H %z')", "46800"),
        ("parsetime('1970-01-02 and more', '%F')", "86400"),
        ("parsetime('2023-02-29', '%F')", "-"),
    ] {
        assert_eq!(aggregate(&format!("LIMIT; 0; 1; APPLY; {expression}; AS; x")), expected, "{expression}");
    }
}

#[test]
fn a_row_is_in_a_group_for_each_element_of_a_list() {
    let list = "APPLY; split(format('%s,%s', @kind, @name)); AS; x";
    assert_eq!(
        aggregate(&format!("{list}; GROUPBY; 1; @x; REDUCE; COUNT; 0")),
        "Green 2, tea 3, Black 1, Large 1, cup 1"
    );
    assert_eq!(
        aggregate("APPLY; split('b,a'); AS; x; APPLY; split(''); AS; y; GROUPBY; 3; @x; @y; @x"),
        "a - a, a - b, b - a, b - b"
    );
}

#[test]
fn a_text_that_would_exceed_the_bound_is_not_built() {
    let repeat = format!("APPLY; format('{}'{}); AS; name", "%s".repeat(1000), ", @name".repeat(1000));
    assert!(aggregate(&[&*repeat; 3].join(";")).starts_with("The rows of a search may take"));
}
