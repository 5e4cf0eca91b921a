//! Wrong definitions and queries, and the bounds.

use super::{Bench, words};
use crate::Definition;

const SCHEMA: &str = "SCHEMA t TEXT g TAG n NUMERIC p GEO v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";

fn error_of(query: &str, options: &str) -> String {
    Bench::new(SCHEMA).search(query, options).expect_err(query).to_string()
}

#[test]
fn a_wrong_query_gets_its_position() {
    for (query, offset, problem) in [
        ("(red", 4, "expected `)`"),
        ("red)", 3, "expected the end of the query"),
        ("@x:red", 1, "Unknown field `x`"),
        ("@g:red", 3, "expected `{`, since `g` is a TAG field"),
        ("@g:{a", 5, "expected `}`"),
        ("@n:[1 two]", 6, "expected a number"),
        ("@n:[1 $none]", 6, "No such parameter `none`"),
        ("@p:[1 99 1 km]", 6, "expected a latitude"),
        ("ismissing(@n)", 10, "INDEXMISSING"),
        ("*=>[KNN 1 @n $q]", 10, "expected a VECTOR field"),
        ("*=>[KNN 1 @v $q]", 13, "blob size (3) does not match index's expected size (4)"),
    ] {
        let error = error_of(query, "PARAMS 2 q abc DIALECT 2");
        let position = error.strip_prefix("Syntax error at offset ").and_then(|rest| rest.split([' ', ',']).next());
        assert!(position == Some(&offset.to_string()) && error.contains(problem), "{query}: {error}");
    }
}

#[test]
fn what_is_left_out_is_refused_by_name() {
    for option in ["INFIELDS", "INKEYS", "EXPLAINSCORE"] {
        assert_eq!(error_of("red", option), format!("ringkv does not offer {option}; see docs/search.md"));
    }
    assert!(error_of("red", "SCORER HAMMING").contains("does not offer the scorer `HAMMING`"));
    assert!(error_of("(red)=>{$phonetic: true}", "").contains("does not offer the attribute `phonetic`"));
    assert!(error_of("w'r?d'", "").contains("does not offer wildcards"));
    for (definition, name) in [
        ("SKIPINITIALSCAN SCHEMA t TEXT", "SKIPINITIALSCAN"),
        ("LANGUAGE_FIELD x SCHEMA t TEXT", "LANGUAGE_FIELD"),
        ("SCHEMA t TEXT PHONETIC dm:en", "PHONETIC"),
        ("SCHEMA t GEOSHAPE", "GEOSHAPE"),
        ("SCHEMA v VECTOR SVS-VAMANA 0", "SVS-VAMANA"),
        ("SCHEMA v VECTOR FLAT 2 TYPE INT32", "INT32"),
    ] {
        let error = Definition::parse(words(definition)).expect_err(definition).to_string();
        assert!(error.starts_with("ringkv does not offer") && error.contains(name), "{error}");
    }
}

#[test]
fn depth_size_rows_and_dimensions_are_bounded() {
    let nested = |depth| format!("{}red{}", "(".repeat(depth), ")".repeat(depth));
    assert_eq!(Bench::new(SCHEMA).search(&nested(126), "").unwrap().total, 0);
    for query in [nested(127), "-".repeat(100_000), "@t:".repeat(100_000)] {
        assert!(error_of(&query, "").contains("a query may have 127 levels"));
    }
    assert!(error_of(&"a".repeat(5 << 20), "").starts_with("A query may have"));
    let long_parameter = format!("PARAMS 2 p {}", "a".repeat(1 << 20));
    assert!(error_of(&"@g:{$p} ".repeat(100), &long_parameter).contains("too many parts"));
    assert!(error_of("*", "LIMIT 1 1000000").contains("LIMIT"));
    assert!(error_of("*=>[KNN 1000001 @v $q]", "").contains("up to 1000000"));
    for definition in ["SCHEMA v VECTOR FLAT 2 DIM 32769", "SCHEMA v VECTOR FLAT 2 DIM 0"] {
        assert!(Definition::parse(words(definition)).unwrap_err().to_string().contains("DIM"));
    }
}
