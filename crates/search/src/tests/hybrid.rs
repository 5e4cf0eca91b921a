//! FT.HYBRID.

use super::{Bench, table_of, words};
use crate::{Plan, Verb, Work};

/// The words find `b` before `c`. The vector `0` has the distances 0, 1, 4 and 9 from `a`, `b`, `c` and `d`.
fn fused(options: &str) -> String {
    let mut bench = Bench::new("SCHEMA t TEXT g TAG v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2");
    for (key, text, tag, vector) in
        [("a", "blue", "x", "0"), ("b", "red red", "x", "1"), ("c", "red", "y", "2"), ("d", "old", "y", "3")]
    {
        bench.put_hash(key, &[("t", text), ("g", tag), ("v", vector)]);
    }
    let words = words(&format!("SEARCH red SCORER DISMAX {options} PARAMS 2 q 0"));
    let run = || {
        let (texts, vectors) = (bench.run(Verb::HybridText, &words)?, bench.run(Verb::HybridVector, &words)?);
        Plan::parse(&bench.index.definition, Verb::HybridText, &words)?
            .fuse([&texts.rows, &vectors.rows], &mut Work::new(&|| true))
    };
    run().map_or_else(|error| error.to_string(), |outcome| table_of(&outcome))
}

#[test]
fn the_rows_of_both_searches_are_fused_and_then_take_the_steps() {
    for (options, expected) in [
        ("VSIM @v $q LOAD 1 @__key", "b, c, a, d"),
        ("VSIM @v $q KNN 2 K 2 COMBINE RRF 2 CONSTANT 0", "b 1.5, a 1, c 0.5"),
        ("VSIM @v $q COMBINE RRF 4 CONSTANT 1 WINDOW 1", "a 0.5, b 0.5"),
        ("VSIM @v 0 RANGE 2 RADIUS 4 COMBINE LINEAR 4 ALPHA 1 BETA 10", "a 10, b 7, c 3"),
        ("YIELD_SCORE_AS s VSIM @v $q FILTER @g:{y} YIELD_SCORE_AS w LOAD 1 @__key", "1 0.2 c, 2 - b, - 0.1 d"),
        ("VSIM @v $q FILTER 3 @g:{x} POLICY ADHOC COMBINE LINEAR YIELD_SCORE_AS f LIMIT 0 1 SORTBY 1 @f", "c 0.3"),
        ("VSIM @v $q KNN 2 K 1 SHARD_K_RATIO 0.5 FILTER @g:{y} POLICY BATCHES BATCH_SIZE 9 LOAD 1 @__key", "c, b"),
        ("VSIM @v $q LOAD 1 @__key FILTER @g=='y'", "c y, d y"),
        ("VSIM @v $q KNN 2 K 1 GROUPBY 1 @g REDUCE COUNT 0", "x 2, y 1"),
    ] {
        assert_eq!(fused(options), expected, "{options}");
    }
}

#[test]
fn bm25_takes_its_parameters() {
    let scores = |scorer: &str| fused(&format!("SCORER {scorer} VSIM @v $q KNN 2 K 0 COMBINE LINEAR 2 ALPHA 1"));
    assert_eq!(scores("4 BM25 1.2 0.75"), scores("BM25"));
    // With k1 = 0, only the rarity of the word counts, which is ln 2.
    assert_eq!(scores("BM25 0 0.8"), "b 0.69314718056, c 0.69314718056");
    // With b = 0, two occurrences count 2 (k1 + 1) / (k1 + 2) times as much.
    assert_eq!(scores("3 BM25 2 0"), "b 1.03972077084, c 0.69314718056");
    assert!(scores("BM25 1 2").contains("SCORER"));
}

#[test]
fn a_wrong_request_says_what_is_wrong() {
    for (options, problem) in [
        ("VSIM @t $q", "no VECTOR field `t`"),
        ("VSIM @v $other", "a vector of 1 bytes"),
        ("VSIM @v $q COMBINE RRF 2 ALPHA 1", "Unknown argument `ALPHA`"),
        ("VSIM @v $q WITHCURSOR", "does not offer WITHCURSOR"),
    ] {
        assert!(fused(options).contains(problem), "{}", fused(options));
    }
}
