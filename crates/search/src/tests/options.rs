//! The options of FT.SEARCH that change which documents are found, their scores, or their texts.

use super::{Bench, table_of};

#[test]
fn filters_restrict_the_whole_query() {
    let mut bench = Bench::new("SCHEMA t TEXT n NUMERIC p GEO");
    for (number, text) in ["red", "blue", "red", "green"].into_iter().enumerate() {
        bench
            .put_hash(&format!("k{number}"), &[("t", text), ("n", &number.to_string()), ("p", &format!("{number},0"))]);
    }
    for (options, expected) in [
        ("FILTER n (0 +inf", "k1 k2"),
        ("FILTER n -inf (2 FILTER n 1 9", "k1"),
        ("GEOFILTER p 0 0 112 km", "k0 k1"),
        ("GEOFILTER p 0 0 112 km FILTER n 2 2", ""),
    ] {
        assert_eq!(bench.keys("red|blue", &format!("{options} SORTBY n")).join(" "), expected, "{options}");
    }
    for (options, problem) in [
        ("FILTER t 1 2", "no NUMERIC field `t`"),
        ("FILTER n 1 x", "`x` is no number"),
        ("GEOFILTER p 0 99 1 m", "`99` is no latitude"),
    ] {
        assert!(bench.search("*", options).unwrap_err().to_string().ends_with(problem), "{options}");
    }
}

/// Documents whose keys are the positions of their texts.
fn with_texts(texts: &[&str]) -> Bench {
    let mut bench = Bench::new("SCHEMA t TEXT g TAG");
    for (number, text) in texts.iter().enumerate() {
        bench.put_hash(&number.to_string(), &[("t", *text), ("g", "red")]);
    }
    bench
}

#[test]
fn the_slop_counts_the_other_words_among_all_wanted_ones() {
    let bench = with_texts(&["red shoes run", "red old shoe will never run", "running in red shoes", "blue shoe"]);
    for (query, options, expected) in [
        ("red shoe run", "SLOP 0", "0 2"),
        ("red (shoe run)", "SLOP 1", "0 2"),
        ("red shoe run", "SLOP 2", "0 1 2"),
        ("red shoe run", "INORDER", "0 1"),
        ("(red|blue) sh* @g:{red}", "SLOP 0 INORDER", "0 2 3"),
        ("run \"red shoes\"", "SLOP 0 INORDER", "2"),
        ("(red shoe)=>{$slop: 1}", "SLOP 0", "0 1 2"),
        ("-(red shoe)", "SLOP 0", "1 3"),
    ] {
        assert_eq!(
            bench.keys(query, &format!("{options} SORTBY __key DIALECT 2")).join(" "),
            expected,
            "{query} {options}"
        );
    }
}

#[test]
fn the_words_of_the_query_are_marked_and_summarized() {
    let bench = with_texts(&["(Red) shoes: one two\nthree red shoe four über red!"]);
    for (query, options, expected) in [
        ("shoe -blue üb*", "HIGHLIGHT TAGS [ ]", "(Red) [shoes]: one two\nthree red [shoe] four [über] red!"),
        ("\"red shoe\"", "SUMMARIZE LEN 3 HIGHLIGHT FIELDS 1 t", "three <b>red</b> <b>shoe</b>... "),
        ("red four", "SUMMARIZE FRAGS 2 LEN 4 SEPARATOR |", "Red) shoes: one two|three red shoe four|"),
        ("red four", "SUMMARIZE FRAGS 1 LEN 4", "three red shoe four... "),
        ("two", "SUMMARIZE LEN 3", "one two three... "),
        ("*", "SUMMARIZE LEN 1", "Red... "),
    ] {
        assert_eq!(table_of(&bench.search(query, &format!("{options} RETURN 1 t DIALECT 2")).unwrap()), expected);
        let outcome = bench.search(query, &format!("{options} DIALECT 2")).unwrap();
        if options.contains("FIELDS") {
            assert_eq!((table_of(&outcome).as_str(), outcome.rows[0].content.len()), (expected, 0));
        } else {
            assert_eq!(outcome.rows[0].content, [("t".into(), expected.into()), ("g".into(), "red".into())]);
        }
    }
    let long_tags = format!("HIGHLIGHT TAGS {} x", "x".repeat(1 << 20));
    assert!(
        with_texts(&[&"red ".repeat(600)]).search("red", &long_tags).unwrap_err().to_string().starts_with("The rows")
    );
}

#[test]
fn a_json_document_stays_whole_beside_its_marked_fields() {
    let mut bench = Bench::new("ON JSON SCHEMA $.t AS t TEXT");
    bench.put_json("k", r#"{"t":"red shoe"}"#);
    let outcome = bench.search("red", "HIGHLIGHT").unwrap();
    assert_eq!(table_of(&outcome), "<b>red</b> shoe");
    assert_eq!(outcome.rows[0].content[0].1, r#"{"t":"red shoe"}"#);
}

#[test]
fn each_scorer_follows_its_formula() {
    let bench = with_texts(&["red shoes", "red red old old old shoe", "blue"]);
    let scores = |query: &str, scorer: &str| -> [f64; 2] {
        let rows = bench.search(query, &format!("SCORER {scorer} WITHSCORES SORTBY __key")).unwrap().rows;
        [rows[0].score, rows[1].score]
    };
    let (bm25, rarity) = (scores("red shoe", "BM25STD"), 2.5_f64.log2());
    for (query, scorer, expected) in [
        ("red shoe", "TFIDF", [2.0 * rarity, rarity / 4.0]),
        ("red", "TFIDF.DOCNORM", [rarity / 2.0, rarity / 3.0]),
        ("shoe (red|old)", "DISMAX", [2.0, 4.0]),
        ("red", "DOCSCORE", [1.0, 1.0]),
        ("red shoe", "BM25STD.NORM", bm25.map(|score| score / bm25[0])),
        ("red shoe", "BM25STD.TANH", bm25.map(|score| (score / 4.0).tanh())),
        ("red shoe", "BM25STD.TANH BM25STD_TANH_FACTOR 1", bm25.map(f64::tanh)),
    ] {
        let found = scores(query, scorer);
        assert!((0..2).all(|row| (found[row] - expected[row]).abs() < 1e-9), "{scorer}: {found:?}");
    }
}

#[test]
fn an_index_has_the_documents_that_meet_its_filter_at_present() {
    let mut bench =
        Bench::new("FILTER @n>@least&&!startswith(@__key,'x') SCHEMA t TEXT SORTABLE n NUMERIC least NUMERIC");
    let mut put = |key: &str, number: &str| {
        bench.put_hash(key, &[("t", "red"), ("n", number), ("least", "9")]);
        let summary = bench.index.summary(&super::SHARDS);
        (table_of(&bench.search("red", "RETURN 1 __key SORTBY t").unwrap()), summary.documents, summary.faults)
    };
    assert_eq!(put("a", "10"), ("a".into(), 1, 0));
    assert_eq!(put("b", "9"), ("a".into(), 1, 0));
    assert_eq!(put("x", "10"), ("a".into(), 1, 0));
    assert_eq!(put("b", "11"), ("a, b".into(), 2, 0));
    assert_eq!(put("a", "no number"), ("b".into(), 1, 0));
    bench.index.remove(b"a");
    bench.put_hash("c", &[("t", "red"), ("n", "12"), ("least", "0")]);
    assert_eq!(bench.index.summary(&super::SHARDS).documents, 2);
}

#[test]
fn a_filter_reads_json_and_is_bounded() {
    let mut bench = Bench::new("ON JSON FILTER @kind=='shoe' SCHEMA $.kind AS kind TAG");
    bench.put_json("a", r#"{"kind":"shoe"}"#);
    bench.put_json("b", r#"{"kind":"hat"}"#);
    assert_eq!(table_of(&bench.search("*", "RETURN 1 __key").unwrap()), "a");

    let mut bench = Bench::new(&format!("FILTER {} SCHEMA t TEXT", ["@t"; 1000].join("&&")));
    bench.put_hash("long", &[("t", "x".repeat(100_000))]);
    assert_eq!(bench.index.summary(&super::SHARDS).faults, 1);
    for (filter, problem) in [("@t>", "expected a number"), ("format('%s',@t)", "does not offer the functions format")]
    {
        let definition = crate::Definition::parse(super::words(&format!("FILTER {filter} SCHEMA t TEXT"))).unwrap();
        let error = crate::DocumentFilter::of(&definition).unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
    }
}
