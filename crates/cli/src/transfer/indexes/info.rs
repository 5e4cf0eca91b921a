//! Rebuilds the words of FT.CREATE from a reply to FT.INFO. Options that ringkv lacks are among them, so they are refused by name.

use crate::connection::Reply;

/// The options of an index, each with its name in FT.INFO and the value that means it was not given.
const OPTIONS: [(&str, &str, &str); 7] = [
    ("ON", "key_type", ""),
    ("FILTER", "filter", ""),
    ("LANGUAGE", "default_language", ""),
    ("LANGUAGE_FIELD", "language_field", "__language"),
    ("SCORE", "default_score", ""),
    ("SCORE_FIELD", "score_field", "__score"),
    ("PAYLOAD_FIELD", "payload_field", "__payload"),
];
/// The options of a vector field, each with its names in the FT.INFO of Redis and of valkey-search.
const VECTOR_OPTIONS: [(&str, &[&str]); 6] = [
    ("TYPE", &["data_type"]),
    ("DIM", &["dim", "dimensions"]),
    ("DISTANCE_METRIC", &["distance_metric"]),
    ("M", &["M", "m"]),
    ("EF_CONSTRUCTION", &["ef_construction"]),
    ("EF_RUNTIME", &["ef_runtime"]),
];

type Words = Vec<Vec<u8>>;

/// `None` if the reply has another form.
pub(super) fn words_of(reply: &Reply) -> Option<Words> {
    let info = items_of(reply)?;
    let definition = items_of(value_of(info, "index_definition")?)?;
    let mut words = Words::new();
    for (option, name, unset) in OPTIONS {
        let value = value_of(definition, name).and_then(bytes_of).filter(|value| value != unset.as_bytes());
        words.extend(value.into_iter().flat_map(|value| [option.into(), value]));
    }
    words.extend(counted("PREFIX", list_of(value_of(definition, "prefixes")?)?));
    words.extend(value_of(info, "index_options").and_then(list_of).unwrap_or_default());
    words.extend(
        value_of(info, "stopwords_list").and_then(list_of).into_iter().flat_map(|list| counted("STOPWORDS", list)),
    );
    words.push("SCHEMA".into());
    for field in items_of(value_of(info, "attributes")?)? {
        add_field(items_of(field)?, &mut words)?;
    }
    Some(words)
}

fn add_field(field: &[Reply], words: &mut Words) -> Option<()> {
    let named = |name| value_of(field, name).and_then(bytes_of);
    let kind = named("type")?;
    words.extend([named("identifier")?, "AS".into(), named("attribute")?, kind.clone()]);
    let head = field.chunks(2).position(|pair| value_of(pair, "type").is_some())?;
    let mut rest = field[2 * head + 2..].iter().filter_map(bytes_of).peekable();
    if kind == b"VECTOR" {
        // valkey-search has the options in nested lists.
        let index = value_of(field, "index").and_then(items_of).unwrap_or_default();
        let algorithm = value_of(index, "algorithm").and_then(items_of).unwrap_or_default();
        let any_of = |names: &[&str]| {
            names.iter().find_map(|name| {
                [field, index, algorithm].into_iter().find_map(|pairs| bytes_of(value_of(pairs, name)?))
            })
        };
        let options = VECTOR_OPTIONS.into_iter().filter_map(|(option, names)| Some([option.into(), any_of(names)?]));
        words.extend(counted(any_of(&["algorithm", "name"])?, options.flatten().collect()));
        words.extend(rest.filter(|word| word == b"INDEXMISSING"));
        return Some(());
    }
    while let Some(word) = rest.next() {
        if let b"WEIGHT" | b"SEPARATOR" = &word[..] {
            // A tag of a JSON document has no separator unless it is given one.
            words
                .extend(rest.next().filter(|value| !value.is_empty()).map(|value| [word, value]).into_iter().flatten());
        } else if word == b"size" {
            rest.next();
        } else if rest.next_if(|value| value == b"0" || value == b"1").is_none_or(|value| value == b"1") {
            // valkey-search has a number behind each flag, and underscores in some names.
            words.push(word.into_iter().filter(|&byte| byte != b'_').collect());
        }
    }
    Some(())
}

fn counted(option: impl Into<Vec<u8>>, list: Words) -> impl Iterator<Item = Vec<u8>> {
    [option.into(), list.len().to_string().into()].into_iter().chain(list)
}

fn items_of(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::Array(items) = reply { Some(items) } else { None }
}

fn list_of(reply: &Reply) -> Option<Words> {
    items_of(reply)?.iter().map(bytes_of).collect()
}

fn value_of<'a>(pairs: &'a [Reply], name: &str) -> Option<&'a Reply> {
    pairs
        .chunks_exact(2)
        .find(|pair| bytes_of(&pair[0]).is_some_and(|word| word == name.as_bytes()))
        .map(|pair| &pair[1])
}

pub(super) fn bytes_of(reply: &Reply) -> Option<Vec<u8>> {
    match reply {
        Reply::Simple(text) => Some(text.clone().into()),
        Reply::Bulk(bytes) => Some(bytes.clone()),
        Reply::Integer(number) => Some(number.to_string().into()),
        Reply::Error(_) | Reply::Spooled(_) | Reply::Null | Reply::Array(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Words, in which brackets make lists and `~` is the empty word.
    fn reply<'a>(words: &mut impl Iterator<Item = &'a str>) -> Reply {
        let mut items = Vec::new();
        while let Some(word) = words.next().filter(|&word| word != "]") {
            items.push(match word.parse() {
                _ if word == "[" => reply(words),
                Ok(number) => Reply::Integer(number),
                Err(_) => Reply::Simple(word.replace('~', "")),
            });
        }
        Reply::Array(items)
    }

    #[test]
    fn the_fields_of_valkey_search_are_rebuilt() {
        let info = "index_definition [ key_type HASH prefixes [ a: ] ] attributes [ \
            [ identifier g attribute g user_indexed_memory 4 type TAG SEPARATOR , CASESENSITIVE 0 size 1 ] \
            [ identifier h attribute h type TAG CASESENSITIVE 1 size 7 ] \
            [ identifier v attribute v type VECTOR index [ dimensions 2 distance_metric L2 data_type FLOAT32 algorithm [ name HNSW m 8 ] ] ] ]";
        assert_eq!(
            String::from_utf8(words_of(&reply(&mut info.split_whitespace())).unwrap().join(&b' ')).unwrap(),
            "ON HASH PREFIX 1 a: SCHEMA g AS g TAG SEPARATOR , h AS h TAG CASESENSITIVE \
             v AS v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 M 8"
        );
    }

    #[test]
    fn every_option_is_rebuilt_also_those_that_ringkv_lacks() {
        let info = "index_name i index_options [ NOHL ] \
            index_definition [ key_type JSON prefixes [ a: b: ] filter @x>1 default_score 1 score_field __score ] \
            attributes [ [ identifier $.t attribute t type TEXT WEIGHT 2 SORTABLE NOSTEM ] \
                [ identifier $.g attribute g type TAG SEPARATOR ~ CASESENSITIVE ] \
                [ identifier $.v attribute v type VECTOR algorithm HNSW data_type FLOAT32 dim 4 distance_metric L2 M 16 INDEXMISSING ] ] \
            num_docs 3 stopwords_list [ x ]";
        let words = words_of(&reply(&mut info.split_whitespace())).unwrap().join(&b' ');
        assert_eq!(
            String::from_utf8(words).unwrap(),
            "ON JSON FILTER @x>1 SCORE 1 PREFIX 2 a: b: NOHL STOPWORDS 1 x SCHEMA $.t AS t TEXT WEIGHT 2 SORTABLE NOSTEM \
             $.g AS g TAG CASESENSITIVE $.v AS v VECTOR HNSW 8 TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2 M 16 INDEXMISSING"
        );
        assert_eq!(words_of(&reply(&mut "index_name i".split(' '))), None);
    }
}
