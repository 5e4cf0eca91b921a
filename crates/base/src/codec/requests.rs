//! A batch of requests that arrived together, as ranges of their read buffer.
//!
//! A pipeline brings many small requests at once. They share one handle on the buffer and one list of ranges: separate
//! requests would cost two changes of a reference count and a list each.

use std::fmt;

use bytes::Bytes;

use super::bulk_array::{ByteSpan, LARGE_BULK_BYTES, OVERHEAD_BYTES_MAX};

/// Requests in the order of their arrival. Keeps their read buffer alive.
#[derive(Default)]
pub struct Requests {
    buffer: Bytes,
    /// Arguments of all requests, one after the other.
    spans: Vec<ByteSpan>,
    extents: Vec<Extent>,
}

/// The part of a batch that is one request.
#[derive(Clone, Copy)]
struct Extent {
    first_span: u32,
    spans: u32,
    frame_bytes: u32,
}

impl Requests {
    /// A single request of these words, in a buffer of its own.
    ///
    /// # Panics
    /// If they have 4 GiB or more, and so come from no request.
    #[must_use]
    pub fn of_one(words: &[Bytes]) -> Self {
        Self::of_pieces(words.iter().map(|word| [&[][..], word]), words.iter().map(Bytes::len).sum())
    }

    /// As [`Self::of_one`], for words that are two pieces each, of `bytes` bytes in all or fewer.
    ///
    /// # Panics
    /// As [`Self::of_one`].
    #[must_use]
    pub fn of_pieces<'w>(words: impl Iterator<Item = [&'w [u8]; 2]>, bytes: usize) -> Self {
        let (mut requests, mut buffer) = (Self::default(), Vec::with_capacity(bytes));
        for [head, tail] in words {
            let start = buffer.len();
            buffer.extend_from_slice(head);
            buffer.extend_from_slice(tail);
            requests.spans.extend(ByteSpan::new(start, buffer.len()));
        }
        requests.end_request(buffer.len()).expect("a request that has arrived has fewer than 4 GiB");
        Self { buffer: buffer.into(), ..requests }
    }

    /// The bytes in which all their words lie.
    #[must_use]
    pub fn buffer(&self) -> &[u8] {
        &self.buffer
    }

    /// How many there are.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.extents.len()
    }

    /// Whether there are none.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.extents.is_empty()
    }

    /// The request at `index`, if there is one.
    #[must_use]
    #[inline]
    pub fn get(&self, index: usize) -> Option<Request<'_>> {
        Some(self.request(self.extents.get(index)?))
    }

    #[inline]
    fn request(&self, extent: &Extent) -> Request<'_> {
        let first = extent.first_span as usize;
        let spans = &self.spans[first..first + extent.spans as usize];
        Request { buffer: &self.buffer, spans, frame_bytes: extent.frame_bytes }
    }

    /// The first request.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn first(&self) -> Request<'_> {
        self.get(0).expect("the batch is not empty")
    }

    /// All of them, in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Request<'_>> {
        self.extents.iter().map(|extent| self.request(extent))
    }

    /// Forgets all requests and releases their buffer. Keeps its own memory unless that is large.
    #[inline]
    pub fn clear(&mut self) {
        self.buffer = Bytes::new();
        self.extents.clear();
        self.spans.clear();
        if self.spans.capacity() > SPANS_KEPT_MAX {
            *self = Self::default();
        }
    }

    /// The list to which the next request's arguments are appended, as ranges of the buffer.
    #[inline]
    pub(super) fn spans(&mut self) -> &mut Vec<ByteSpan> {
        &mut self.spans
    }

    /// Makes the spans appended since the last request a request of `frame_bytes` bytes.
    ///
    /// `None` if a number does not fit into 32 bits.
    #[inline]
    pub(super) fn end_request(&mut self, frame_bytes: usize) -> Option<()> {
        let first = self.extents.last().map_or(0, |last| last.first_span + last.spans);
        let end = u32::try_from(self.spans.len()).ok()?;
        let frame_bytes = u32::try_from(frame_bytes).ok()?;
        self.extents.push(Extent { first_span: first, spans: end - first, frame_bytes });
        Some(())
    }

    /// Sets the buffer to which all spans refer.
    #[inline]
    pub(super) fn set_buffer(&mut self, buffer: Bytes) {
        self.buffer = buffer;
    }
}

/// A batch with room for more arguments than this, 64 KiB, gives its memory back with its requests.
const SPANS_KEPT_MAX: usize = 8 << 10;

impl fmt::Debug for Requests {
    /// Shapes only: arguments are the client's secrets.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.iter()).finish()
    }
}

/// One request with at least one argument, the command's name.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    buffer: &'a Bytes,
    spans: &'a [ByteSpan],
    frame_bytes: u32,
}

impl<'a> Request<'a> {
    /// How many arguments there are, the command's name included.
    #[must_use]
    #[inline]
    #[allow(clippy::len_without_is_empty, reason = "a request is never empty")]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Argument `index`; 0 is the command's name. Panics from [`Self::len`] on.
    #[must_use]
    #[inline]
    pub fn arg(&self, index: usize) -> &'a [u8] {
        self.spans[index].of(self.buffer)
    }

    /// Argument `index` as a handle on the read buffer, without a copy. Panics from [`Self::len`] on.
    #[must_use]
    #[inline]
    pub fn bytes(&self, index: usize) -> Bytes {
        self.spans[index].slice(self.buffer)
    }

    /// Argument `index` as a handle on the read buffer that may be kept: only if it is large and the buffer holds hardly
    /// anything else. Panics from [`Self::len`] on.
    #[must_use]
    pub fn unshared_bytes(&self, index: usize) -> Option<Bytes> {
        let bytes = self.arg(index).len();
        let is_alone = bytes >= LARGE_BULK_BYTES && self.buffer.len() - bytes <= OVERHEAD_BYTES_MAX;
        is_alone.then(|| self.bytes(index))
    }

    /// All arguments in order.
    #[must_use]
    #[inline]
    pub fn args(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        let buffer = self.buffer;
        self.spans.iter().map(move |span| span.of(buffer))
    }

    /// A batch of this request alone, which shares its read buffer.
    ///
    /// # Panics
    /// Only on a bug: the request has already fitted into a batch.
    #[must_use]
    pub fn to_batch(self) -> Requests {
        let mut batch = Requests { buffer: self.buffer.clone(), spans: self.spans.to_vec(), extents: Vec::new() };
        batch.end_request(self.frame_len()).expect("it has been a request of a batch");
        batch
    }

    /// How many bytes of its read buffer the request spans.
    #[must_use]
    #[inline]
    pub fn frame_len(&self) -> usize {
        self.frame_bytes as usize
    }
}

impl fmt::Debug for Request<'_> {
    /// Shape only: arguments are the client's secrets.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Request").field("len", &self.len()).field("frame_len", &self.frame_len()).finish()
    }
}
