//! Pipes for `splice`, through which bytes pass without leaving the kernel.

use std::io;
use std::task::{Context, Poll, ready};

use crate::buffer::io_buffer::{Buffer, BufferPool};
use crate::buffer::object_pool::Pooled;
use crate::socket::connected::Socket;
use crate::sys::pipe::Pipe;

/// A pooled pipe and its fill level.
#[derive(Debug)]
pub(crate) struct PooledPipe {
    pipe: Pooled<Option<Pipe>>,
    /// Bytes in the pipe.
    pub(crate) buffered: usize,
}

impl PooledPipe {
    /// `None` if there are no file descriptors left.
    pub(crate) fn take(buffers: &BufferPool) -> Option<Self> {
        buffers.pipe().map(|pipe| Self { pipe, buffered: 0 })
    }

    /// Moves up to `len` bytes from a socket into the pipe.
    pub(crate) fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        from: &Socket,
        len: usize,
    ) -> Poll<io::Result<usize>> {
        let Some(pipe) = &*self.pipe else { return Poll::Ready(Ok(0)) };
        let read = ready!(from.poll_splice_in(cx, pipe, len))?;
        self.buffered += read;
        Poll::Ready(Ok(read))
    }

    /// Moves what is in the pipe into an empty buffer.
    pub(crate) fn read_into(&mut self, buffer: &mut Buffer) -> io::Result<()> {
        let Some(pipe) = self.pipe.as_ref().filter(|_| self.buffered > 0) else { return Ok(()) };
        buffer.grow(self.buffered);
        while self.buffered > 0 {
            let read = pipe.read(buffer.space())?;
            buffer.advance(read);
            self.buffered -= read.min(self.buffered);
        }
        Ok(())
    }

    /// Moves what is in the pipe to a socket.
    pub(crate) fn poll_drain(
        &mut self,
        cx: &mut Context<'_>,
        to: &Socket,
    ) -> Poll<io::Result<usize>> {
        let Some(pipe) = &*self.pipe else { return Poll::Ready(Ok(0)) };
        let written = ready!(to.poll_splice_out(cx, pipe, self.buffered))?;
        self.buffered -= written.min(self.buffered);
        Poll::Ready(Ok(written))
    }
}

impl Drop for PooledPipe {
    fn drop(&mut self) {
        // After an aborted transfer, leftover bytes must not reach another connection, so close the
        // pipe. An empty pipe is reused.
        if self.buffered > 0 {
            *self.pipe = None;
        }
    }
}

#[cfg(test)]
#[cfg(not(portable))]
mod tests {
    use super::*;

    #[test]
    fn pipe_with_leftover_bytes_is_not_reused() {
        let buffers = BufferPool::default();
        let id = |pooled: &PooledPipe| pooled.pipe.as_ref().map(Pipe::id);
        let mut broken = PooledPipe::take(&buffers).unwrap();
        let sound = PooledPipe::take(&buffers).unwrap();
        let expected = id(&sound);
        drop(sound);
        broken.buffered = 1;
        drop(broken);
        assert_eq!(
            id(&PooledPipe::take(&buffers).unwrap()),
            expected,
            "what came home last was closed"
        );
    }
}
