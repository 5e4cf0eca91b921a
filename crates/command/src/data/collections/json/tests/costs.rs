//! An edit costs what it changes, and no command makes a document or a reply of unbounded size.

use ringkv_base::value::delta;

use super::*;

fn repeated(count: usize, each: impl Fn(usize) -> String) -> String {
    (0..count).map(each).collect::<Vec<_>>().join(",")
}

#[test]
fn a_small_edit_of_a_large_document_has_a_small_delta() {
    let (items, names) =
        (repeated(9000, |id| format!(r#"{{"id":{id}}}"#)), repeated(9000, |id| format!(r#""user:{id}":{id}"#)));
    let (pages, text) = (repeated(300, |id| format!("\"{id:900}\"")), "x".repeat(200_000));
    let mut value =
        document(&format!(r#"{{"items":[{items}],"names":{{{names}}},"pages":[{pages}],"text":"{text}"}}"#));
    // A full leaf is split by one of the repetitions.
    for command in [
        "JSON.NUMINCRBY k $.items[4500].id 1",
        "JSON.ARRAPPEND k $.items 1",
        "JSON.ARRINSERT k $.items 3000 {}",
        "JSON.ARRINSERT k $.pages 100 12345678",
        "JSON.ARRPOP k $.items 0",
        "JSON.ARRTRIM k $.items 10 -10",
        "JSON.DEL k $.items[2000]",
        "JSON.SET k $.names.new# 1",
        "JSON.DEL k $.names['user:1#']",
        "JSON.MERGE k $.names {\"user:5#\":null,\"other#\":1}",
    ] {
        for number in 0..100 {
            let (before, command) = (value.clone().unwrap(), command.replace('#', &number.to_string()));
            let reply = run(&mut value, &command.split(' ').collect::<Vec<_>>(), Protocol::Resp2);
            let delta = delta::diff(before.as_ref(), value.as_ref().unwrap().as_ref()).unwrap();
            assert!(!reply.starts_with('-') && delta.len() < 120, "{command}: {reply}, {} bytes", delta.len());
        }
    }
    for length in (200_001..).take(3000) {
        let before = value.clone().unwrap();
        assert_eq!(
            run(&mut value, &["JSON.STRAPPEND", "k", "text", "\"y\""], Protocol::Resp2),
            format!(":{length}\r\n")
        );
        assert!(delta::diff(before.as_ref(), value.as_ref().unwrap().as_ref()).unwrap().len() < 1100);
    }
}

#[test]
fn a_vector_that_is_edited_is_split_like_any_array() {
    let mut value = document(&format!("[{}]", repeated(9000, |number| number.to_string())));
    run(&mut value, &["JSON.ARRAPPEND", "k", "$", "1"], Protocol::Resp2);
    let before = value.clone().unwrap();
    assert_eq!(run(&mut value, &["JSON.ARRAPPEND", "k", ".", "2"], Protocol::Resp2), ":9002\r\n");
    assert!(delta::diff(before.as_ref(), value.unwrap().as_ref()).unwrap().len() < 40);
}

#[test]
fn a_value_for_many_places_is_refused_before_it_is_copied() {
    let (mut value, long) =
        (document(&format!("[{}]", repeated(9000, |_| "[]".to_owned()))), format!("\"{}\"", "x".repeat(1 << 20)));
    let before = value.clone();
    for command in [["JSON.SET", "k", "$[*]", &long], ["JSON.ARRAPPEND", "k", "$[*]", &long]] {
        assert!(run(&mut value, &command, Protocol::Resp2).starts_with("-ERR the command takes too many steps"));
        assert_eq!(value, before);
    }
}
