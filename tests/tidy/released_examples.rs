//! The examples in the doc comments of the releases 58a3128 and 6f0afff, as they stood there. The Markdown pages of these releases have no
//! examples in Rust.
//!
//! Programs may have been written from them, so they do not change. If an item moves, its old path stays and is deprecated.

#![allow(deprecated, reason = "the old paths are what is tested")]

mod release_58a3128 {
    #[test]
    fn request_decoder() -> Result<(), ringkv::codec::ProtocolError> {
        use bytes::BytesMut;
        use ringkv::codec::{DecodeLimits, RequestDecoder};
        use tokio_util::codec::Decoder;
        let mut decoder = RequestDecoder::new(DecodeLimits::default());
        let mut buffer = BytesMut::from("*2\r\n$3\r\nGET\r\n$1\r\nk\r\nSET k 'a ");
        let get = decoder.decode(&mut buffer)?.expect("the first request has arrived");
        assert_eq!(get.first().args().collect::<Vec<_>>(), [b"GET".as_slice(), b"k"]);
        assert!(decoder.decode(&mut buffer)?.is_none());
        buffer.extend_from_slice(b"b'\r\n");
        let set = decoder.decode(&mut buffer)?.expect("now the second one has, too");
        assert_eq!(set.first().arg(2), b"a b");
        Ok(())
    }

    #[test]
    fn glob() {
        use ringkv::command::glob::{Case, matches};
        assert!(matches(b"user:[0-9]*", b"user:17", Case::Sensitive));
        assert!(!matches(b"user:[^0-9]*", b"user:17", Case::Sensitive));
    }

    #[test]
    fn parse_i64() {
        use ringkv::command::integer::parse_i64;
        assert_eq!(parse_i64(b"-12"), Some(-12));
        assert_eq!(parse_i64(b"+12"), None);
    }

    #[test]
    fn command_table() {
        use ringkv::command::table::{CommandId, lookup};
        assert_eq!(lookup(b"mGet").map(|spec| spec.id), Some(CommandId::MGet));
        // The example has `is_none` here, as that release had no lists.
        assert!(lookup(b"lpush").is_some());
    }

    #[test]
    fn parse_bytes() {
        use ringkv::config::parse_bytes;
        assert_eq!((parse_bytes("1k"), parse_bytes("1KB"), parse_bytes("7")), (Some(1000), Some(1024), Some(7)));
        assert_eq!((parse_bytes("-1"), parse_bytes("kb"), parse_bytes("1x")), (None, None, None));
    }

    #[test]
    fn crc16() {
        assert_eq!(ringkv::ring::crc16(b"123456789"), 0x31c3);
    }

    #[test]
    fn hash_ring() {
        use ringkv::ring::{HashRing, NodeId, Slot};
        let nodes = ["node-1", "node-2", "node-3"].map(NodeId::from);
        let ring = HashRing::new(&nodes, 256, 2);
        let replicas = ring.preference_list(Slot::of_key(b"foo"));
        assert_eq!(replicas.len(), 2);
        assert!(replicas.contains(replicas.primary()));
    }

    #[test]
    fn scan_position() {
        use ringkv::ring::{KeyPlace, Slot};
        let place = KeyPlace::of_key(b"foo");
        assert_eq!(place.slot(), Slot::of_key(b"foo"));
        assert_eq!(KeyPlace::from_cursor(place.cursor()), Some(place));
    }

    #[test]
    fn slot() {
        use ringkv::ring::Slot;
        assert_eq!(Slot::of_key(b"foo").number(), 12182);
        assert_eq!(Slot::of_key(b"{user1000}.following"), Slot::of_key(b"{user1000}.followers"));
    }

    #[test]
    fn version() {
        use ringkv::ring::NodeIndex;
        use ringkv::version::{Hlc, StartNumber, Version};
        let earlier = Version::new(Hlc(7), NodeIndex(2), StartNumber::new(9));
        let later = Version::new(Hlc(8), NodeIndex(0), StartNumber::new(1));
        assert!(earlier < later);
        assert_eq!(Version::parse(later.to_string().as_bytes()), Some(later));
    }
}

/// Without the examples that are the same in the release before.
mod release_6f0afff {
    #[test]
    fn command_table() {
        use ringkv::command::catalog::table::{CommandId, lookup};
        assert_eq!(lookup(b"mGet").map(|spec| spec.id), Some(CommandId::MGet));
        assert!(lookup(b"nosuch").is_none());
    }

    #[test]
    fn glob() {
        use ringkv::glob::{Case, matches};
        assert!(matches(b"user:[0-9]*", b"user:17", Case::Sensitive));
        assert!(!matches(b"user:[^0-9]*", b"user:17", Case::Sensitive));
    }

    #[test]
    fn scan_position() {
        use ringkv::ring::{ScanPosition, Slot};
        let position = ScanPosition::of_key(b"foo");
        assert_eq!(position.slot(), Slot::of_key(b"foo"));
        assert_eq!(ScanPosition::from_cursor(position.cursor()), Some(position));
    }

    #[test]
    fn version() {
        use ringkv::ring::NodeNumber;
        use ringkv::version::{Hlc, Incarnation, Version};
        let earlier = Version::new(Hlc(7), NodeNumber(2), Incarnation::new(9));
        let later = Version::new(Hlc(8), NodeNumber(0), Incarnation::new(1));
        assert!(earlier < later);
        assert_eq!(Version::parse(later.to_string().as_bytes()), Some(later));
    }
}
