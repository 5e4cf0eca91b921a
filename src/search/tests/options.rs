//! The options of FT.SEARCH that change which documents are found, their scores, or their texts.

use super::Bench;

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
