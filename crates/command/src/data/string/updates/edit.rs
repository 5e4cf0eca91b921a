//! What the commands that change a part of a string have in common.

use ringkv_base::value::StringEditor;
use ringkv_cluster::handler::UpdateContext;

use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::{UpdateContextExt, check_length};
use crate::request::work::Work;

/// Opens the string of a command's only key, [in place](crate::data::collections::in_place) if it may.
pub(super) fn open<'a>(context: &mut UpdateContext<'a>) -> Result<StringEditor<'a>, CommandError> {
    Ok(match context.in_place.take() {
        Some(pages) => StringEditor::in_place(pages)?,
        None => StringEditor::open(context.current().map(|current| current.value))?,
    })
}

/// Checks that the string may be written up to `end`, and on this thread. The handler must not fail after this.
pub(super) fn announce(
    context: &mut UpdateContext<'_>,
    string: &StringEditor<'_>,
    end: usize,
) -> Result<(), CommandError> {
    check_length(end)?;
    let copied = string.bytes_to_copy(end);
    Work::Pass(copied).announce(context)?;
    reserve::building(context, || copied)?;
    let added = end.saturating_sub(string.get().len());
    reserve::write(context, added, added)
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::Slot;
    use ringkv_base::value::PAGED_BYTES_MIN;
    use ringkv_store::StoredRecord;

    use crate::testing::{NOW, TestBench};

    const EDITS: [&str; 5] =
        ["SETBIT k 9 1", "SETRANGE k 3 abc", "BITFIELD k INCRBY u8 64 7", "APPEND k xy", "SETBIT k 9 1"];

    fn record(bench: &TestBench) -> StoredRecord {
        bench.server.replica.store.peek(Slot::of_key(b"k"), b"k", NOW).unwrap()
    }

    #[test]
    fn an_edit_of_a_long_string_leaves_what_a_reader_has_and_shares_the_other_pages() {
        let mut bench = TestBench::single_node();
        bench.ask_pipelined(&[&format!("SETRANGE k {PAGED_BYTES_MIN} e"), "APPEND k f", "EXPIRE k 100"]);
        for edit in &EDITS[..4] {
            let before = record(&bench).version();
            assert!(!bench.ask(edit).starts_with('-') && record(&bench).version() > before, "{edit}");
        }
        let held = record(&bench);
        assert_eq!(bench.ask_pipelined(&["SETRANGE k 3 Z", "GETRANGE k 3 5", "TTL k"])[8..], *"$3\r\nZbc\r\n:100\r\n");
        let (now, end) = (record(&bench), PAGED_BYTES_MIN..usize::MAX);
        let [old, new] = [&held, &now].map(|record| record.value().unwrap().as_string().unwrap());
        assert_eq!((&*old.slice(0..9), &*old.slice(end)), (&b"\0\x40\0abc\0\0\x07"[..], &b"efxy"[..]));
        assert_eq!(old.slice(20_000..20_001).as_ptr(), new.slice(20_000..20_001).as_ptr());
    }

    #[test]
    fn a_string_in_pages_gives_the_replies_of_one_in_a_block() {
        let text = "abcdefg".repeat(PAGED_BYTES_MIN / 7 + 1);
        let requests = [
            "STRLEN k",
            "TYPE k",
            "OBJECT ENCODING k",
            "GETRANGE k 4070 8160",
            "GETBIT k 32609",
            "BITCOUNT k 32601 99999 BIT",
            "BITPOS k 1 4075",
            "BITFIELD k GET u63 32600 GET i9 9",
            "INCR k",
            "INCRBYFLOAT k 1",
            "PFCOUNT k",
            "LPUSH k a",
            "BITOP NOT n k",
            "BITCOUNT n",
            "LCS k short LEN",
            "MULTI",
            "MGET k",
            "GET k",
            "EXEC",
            "GETEX k EX 100",
            &format!("SET k x IFEQ {text} GET"),
        ];
        let [block, pages] = ["SET", "APPEND"].map(|write| {
            let mut bench = TestBench::single_node();
            bench.ask_pipelined(&[&format!("{write} k {text}"), "SET short g"]);
            assert_eq!(record(&bench).value().unwrap().is_paged(), write == "APPEND");
            requests.map(|request| bench.ask(request))
        });
        assert!(block == pages && block[0] == format!(":{}\r\n", text.len()));
    }

    #[test]
    fn a_transaction_edits_its_own_copy_as_single_commands_do() {
        let commands =
            [&["SET k 0 EX 100"], &EDITS[..], &["APPEND k ''", "SETBIT k 9 2", "HSET k f v", "GET k", "TTL k"]]
                .concat();
        let alone = TestBench::single_node().ask_pipelined(&commands);
        let mut bench = TestBench::single_node();
        bench.ask_pipelined(&[&["MULTI"], &commands[..]].concat());
        assert_eq!(bench.ask("EXEC"), format!("*{}\r\n{alone}", commands.len()));
    }

    #[test]
    fn a_large_collection_is_no_string() {
        let mut bench = TestBench::single_node();
        bench.ask(&format!("RPUSH k{}", " element".repeat(500)));
        for edit in EDITS {
            assert!(bench.ask(edit).starts_with("-WRONGTYPE"), "{edit}");
        }
        assert_eq!(bench.ask("LLEN k"), ":500\r\n");
    }
}
