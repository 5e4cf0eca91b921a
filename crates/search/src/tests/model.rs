//! Random queries on an index under random changes, beside a plain scan of the same documents.

use std::collections::BTreeMap;

use fastrand::Rng;

use super::Bench;

/// None is a stop word, and no two have the same stem.
const WORDS: [&str; 6] = ["red", "green", "grey", "blue", "black", "wood"];
const TAGS: [&str; 4] = ["x", "xy", "y z", "w"];

#[derive(Clone, Debug)]
struct Document {
    title: Vec<&'static str>,
    body: Vec<&'static str>,
    tags: Vec<&'static str>,
    number: Option<i8>,
    /// On the equator, where a degree has 111 km.
    longitude: i8,
    /// Whether its number is no number.
    has_fault: bool,
    /// The number of its write.
    written: u64,
}

type Test = Box<dyn Fn(&Document) -> bool>;

fn some_of(all: &[&'static str], count_max: usize, rng: &mut Rng) -> Vec<&'static str> {
    (0..rng.usize(..=count_max)).map(|_| all[rng.usize(..all.len())]).collect()
}

fn write(bench: &mut Bench, key: &str, is_json: bool, rng: &mut Rng) -> Document {
    let (title, body, tags) = (some_of(&WORDS, 2, rng), some_of(&WORDS, 6, rng), some_of(&TAGS, 3, rng));
    let (number, has_fault, longitude) = (rng.bool().then(|| rng.i8(-9..9)), rng.u8(..20) == 0, rng.i8(-5..5));
    let number_text = if has_fault { Some("true".to_owned()) } else { number.map(|number| number.to_string()) };
    let mut fields = vec![("title", title.join(" ")), ("body", body.join(", ")), ("place", format!("{longitude},0"))];
    if is_json {
        let texts: Vec<String> = fields.iter().map(|(name, text)| format!("{name:?}:{text:?}")).collect();
        let number = number_text.unwrap_or("null".to_owned());
        bench.put_json(key, &format!(r#"{{{},"tags":{tags:?},"number":{number}}}"#, texts.join(",")));
    } else {
        fields.push(("tags", tags.join(" , ").to_uppercase()));
        fields.extend(number_text.map(|text| ("number", text)));
        bench.put_hash(key, &fields);
    }
    Document { title, body, tags, number, longitude, has_fault, written: bench.writes }
}

/// The text of a query, and what it means.
fn query(depth: usize, rng: &mut Rng) -> (String, Test) {
    let (word, next, tag) = (WORDS[rng.usize(..6)], WORDS[rng.usize(..6)], TAGS[rng.usize(..4)]);
    let (low, high) = (rng.i8(-9..3), rng.i8(-3..9));
    let any_word = |document: &Document, is_wanted: &dyn Fn(&str) -> bool| {
        document.title.iter().chain(&document.body).any(|word| is_wanted(word))
    };
    match rng.usize(..if depth == 0 { 10 } else { 17 }) {
        0 => (word.to_owned(), Box::new(move |it| any_word(it, &|other| other == word))),
        1 => (format!("@title:{word}"), Box::new(move |it| it.title.contains(&word))),
        2 => (format!("{}*", &word[..2]), Box::new(move |it| any_word(it, &|other| other.starts_with(&word[..2])))),
        3 => {
            (format!("@body:\"{word} {next}\""), Box::new(move |it| it.body.windows(2).any(|two| two == [word, next])))
        }
        4 => (format!("@tags:{{{tag} | w}}"), Box::new(move |it| it.tags.contains(&tag) || it.tags.contains(&"w"))),
        5 => ("@tags:{x*}".to_owned(), Box::new(|it| it.tags.iter().any(|tag| tag.starts_with('x')))),
        6 => {
            (format!("@number:[({low} {high}]"), Box::new(move |it| it.number.is_some_and(|it| it > low && it <= high)))
        }
        7 => ("ismissing(@number)".to_owned(), Box::new(|it| it.number.is_none())),
        8 => (format!("@place:[{low} 0 250 km]"), Box::new(move |it| (it.longitude - low).abs() <= 2)),
        9 => {
            let (slop, is_ordered) = (rng.usize(..3), rng.bool());
            let is_close = move |it: &Document| {
                let places = |wanted| (0..it.body.len()).filter(move |&place| it.body[place] == wanted);
                places(word).any(|one| {
                    places(next).any(|other| one.abs_diff(other) <= slop + 1 && (one < other || !is_ordered))
                })
            };
            (format!("@body:({word} {next})=>{{$slop: {slop}; $inorder: {is_ordered}}}"), Box::new(is_close))
        }
        operator => {
            let ((one, is_one), (other, is_other)) = (query(depth - 1, rng), query(depth - 1, rng));
            match operator {
                10 | 16 => (format!("({one}) ({other})"), Box::new(move |it| is_one(it) && is_other(it))),
                11 | 12 => (format!("({one}) | ({other})"), Box::new(move |it| is_one(it) || is_other(it))),
                13 => (format!("({one}) ~({other})"), is_one),
                _ => (format!("-({one})"), Box::new(move |it| !is_one(it))),
            }
        }
    }
}

fn compare(bench: &Bench, documents: &BTreeMap<String, Document>, rng: &mut Rng) {
    let ((text, is_wanted), dialect) = (query(3, rng), rng.u8(1..=2));
    let mut wanted: Vec<_> = documents.iter().filter(|(_, it)| !it.has_fault && is_wanted(it)).collect();
    let keys = |documents: &[(&String, &Document)]| documents.iter().map(|(key, _)| (*key).clone()).collect::<Vec<_>>();
    let mut found = bench.keys(&text, &format!("LIMIT 0 1000 DIALECT {dialect}"));
    found.sort();
    assert_eq!(found, keys(&wanted), "{text}");

    wanted.sort_by_key(|(_, it)| (it.number.is_none(), it.number.map(|number| -number), it.written));
    let offset = rng.usize(..=wanted.len());
    let page = bench.search(&text, &format!("SORTBY number DESC LIMIT {offset} 5 DIALECT {dialect}")).unwrap();
    assert_eq!(page.total, wanted.len() as u64, "{text}");
    assert_eq!(super::keys_of(&page), keys(&wanted[offset..wanted.len().min(offset + 5)]), "{text}");
}

#[test]
fn searches_agree_with_a_plain_scan_and_an_emptied_index_holds_nothing() {
    for seed in 0..20 {
        let (rng, is_json) = (&mut Rng::with_seed(seed), seed % 2 == 1);
        let mut bench = Bench::new(match is_json {
            true => {
                "ON JSON SCHEMA $.title AS title TEXT $.body AS body TEXT $.tags[*] AS tags TAG \
                 $.number AS number NUMERIC INDEXMISSING $.place AS place GEO"
            }
            false => "SCHEMA title TEXT body TEXT tags TAG number NUMERIC INDEXMISSING place GEO",
        });
        let (mut documents, empty) = (BTreeMap::new(), bench.index.memory());
        for _ in 0..400 {
            let key = format!("k{}", rng.u8(..150));
            match rng.u8(..10) {
                0 | 1 => {
                    bench.index.remove(key.as_bytes());
                    documents.remove(&key);
                }
                2 | 3 => compare(&bench, &documents, rng),
                _ => _ = documents.insert(key.clone(), write(&mut bench, &key, is_json, rng)),
            }
        }
        let summary = bench.index.summary(&super::SHARDS);
        let faults = documents.values().filter(|it| it.has_fault).count() as u64;
        assert_eq!((summary.documents, summary.faults), (documents.len() as u64 - faults, faults));
        for key in documents.keys() {
            bench.index.remove(key.as_bytes());
        }
        assert_eq!(bench.index.memory(), empty);
    }
}
