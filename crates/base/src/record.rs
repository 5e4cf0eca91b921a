//! What a write puts under a key, on its way from a command to the stores of all replicas.

use crate::time::UnixMs;

/// A key, its new value and when that expires.
///
/// The value has the form that a step needs: bytes from a command, a payload on the wire, a value to be copied or shared in
/// the store. Where it is an `Option`, `None` deletes the key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record<'a, V = Option<&'a [u8]>> {
    /// The key, of any bytes.
    pub key: &'a [u8],
    /// The value.
    pub value: V,
    /// When it expires, if ever.
    pub expires_at: Option<UnixMs>,
}

impl<'a, V> Record<'a, V> {
    /// A record of these parts.
    #[inline]
    pub const fn new(key: &'a [u8], value: V, expires_at: Option<UnixMs>) -> Self {
        Self { key, value, expires_at }
    }

    /// The same record with its value in another form.
    #[inline]
    pub fn with_value<W>(&self, value: W) -> Record<'a, W> {
        Record { key: self.key, value, expires_at: self.expires_at }
    }
}
