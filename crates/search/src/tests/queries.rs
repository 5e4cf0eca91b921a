//! What single features of queries mean.

use bytes::Bytes;
use ringkv_base::time::UnixMs;
use ringkv_base::value::Hash;

use super::{Bench, NOW, SHARDS, keys_of, table_of, words};
use crate::{Plan, SearchError, Selection, Verb, Work};

const NOTHING: [&str; 0] = [];

fn with_texts(definition: &str, texts: &[&str]) -> Bench {
    let mut bench = Bench::new(definition);
    for (number, text) in texts.iter().enumerate() {
        bench.put_hash(&number.to_string(), &[("t", text)]);
    }
    bench
}

#[test]
fn words_are_found_by_their_stems_unless_that_is_turned_off() {
    let texts = ["She RUNS", "running late", "the runner", "Äpfel und Birnen"];
    let bench = with_texts("SCHEMA t TEXT", &texts);
    assert_eq!(bench.keys("run", ""), ["0", "1"]);
    assert_eq!(bench.keys("running", "VERBATIM"), ["1"]);
    assert_eq!(bench.keys("äPFEL", ""), ["3"]);
    assert_eq!(bench.keys("the", ""), NOTHING);
    assert_eq!(bench.keys("%runer%", ""), ["2"]);
    assert_eq!(bench.keys("*ning", ""), ["1"]);
    assert_eq!(with_texts("SCHEMA t TEXT NOSTEM", &texts).keys("run", ""), NOTHING);
    assert_eq!(with_texts("STOPWORDS 0 SCHEMA t TEXT", &texts).keys("the", ""), ["2"]);
    assert_eq!(with_texts("LANGUAGE german SCHEMA t TEXT", &texts).keys("Birne", ""), ["3"]);
}

#[test]
fn scores_are_those_of_bm25() {
    let bench = with_texts("SCHEMA t TEXT", &["cat dog dog dog", "cat", "bird", "cat cat dog"]);
    let outcome = bench.search("cat", "WITHSCORES").unwrap();
    assert_eq!(keys_of(&outcome), ["1", "3", "0"]);
    let (rarity, relative_length) = (f64::ln(1.0 + 1.5 / 3.5), 1.0 / 2.25);
    let expected = rarity * 2.2 / (1.0 + 1.2 * (0.25 + 0.75 * relative_length));
    assert!((outcome.rows[0].score - expected).abs() < 1e-12, "{outcome:?}");
    assert_eq!(bench.keys("cat | bird", "")[0], "2");
    assert_eq!(bench.keys("(cat)=>{$weight: 9} | bird", "DIALECT 2")[0], "1");
}

#[test]
fn the_dialects_bind_differently() {
    let bench = with_texts("SCHEMA t TEXT", &["red wood", "red", "green"]);
    assert_eq!(bench.keys("-red wood", "DIALECT 1"), ["1", "2"]);
    assert_eq!(bench.keys("-red wood", "DIALECT 2"), NOTHING);
}

#[test]
fn a_parameter_is_never_parsed_as_a_query() {
    let texts = ["x", "y", "x}|@t:{y", "x|y", "*"];
    let bench = with_texts("SCHEMA t TAG", &texts);
    for (number, text) in texts.iter().enumerate() {
        assert_eq!(bench.keys("@t:{$p}", &format!("PARAMS 2 p {text} DIALECT 2")), [number.to_string()]);
    }
    let bench = with_texts("SCHEMA t TEXT", &["red", "green", "red green"]);
    assert_eq!(bench.keys("$p", "PARAMS 2 p red|green DIALECT 2"), ["2"]);
    assert_eq!(bench.keys("$p", "PARAMS 2 p -red DIALECT 2"), ["0", "2"]);
}

#[test]
fn a_document_with_a_wrong_field_is_counted_until_it_is_corrected() {
    let mut bench = with_texts("SCHEMA t NUMERIC", &["1", "one"]);
    let summary = bench.index.summary(&SHARDS);
    assert_eq!((summary.documents, summary.faults), (1, 1));
    assert_eq!(summary.last_fault, Some(("1".into(), "The field `t` is no number".to_owned())));
    assert_eq!(bench.keys("*", ""), ["0"]);
    bench.put_hash("1", &[("t", "2")]);
    assert_eq!((bench.keys("@t > 0", "").len(), bench.index.summary(&SHARDS).faults), (2, 0));
}

#[test]
fn a_document_is_due_when_one_of_its_fields_expires() {
    let (mut bench, mut hash) = (Bench::new("SCHEMA t TAG"), Hash::open(None).unwrap());
    hash.insert(b"t", b"x");
    hash.insert(b"other", b"y");
    hash.set_expiry(b"t", Some(UnixMs(NOW.0 + 5)));
    bench.put("k", &hash.into_value().unwrap());
    assert_eq!(bench.index.due_keys(UnixMs(NOW.0 + 4)).count(), 0);
    assert_eq!(bench.index.due_keys(UnixMs(NOW.0 + 5)).collect::<Vec<_>>(), ["k"]);
}

#[test]
fn paths_are_returned_as_their_dialect_has_them() {
    let mut bench = Bench::new("ON JSON SCHEMA $.tags[*] AS tags TAG $.on AS on TAG");
    bench.put_json("k", r#"{"tags":["a","b"],"on":true,"more":{"n":1}}"#);
    let returned = "RETURN 5 tags $.more.n AS n $.none";
    assert_eq!(table_of(&bench.search("@on:{true}", returned).unwrap()), "a 1 -");
    assert_eq!(table_of(&bench.search("@tags:{b}", &format!("{returned} DIALECT 3")).unwrap()), r#"["a","b"] [1] -"#);
}

#[test]
fn a_long_search_ends_when_its_owner_says_so() {
    let bench = with_texts("SCHEMA t TEXT", &["red wood"].repeat(2000));
    let request = [vec![Bytes::from("\"red wood\"")], words("LIMIT 0 2000")].concat();
    let plan = Plan::parse(&bench.index.definition, Verb::Search, &request).unwrap();
    let selection =
        Selection::new((&bench.index, &SHARDS), (&plan, &plan.page_after(0)), None, &mut Work::new(&|| false));
    assert_eq!(selection.err(), Some(SearchError::Interrupted));
}

#[test]
fn a_hyphen_between_two_words_negates_nothing() {
    let mut bench = Bench::new("SCHEMA t TEXT u TEXT");
    bench.put_hash("both", &[("t", "free Wi-Fi")]);
    bench.put_hash("apart", &[("t", "wi"), ("u", "fi")]);
    bench.put_hash("one", &[("t", "wi")]);
    for dialect in ["DIALECT 1", "DIALECT 2"] {
        assert_eq!(
            ["@t:wi-fi", "wi -fi", "-wi-fi"].map(|query| bench.keys(query, dialect)),
            [["both"], ["one"], ["one"]]
        );
    }
}

#[test]
fn a_first_page_is_the_start_of_all_rows_and_takes_no_look_at_the_others() {
    let (mut bench, mut random) =
        (Bench::new("SCHEMA t TEXT n NUMERIC g TAG SORTABLE u TAG SORTABLE UNF"), fastrand::Rng::with_seed(1));
    for _ in 0..6000 {
        let (number, tag) = (random.u16(..900).to_string(), format!("{}{}", random.alphabetic(), random.u8(..20)));
        bench.put_hash(
            &random.u16(..5000).to_string(),
            &[("t", "green tea"), ("n", &number), ("g", &tag), ("u", &tag)][..random.usize(1..=4)],
        );
    }
    for order in ["", "SORTBY n", "SORTBY n DESC", "SORTBY g", "SORTBY g DESC", "SORTBY u"] {
        for query in ["*", "@n:[100 800]", "@n:[0 20]"] {
            let page = |limit| bench.keys(query, &format!("NOCONTENT {order} LIMIT {limit}"));
            assert_eq!(page("3 10"), page("0 9000")[3..13], "{query} {order}");
        }
        assert_eq!(bench.work_of(&super::words(&format!("* {order}")), 15), 0, "{order}");
    }
    assert_eq!(bench.work_of(&["@n:[7] \"green tea\"".into()], 3), 0);
}
