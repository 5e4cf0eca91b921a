//! What only JSON documents have: values with types, and several in one field.

use super::{Bench, table_of, words};
use crate::Verb;

fn stocks() -> Bench {
    let mut bench = Bench::new("ON JSON SCHEMA $.name AS name TAG $.sizes AS sizes NUMERIC");
    bench.put_json("a", r#"{"name":"a","stock":9,"least":10,"sizes":[1,2],"id":9007199254740993}"#);
    bench.put_json("b", r#"{"name":"b","stock":100,"least":20,"sizes":3,"id":0.123456789012345}"#);
    bench
}

#[test]
fn steps_get_numbers_as_numbers_in_each_dialect_and_other_columns_stay_as_they_are() {
    let rows = |steps: &str| table_of(&stocks().run(Verb::Aggregate, &words(&format!("* {steps}"))).unwrap());
    for dialect in [2, 3] {
        for (steps, expected) in [
            ("SORTBY 2 @stock DESC", "100, 9"),
            ("LOAD 3 $.least AS least FILTER @stock<@least", "9 10"),
            ("FILTER @name=='b' GROUPBY 0 REDUCE SUM 1 @stock", "100"),
        ] {
            assert_eq!(rows(&format!("DIALECT {dialect} LOAD 3 $.stock AS stock {steps}")), expected, "{steps}");
        }
    }
    assert_eq!(rows("LOAD 2 @sizes $.id"), "[1,2] 9007199254740993, 3 0.123456789012345");
    assert_eq!(rows("LOAD 1 @sizes DIALECT 3"), "[[1,2]], [3]");
    assert_eq!(rows("LOAD 3 $.id AS id FILTER @id>1"), "9007199254740993");
}

#[test]
fn a_row_has_the_field_that_it_is_sorted_by() {
    assert_eq!(table_of(&stocks().search("*", "SORTBY name DESC").unwrap()), "b, a");
}

#[test]
fn a_document_with_several_vectors_is_as_near_as_the_nearest() {
    for algorithm in ["FLAT", "HNSW"] {
        let mut bench =
            Bench::new(&format!("ON JSON SCHEMA $[*] AS v VECTOR {algorithm} 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"));
        bench.put_json("several", "[[9000],[2],[-3]]");
        (10..2100).for_each(|number| bench.put_json(&number.to_string(), &format!("[[{number}]]")));
        for query in ["*=>[KNN 2 @v $q AS d]", "@v:[VECTOR_RANGE 100 $q]=>{$yield_distance_as: d}"] {
            assert_eq!(
                table_of(&bench.search(query, "PARAMS 2 q \0\0\0\0 SORTBY d RETURN 2 __key d").unwrap()),
                "several 4, 10 100"
            );
        }
    }
}

#[test]
fn an_index_of_edited_texts_equals_a_new_one() {
    const SCHEMA: &str = "ON JSON SCHEMA $[*] AS t TEXT INDEXEMPTY";
    let (mut edited, mut random) = (Bench::new(SCHEMA), fastrand::Rng::with_seed(1));
    let mut texts = vec![String::new(); 2];
    for _ in 0..500 {
        texts.resize(if random.u8(..20) == 0 { random.usize(1..4) } else { texts.len() }, String::new());
        let text = random.choice(&mut texts).unwrap();
        let start = random.usize(..=text.len());
        let end = text.len().min(start + random.usize(..4));
        text.replace_range(start..end, random.choice(["", "x", "y ", " x", "\\", " xy,"]).unwrap());
        let mut new = Bench::new(SCHEMA);
        let [edited, new] = [&mut edited, &mut new].map(|bench| {
            bench.put_json("k", &format!("{texts:?}"));
            let score = |query| bench.search(query, "").unwrap().rows.first().map(|row| row.score);
            (["x", "y", "xy", "x*", "\"\""].map(score), bench.index.entry(0).length, bench.index.fields[0].memory())
        });
        assert_eq!(edited, new, "{texts:?}");
    }
}
