//! Commands whose specification says `in_place` change a large collection where it is, if nothing needs its old value.
//!
//! That saves copying a path of each tree, which is most of a write. Such a change cannot be taken back, so the handler
//! must have one key, open it once with `edit`, and neither fail nor be interrupted after its first write.

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ringkv_base::ring::Slot;
    use ringkv_base::value::{TreeValue, Value};

    use crate::testing::{NOW, TestBench};

    fn trees(bench: &TestBench) -> Arc<TreeValue> {
        match bench.server.replica.store.peek(Slot::of_key(b"k"), b"k", NOW).unwrap().to_value() {
            Some(Value::Tree(trees)) => trees,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn trees_change_in_place_unless_a_reader_has_them() {
        let mut bench = TestBench::single_node();
        bench.ask(&format!("RPUSH k{}", " element".repeat(500)));
        let address = Arc::as_ptr(&trees(&bench));
        assert_eq!(bench.ask("RPUSH k a"), ":501\r\n");
        let held = trees(&bench);
        assert_eq!(Arc::as_ptr(&held), address);
        assert_eq!(bench.ask("RPUSH k b"), ":502\r\n");
        assert_ne!(trees(&bench), held);
        assert_eq!(bench.ask("RPOP k"), "$1\r\nb\r\n");
        assert_eq!(trees(&bench), held);
    }
}
