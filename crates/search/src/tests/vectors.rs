//! Nearest vectors, beside distances that are computed plainly.

use bytes::Bytes;
use fastrand::Rng;

use super::{Bench, keys_of, words};
use crate::Verb;

const DIMENSIONS: usize = 35;
const METRICS: [&str; 3] = ["L2", "IP", "COSINE"];

/// Vectors in a few groups, with a common offset and unequal lengths.
fn vectors(count: usize, rng: &mut Rng) -> Vec<Vec<f32>> {
    let centers: Vec<Vec<f32>> = (0..5).map(|_| (0..DIMENSIONS).map(|_| rng.f32()).collect()).collect();
    let vector = |number: usize| {
        let length = 1.0 + rng.f32();
        centers[number % 5].iter().map(|center| length * (center + rng.f32() - 0.5)).collect()
    };
    (0..count).map(vector).collect()
}

fn distance(metric: &str, one: &[f32], other: &[f32]) -> f64 {
    let product = |one: &[f32], other: &[f32]| one.iter().zip(other).map(|(x, y)| f64::from(x * y)).sum::<f64>();
    match metric {
        "L2" => product(one, one) + product(other, other) - 2.0 * product(one, other),
        "IP" => 1.0 - product(one, other),
        _ => 1.0 - product(one, other) / (product(one, one) * product(other, other)).sqrt(),
    }
}

fn bytes_of(vector: &[f32]) -> Bytes {
    vector.iter().flat_map(|element| element.to_le_bytes()).collect()
}

/// The keys of the vectors with these numbers, the nearest first.
fn by_distance(metric: &str, wanted: &[f32], all: &[Vec<f32>], numbers: impl Iterator<Item = usize>) -> Vec<String> {
    let mut distances: Vec<_> = numbers.map(|number| (distance(metric, wanted, &all[number]), number)).collect();
    distances.sort_by(|one, other| one.0.total_cmp(&other.0));
    distances.iter().map(|(_, number)| number.to_string()).collect()
}

fn filled(algorithm: &str, metric: &str, vectors: &[Vec<f32>]) -> Bench {
    let field = format!("VECTOR {algorithm} 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC {metric}");
    let mut bench = Bench::new(&format!("SCHEMA n NUMERIC v {field}"));
    for (number, vector) in vectors.iter().enumerate() {
        bench.put_hash(&number.to_string(), &[("n", number.to_string().into()), ("v", bytes_of(vector))]);
    }
    bench
}

fn request(query: &str, wanted: &[f32]) -> Vec<Bytes> {
    [vec![query.to_owned().into()], words("DIALECT 2 SORTBY d NOCONTENT PARAMS 2 q"), vec![bytes_of(wanted)]].concat()
}

#[test]
fn flat_fields_filters_and_ranges_are_exact() {
    let all = vectors(301, &mut Rng::with_seed(1));
    let (wanted, all) = all.split_last().unwrap();
    for metric in METRICS {
        let bench = filled("FLAT", metric, all);
        let found = |query: &str| bench.run(Verb::Search, &request(query, wanted)).unwrap();
        let (nearest, expected) = (found("*=>[KNN 10 @v $q AS d]"), by_distance(metric, wanted, all, 0..300));
        assert_eq!(keys_of(&nearest), expected[..10]);
        let distance_of = |place: usize| distance(metric, wanted, &all[expected[place].parse::<usize>().unwrap()]);
        assert!((nearest.rows[0].distance - distance_of(0)).abs() < 1e-4, "{metric}");
        assert_eq!(keys_of(&found("(@n:[0 29])=>[KNN 10 @v $q AS d]")), by_distance(metric, wanted, all, 0..30)[..10]);
        let radius = distance_of(6).midpoint(distance_of(7));
        assert_eq!(
            keys_of(&found(&format!("@v:[VECTOR_RANGE {radius} $q]=>{{$yield_distance_as: d}}"))),
            expected[..7]
        );
    }
}

#[test]
fn the_sketches_of_a_flat_field_lose_no_neighbour_whatever_the_numbers_are() {
    let kinds: [fn(usize, f32) -> f32; 6] = [
        |_, element| element,
        |_, element| element + 3000.0,
        |_, element| element * 1e-22,
        |_, element| (element * 0.6).round(),
        |_, element| element.powi(15),
        |number, element| element * [1.0, 1e-20, 1e19, 0.0, 1e38, f32::NAN, -1.0][number % 7],
    ];
    for (seed, kind) in (0..).zip(kinds) {
        let mut all = vectors(2100, &mut Rng::with_seed(seed));
        for (number, vector) in all.iter_mut().enumerate() {
            *vector = vector.iter().map(|&element| kind(number, element)).collect();
        }
        for metric in METRICS {
            let bench = filled("FLAT", metric, &all);
            for wanted in &all[..7] {
                let found =
                    |query: &str| bench.run_on(&[&super::SHARDS], Verb::Search, &request(query, wanted)).unwrap();
                // So many are all measured.
                let expected = found("*=>[KNN 600 @v $q AS d]");
                assert_eq!(keys_of(&found("*=>[KNN 10 @v $q AS d]")), keys_of(&expected), "{seed} {metric}");
                let radius = expected.rows[9].distance;
                if (0.0..1e9).contains(&radius) {
                    let within = found(&format!("@v:[VECTOR_RANGE {radius} $q]=>{{$yield_distance_as: d}}"));
                    assert_eq!(keys_of(&within), keys_of(&expected), "{seed} {metric}");
                }
            }
        }
    }
}

#[test]
fn the_scan_of_signs_finds_nearly_all_neighbours_and_no_removed_one() {
    let all = vectors(5020, &mut Rng::with_seed(2));
    let (all, queries) = all.split_at(5000);
    for metric in METRICS {
        let mut bench = filled("HNSW", metric, all);
        for number in 0..500 {
            bench.index.remove(number.to_string().as_bytes());
        }
        let mut hits = 0;
        for wanted in queries {
            let found = bench.run_on(&[&super::SHARDS], Verb::Search, &request("*=>[KNN 10 @v $q AS d]", wanted));
            let (found, expected) = (keys_of(&found.unwrap()), by_distance(metric, wanted, all, 500..5000));
            assert!(found.len() == 10 && found.iter().all(|key| expected.contains(key)));
            hits += found.iter().filter(|key| expected[..10].contains(key)).count();
        }
        assert!(hits >= 190, "{metric}: {hits} of 200");
    }
}

#[test]
fn vectors_that_are_no_numbers_come_last() {
    let mut all = vectors(2500, &mut Rng::with_seed(3));
    (all[0][0], all[1][0], all[2]) = (f32::NAN, f32::INFINITY, vec![0.0; DIMENSIONS]);
    for metric in ["L2", "COSINE"] {
        let bench = filled("HNSW", metric, &all);
        let nearest = |wanted| bench.run_on(&[&super::SHARDS], Verb::Search, &request("*=>[KNN 3 @v $q AS d]", wanted));
        assert_eq!(keys_of(&nearest(&all[7]).unwrap())[0], "7");
        for wanted in &all[..3] {
            assert_eq!(nearest(wanted).unwrap().rows.len(), 3);
        }
    }
}

#[test]
fn a_search_costs_no_more_after_vectors_around_another_mean_and_a_range_no_more_than_in_a_flat_field() {
    let all = vectors(3500, &mut Rng::with_seed(4));
    let earlier: Vec<Vec<f32>> =
        all[..1024].iter().map(|vector| vector.iter().map(|element| element - 50.0).collect()).collect();
    let mut bench = filled("HNSW", "L2", &earlier);
    for (number, vector) in all.iter().enumerate() {
        bench.put_hash(&number.to_string(), &[("v", bytes_of(vector))]);
    }
    for (algorithm, query) in
        [("HNSW", "*=>[KNN 10 @v $q AS d]"), ("FLAT", "@v:[VECTOR_RANGE 5 $q]=>{$yield_distance_as: d}")]
    {
        let [work, least] =
            [&bench, &filled(algorithm, "L2", &all)].map(|bench| bench.work_of(&request(query, &all[0]), 30));
        assert!(work <= least + 1, "{query}: {work}, {least}");
    }
}

#[test]
fn narrow_elements_have_the_distances_of_their_numbers_in_hashes_and_in_json() {
    // Each type has the numbers 0, 1, 2 and a fourth one as these bytes.
    let types: [(&str, &[u8], f32); 4] = [
        ("FLOAT16", b"\0\0\0\x3c\0\x40\0\xb8", -0.5),
        ("BFLOAT16", b"\0\0\x80\x3f\0\x40\0\xbf", -0.5),
        ("INT8", b"\0\x01\x02\xfd", -3.0),
        ("UINT8", b"\0\x01\x02\xfd", 253.0),
    ];
    let rng = &mut Rng::with_seed(5);
    for ((name, bytes, fourth), metric) in types.into_iter().zip(METRICS.into_iter().cycle()) {
        let field = format!("VECTOR FLAT 6 TYPE {name} DIM {DIMENSIONS} DISTANCE_METRIC {metric}");
        let mut benches = ["SCHEMA v", "ON JSON SCHEMA $ AS v"].map(|start| Bench::new(&format!("{start} {field}")));
        let elements: Vec<_> = [0.0, 1.0, 2.0, fourth].into_iter().zip(bytes.chunks(bytes.len() / 4)).collect();
        let all: Vec<(Vec<f32>, Vec<&[u8]>)> =
            (0..2100).map(|_| (0..DIMENSIONS).map(|_| elements[rng.usize(..4)]).collect()).collect();
        for (number, (floats, bytes)) in all.iter().enumerate() {
            benches[0].put_hash(&number.to_string(), &[("v", bytes.concat())]);
            benches[1].put_json(&number.to_string(), &format!("{floats:?}"));
        }
        let mut expected: Vec<f64> = all.iter().map(|(floats, _)| distance(metric, &all[0].0, floats)).collect();
        expected.sort_by(f64::total_cmp);
        let mut words = request("*=>[KNN 10 @v $q AS d]", &[]);
        *words.last_mut().unwrap() = all[0].1.concat().into();
        for bench in benches {
            let rows = bench.run(Verb::Search, &words).unwrap().rows;
            assert!((0..10).all(|place| (rows[place].distance - expected[place]).abs() < 1e-5), "{name}");
        }
    }
}

#[test]
fn a_number_that_is_no_int8_is_a_fault_of_its_document() {
    let mut bench = Bench::new("ON JSON SCHEMA $ AS v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2");
    for vector in ["[-128]", "[128]", "[0.5]", "[1e30]"] {
        bench.put_json(vector, vector);
    }
    assert_eq!(bench.keys("*", ""), ["[-128]"]);
}
