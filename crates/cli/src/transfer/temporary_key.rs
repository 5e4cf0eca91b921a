//! Uploads to a cluster with a node of 0.6.0, which cannot hide them: the parts go to a key that clients can see.
//!
//! The requests do what those of a hidden upload do, and have the same replies.

use ringkv_base::ring::Slot;

use crate::connection::Request;

/// An ordinary key that collects the parts of one upload.
pub(super) struct TemporaryKey {
    name: Vec<u8>,
}

impl TemporaryKey {
    /// Chooses a name that no key has. It has the slot of `key`, and so its replicas. It also begins with `key`, as
    /// patterns of permissions demand.
    pub(super) fn new(key: &[u8]) -> Self {
        let slot = Slot::of_key(key);
        loop {
            let name = [key, format!("~ringkv-upload-{:016x}", fastrand::u64(..)).as_bytes()].concat();
            if Slot::of_key(&name) == slot {
                return Self { name };
            }
        }
    }

    /// A request for each command of an upload to `key`. They change nothing, as long as no part was sent.
    pub(super) fn probes(&self, key: &[u8]) -> Vec<Request> {
        vec![
            Request::new(&[b"RESTORE", &self.name, b"0", b"", b""]),
            Request::new(&[b"PERSIST", &self.name]),
            Request::new(&[b"PEXPIREAT", &self.name, b"1"]),
            Request::new(&[b"RENAME", &self.name, key]),
            Request::new(&[b"RENAMENX", &self.name, key]),
            Request::new(&[b"DEL", &self.name]),
            Request::new(&[b"EXISTS", &self.name]),
            Request::new(&[b"MULTI"]),
            Request::new(&[b"EXEC"]),
        ]
    }

    pub(super) fn append(&self, lease: &[u8], payload: &[u8], length: &[u8]) -> Request {
        Request::new(&[b"RESTORE", &self.name, lease, payload, b"APPEND", length])
    }

    /// The transaction that gives `key` the value, with an absolute `expiry` or 0.
    pub(super) fn commit(&self, key: &[u8], expiry: &[u8], replaces: bool) -> Request {
        let begun = Request::new(&[b"MULTI"]);
        let request = match expiry {
            b"0" => begun.and(&[b"PERSIST", &self.name]),
            _ => begun.and(&[b"PEXPIREAT", &self.name, expiry]),
        };
        let rename: &[u8] = if replaces { b"RENAME" } else { b"RENAMENX" };
        request.and(&[rename, &self.name, key]).and(&[b"DEL", &self.name]).and(&[b"EXEC"])
    }

    pub(super) fn abort(&self) -> Request {
        Request::new(&[b"DEL", &self.name])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_name_has_the_slot_and_the_prefix_of_its_key() {
        for key in ["", "queue", "{tag}:queue", "open{brace", "{}empty"].map(str::as_bytes) {
            let name = TemporaryKey::new(key).name;
            assert!(name.starts_with(key) && name != TemporaryKey::new(key).name);
            assert_eq!(Slot::of_key(&name), Slot::of_key(key));
        }
    }
}
