//! Read and write buffers around the byte stream of a connection.

use std::{
    io::{self, IoSlice},
    pin::{Pin, pin},
    sync::Once,
    task::{Context, Poll, ready},
};

use bytes::{BufMut, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWrite};

use super::BoxStream;
use crate::base::{READ_CAPACITY_MIN, WriteBatch};

/// A byte stream with its read buffer and its write buffer.
pub(crate) struct BufferedIo {
    stream: BoxStream,
    read_buffer: BytesMut,
    write_buffer: WriteBatch,
    /// The number of bytes of `write_buffer` that the stream has accepted.
    written: usize,
    /// The last write or flush returned `Pending`.
    write_blocked: bool,
    /// Bytes were written since the last flush. A TLS stream may hold them back until it is flushed.
    unflushed: bool,
    /// The stream accepted bytes again after it was blocked. See [`take_write_resumed`](Self::take_write_resumed).
    write_resumed: bool,
    /// The free space that is reserved for each read.
    read_capacity: usize,
}

/// The maximum space for a read. Filling a larger buffer takes longer than the system call that it saves.
const READ_CAPACITY_MAX: usize = 256 << 10;

/// The maximum write buffer that is kept for the next write: twice the size of an ordinary write.
const WRITE_CAPACITY_MAX: usize = 512 << 10;

/// The maximum number of buffers in a vectored write. They contain at least the 256 KiB of an ordinary write.
const SLICES_PER_WRITE: usize = 32;

impl BufferedIo {
    pub(crate) fn new(stream: BoxStream) -> Self {
        Self {
            stream,
            read_buffer: BytesMut::new(),
            write_buffer: WriteBatch::default(),
            written: 0,
            write_blocked: false,
            unflushed: false,
            write_resumed: false,
            read_capacity: READ_CAPACITY_MIN,
        }
    }

    /// Returns the bytes that were read and not yet processed. The caller removes the bytes that it processes.
    pub(crate) fn read_buffer(&mut self) -> &mut BytesMut {
        &mut self.read_buffer
    }

    /// Returns whether bytes still have to be written or flushed.
    pub(crate) fn is_writing(&self) -> bool {
        self.written < self.write_buffer.len() || self.unflushed
    }

    /// Reads once and returns the number of bytes, which is 0 at the end of the stream.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.read_buffer.reserve(self.read_capacity);
        let mut space = (&mut self.read_buffer).limit(2 * self.read_capacity);
        let count = ready!(pin!(self.stream.read_buf(&mut space)).poll(cx))?;
        if count >= self.read_capacity {
            self.read_capacity = (self.read_capacity * 2).min(READ_CAPACITY_MAX);
            if self.read_capacity == READ_CAPACITY_MAX {
                raise_trim_threshold();
            }
        }
        Poll::Ready(Ok(count))
    }

    /// Like `poll_read`, but appends the first `missing` bytes to `message`.
    pub(crate) fn poll_read_into(
        &mut self,
        cx: &mut Context<'_>,
        message: &mut Vec<u8>,
        missing: usize,
    ) -> Poll<io::Result<usize>> {
        let end = message.len() + missing;
        let mut space = message.limit((missing + READ_CAPACITY_MIN).min(2 * READ_CAPACITY_MAX));
        let count = ready!(pin!(self.stream.read_buf(&mut space)).poll(cx))?;

        self.read_buffer.extend_from_slice(message.get(end..).unwrap_or_default());
        message.truncate(end);

        // A long ordinary read would take the start of the next large message, which then has to be copied.
        self.read_capacity = (self.read_capacity / 2).max(READ_CAPACITY_MIN);
        raise_trim_threshold();
        Poll::Ready(Ok(count))
    }

    /// Writes and flushes until no data is left.
    ///
    /// `fill_buffer` receives the empty write buffer. It adds the next data, or returns `false` if there is none.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        mut fill_buffer: impl FnMut(&mut WriteBatch) -> bool,
    ) -> Poll<io::Result<()>> {
        loop {
            while self.written < self.write_buffer.len() {
                let Poll::Ready(written) = self.poll_write_rest(cx)? else {
                    self.write_blocked = true;
                    return Poll::Pending;
                };
                if written == 0 {
                    return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }
                self.written += written;
                self.unflushed = true;
                self.write_resumed |= std::mem::take(&mut self.write_blocked);
            }
            self.write_buffer.clear(WRITE_CAPACITY_MAX);
            self.written = 0;
            if !fill_buffer(&mut self.write_buffer) {
                return self.poll_flush(cx);
            }
        }
    }

    /// Passes the unwritten bytes to the stream once.
    fn poll_write_rest(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let stream = Pin::new(&mut self.stream);
        if let Some(bytes) = self.write_buffer.as_contiguous() {
            return stream.poll_write(cx, &bytes[self.written..]);
        }
        // Such a stream would get a write for each frame header.
        if !stream.is_write_vectored() {
            return stream.poll_write(cx, &self.write_buffer.make_contiguous()[self.written..]);
        }

        let mut slices = [IoSlice::new(&[]); SLICES_PER_WRITE];
        let mut count = 0;
        for slice in self.write_buffer.slices_from(self.written).take(SLICES_PER_WRITE) {
            slices[count] = IoSlice::new(slice);
            count += 1;
        }
        stream.poll_write_vectored(cx, &slices[..count])
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.unflushed {
            self.write_blocked = true;
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            (self.unflushed, self.write_blocked) = (false, false);
        }
        Poll::Ready(Ok(()))
    }

    /// Returns whether the stream accepted bytes after it was blocked, and resets this flag. It shows that the peer is
    /// reading.
    pub(crate) fn take_write_resumed(&mut self) -> bool {
        std::mem::take(&mut self.write_resumed)
    }

    /// Frees the unused memory of the buffers. They grow again when they are needed.
    pub(crate) fn release_buffers(&mut self) {
        self.read_buffer = BytesMut::from(&self.read_buffer[..]);
        self.read_capacity = READ_CAPACITY_MIN;
        if self.write_buffer.is_empty() {
            self.write_buffer = WriteBatch::default();
        }
    }

    /// Closes the write direction, which the peer reads as the end of the stream.
    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Allocates and frees 8 MiB once, without touching them.
///
/// glibc returns free memory to the system as soon as it exceeds twice the largest block that was freed (see `M_MMAP_THRESHOLD` in
/// `mallopt(3)`). With a lower threshold, each batch of large payloads causes page faults that cost more than their transfer.
/// This size keeps the memory for a few concurrent messages of 1 MiB.
fn raise_trim_threshold() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| drop(std::hint::black_box(Vec::<u8>::with_capacity(8 << 20))));
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use bytes::Bytes;
    use tokio::io::duplex;

    use super::*;

    /// A writer with only the required methods.
    struct PlainWriter(tokio::io::DuplexStream);

    impl AsyncWrite for PlainWriter {
        fn poll_write(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            assert_ne!(bytes, b"header", "a header has a write of its own");
            Pin::new(&mut self.0).poll_write(cx, bytes)
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// Writes more large payloads than fit into one vectored write, and checks what `reader` receives.
    async fn assert_delivers_a_batch(writer: BoxStream, mut reader: BoxStream) {
        let mut batch = WriteBatch::default();
        let mut expected = Vec::new();
        for number in 0..SLICES_PER_WRITE as u8 {
            let payload = Bytes::from(vec![number; 20_000]);
            batch.tail().extend_from_slice(b"header");
            batch.push_slice_of(&payload, &payload);
            expected.extend([b"header", &payload[..]].concat());
        }

        let mut io = BufferedIo::new(writer);
        let mut batch = Some(batch);
        let write = poll_fn(|cx| io.poll_write(cx, |out| batch.take().map(|batch| *out = batch).is_some()));
        let mut received = vec![0; expected.len()];
        tokio::try_join!(write, reader.read_exact(&mut received)).unwrap();
        assert!(received == expected);
    }

    #[tokio::test]
    async fn a_read_into_a_message_also_takes_the_next_header() {
        let mut io = BufferedIo::new(Box::new(tokio::io::join(&b"sageheader"[..], tokio::io::sink())));
        let mut message = Vec::with_capacity(2 * READ_CAPACITY_MIN);
        message.extend_from_slice(b"mes");

        poll_fn(|cx| io.poll_read_into(cx, &mut message, 4)).await.unwrap();
        assert_eq!(message, b"message");
        assert_eq!(&io.read_buffer()[..], b"header");
    }

    #[tokio::test]
    async fn continues_a_partial_vectored_write() {
        let (writer, reader) = duplex(7001);
        assert!(writer.is_write_vectored());
        assert_delivers_a_batch(Box::new(writer), Box::new(reader)).await;
    }

    #[tokio::test]
    async fn copies_the_payloads_for_a_stream_without_vectored_writes() {
        let (writer, reader) = duplex(7001);
        let writer = tokio::io::join(tokio::io::empty(), PlainWriter(writer));
        assert!(!writer.is_write_vectored());
        assert_delivers_a_batch(Box::new(writer), Box::new(reader)).await;
    }
}
