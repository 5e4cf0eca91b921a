//! No value of a parameter removes its condition, or widens it.

use bytes::Bytes;

use super::{Bench, keys_of, words};
use crate::Verb;
use crate::error::Result;

/// Each owner has one document, whose key is its name.
fn with_owners(options: &str, owners: &[&str]) -> Bench {
    let others = "state TAG n NUMERIC place GEO v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
    let mut bench = Bench::new(&format!("SCHEMA owner TEXT {options} tag TAG {options} {others}"));
    for &owner in owners {
        let fields = [("owner", owner), ("tag", owner), ("state", "open"), ("n", "1"), ("place", "1,1"), ("v", "1234")];
        bench.put_hash(owner, &fields);
    }
    bench
}

fn request(query: &str, value: &str, dialect: u8) -> Vec<Bytes> {
    let options = words(&format!("DIALECT {dialect} PARAMS 4 v 1234 p"));
    [vec![query.to_owned().into()], options, vec![value.to_owned().into()]].concat()
}

fn owners(bench: &Bench, query: &str, value: &str) -> Result<Vec<String>> {
    bench.run(Verb::Search, &request(query, value, 2)).map(|outcome| keys_of(&outcome))
}

#[test]
fn a_value_that_no_document_has_finds_nothing() {
    let bench = with_owners("INDEXEMPTY", &["x", "bob", "John Smith"]);
    let texts = [
        "$p",
        "@owner:$p",
        "@owner:($p|$p)",
        "$p bob",
        "$p*",
        "*$p",
        "*$p*",
        "%$p%",
        "%%%$p%%%",
        "-(-$p)",
        "($p)=>{$weight:2}",
    ];
    let tags = ["@tag:{$p}", "@tag:{$p*}", "@tag:{*$p}", "@tag:{*$p*}", "@tag:{zoe|$p}"];
    for condition in texts.into_iter().chain(tags) {
        for value in ["", " ", "*", "-", "\\", "\0", "|", "\"\"", ")|(*", "Will", "to be or not", "Will Smith"] {
            for (verb, dialect, end) in
                [(Verb::Search, 1, ""), (Verb::Search, 2, "=>[KNN 3 @v $v]"), (Verb::Aggregate, 3, "")]
            {
                let query = format!("({condition} @state:{{open}}){end}");
                assert!(
                    bench.run(verb, &request(&query, value, dialect)).unwrap().rows.is_empty(),
                    "{query} with {value:?}"
                );
            }
        }
    }
}

#[test]
fn the_stop_words_of_a_value_are_looked_for() {
    let all = ["Will", "Will Smith", "John Smith"];
    let bench = with_owners("", &all);
    assert_eq!(owners(&bench, "@owner:$p @state:{open}", "Will").unwrap(), ["Will", "Will Smith"]);
    assert_eq!(owners(&bench, "-@owner:$p @state:{open}", "Will").unwrap(), ["John Smith"]);
    assert_eq!(owners(&bench, "@owner:$p", "will smith").unwrap(), ["Will Smith"]);
    assert!(owners(&with_owners("NOINDEX", &all), "@owner:$p", "Will").unwrap().is_empty());
    // Those in the query itself are left out, as in Redis.
    assert_eq!(owners(&bench, "will $p", "john").unwrap(), ["John Smith"]);
}

#[test]
fn an_empty_value_finds_only_empty_fields() {
    let bench = with_owners("INDEXEMPTY", &["", "x"]);
    for query in ["$p", "$p*", "%$p%", "@tag:{$p}", "@tag:{*$p*}"] {
        assert_eq!(owners(&bench, query, "").unwrap(), [""], "{query}");
    }
}

#[test]
fn a_value_in_place_of_a_number_or_a_vector_has_to_be_one() {
    let bench = with_owners("", &["bob"]);
    let of_vectors = ["@v:[VECTOR_RANGE $p $v]", "@v:[VECTOR_RANGE 1 $p]", "*=>[KNN $p @v $v]"];
    for query in ["@n:[$p]", "@n:[0 $p]", "@n!=$p", "@place:[$p 1 1 m]", "@place:[1 1 $p m]", "@place:[1 1 1 $p]"]
        .into_iter()
        .chain(of_vectors)
    {
        for value in ["", " ", "*", "(", "nan", "-inf +inf", "0] | *"] {
            assert!(owners(&bench, query, value).is_err(), "{query} with {value:?}");
        }
    }
}
