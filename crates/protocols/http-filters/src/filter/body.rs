//! A body that passes through an asynchronous function, and the state machine that drives it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::{fmt, mem};

/// Any error of a filter.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A body in transit: read what its sender sends, and write what its receiver is to get.
///
/// The receiver gets only what is written; what is not read is discarded. If the request fails or
/// the client leaves, the function that has the body is dropped at its current `await`.
#[derive(Debug)]
pub struct Body(Rc<RefCell<Pipe>>);

impl Body {
    /// The next piece, which is never empty; `None` at the end. Pieces may be cut anywhere. They
    /// have no transfer coding, but keep their `Content-Encoding`.
    pub async fn read(&mut self) -> Option<Vec<u8>> {
        poll_fn(|cx| {
            let mut pipe = self.0.borrow_mut();
            if !pipe.input.is_empty() {
                return Poll::Ready(Some(mem::take(&mut pipe.input)));
            }
            if pipe.has_ended {
                return Poll::Ready(None);
            }
            pipe.needs_input = true;
            pipe.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// All the rest.
    ///
    /// # Errors
    /// If it is longer than `max_bytes`. What was read is lost.
    pub async fn read_to_end(&mut self, max_bytes: usize) -> Result<Vec<u8>, BodyTooLarge> {
        let mut whole = Vec::new();
        while let Some(mut piece) = self.read().await {
            if piece.len() > max_bytes - whole.len() {
                return Err(BodyTooLarge);
            }
            whole.append(&mut piece);
        }
        Ok(whole)
    }

    /// Passes these bytes on. Waits while the receiver is busy with earlier ones.
    pub async fn write(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.borrow_mut().output.extend_from_slice(bytes.as_ref());
        poll_fn(|cx| {
            let mut pipe = self.0.borrow_mut();
            if pipe.output.is_empty() {
                return Poll::Ready(());
            }
            pipe.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

/// A body is longer than a filter is prepared to read. If a filter returns this error for a
/// request, the client gets a 413 (`body-too-large`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the body is too large")]
pub struct BodyTooLarge;

/// What a [`Body`] and its [`Transform`] share.
#[derive(Debug, Default)]
struct Pipe {
    input: Vec<u8>,
    /// No input follows.
    has_ended: bool,
    /// The function waits in [`Body::read`].
    needs_input: bool,
    output: Vec<u8>,
    /// Of the read or write that waits. The function may run it in a combinator with its own waker.
    waker: Option<Waker>,
}

impl Pipe {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// Drives a function that transforms a body. It holds one piece of input and one of output.
pub struct Transform {
    pipe: Rc<RefCell<Pipe>>,
    /// `None` once it has returned.
    function: Option<TransformFuture>,
}

type TransformFuture = Pin<Box<dyn Future<Output = Result<(), BoxError>>>>;

/// What a [`Transform`] has produced, or needs.
#[derive(Debug, PartialEq, Eq)]
pub enum TransformStep {
    /// A piece for the receiver.
    Output(Vec<u8>),
    /// Call [`Transform::handle_data`] or [`Transform::handle_end`] when there is more. Until then,
    /// the task is also woken by anything else that the function waits for.
    NeedsInput,
    /// The function has returned, and all its output has been taken.
    Done,
}

impl Transform {
    pub(super) fn new(
        function: impl AsyncFnOnce(&mut Body) -> Result<(), BoxError> + 'static,
    ) -> Self {
        let pipe = Rc::default();
        let mut body = Body(Rc::clone(&pipe));
        Self { pipe, function: Some(Box::pin(async move { function(&mut body).await })) }
    }

    /// Takes in a piece from the sender.
    pub fn handle_data(&mut self, data: &[u8]) {
        if self.function.is_some() && !data.is_empty() {
            let mut pipe = self.pipe.borrow_mut();
            pipe.input.extend_from_slice(data);
            pipe.needs_input = false;
            pipe.wake();
        }
    }

    /// Notes that the sender's body is complete.
    pub fn handle_end(&mut self) {
        let mut pipe = self.pipe.borrow_mut();
        pipe.has_ended = true;
        pipe.needs_input = false;
        pipe.wake();
    }

    /// Runs the function. Pending while it waits for something other than the body.
    ///
    /// # Errors
    /// The one that the function returns.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<TransformStep, BoxError>> {
        if let Some(function) = &mut self.function
            && let Poll::Ready(result) = function.as_mut().poll(cx)
        {
            self.function = None;
            result?;
        }
        let mut pipe = self.pipe.borrow_mut();
        if !pipe.output.is_empty() {
            pipe.wake();
            Poll::Ready(Ok(TransformStep::Output(mem::take(&mut pipe.output))))
        } else if self.function.is_none() {
            Poll::Ready(Ok(TransformStep::Done))
        } else if pipe.needs_input {
            Poll::Ready(Ok(TransformStep::NeedsInput))
        } else {
            Poll::Pending
        }
    }
}

impl fmt::Debug for Transform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transform").field("pipe", &self.pipe).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(transform: &mut Transform) -> Poll<Result<TransformStep, String>> {
        transform.poll(&mut Context::from_waker(Waker::noop())).map_err(|error| error.to_string())
    }

    fn output(bytes: &[u8]) -> Poll<Result<TransformStep, String>> {
        Poll::Ready(Ok(TransformStep::Output(bytes.to_vec())))
    }

    #[test]
    fn input_is_requested_only_after_the_output_is_taken() {
        let mut transform = Transform::new(async |body| {
            while let Some(piece) = body.read().await {
                body.write(&piece).await;
                body.write("").await;
                body.write("!").await;
            }
            body.write("end").await;
            Ok(())
        });
        assert_eq!(step(&mut transform), Poll::Ready(Ok(TransformStep::NeedsInput)));
        transform.handle_data(b"");
        assert_eq!(step(&mut transform), Poll::Ready(Ok(TransformStep::NeedsInput)));
        transform.handle_data(b"a");
        assert_eq!(step(&mut transform), output(b"a"));
        assert_eq!(step(&mut transform), output(b"!"));
        assert_eq!(step(&mut transform), Poll::Ready(Ok(TransformStep::NeedsInput)));
        transform.handle_end();
        assert_eq!(step(&mut transform), output(b"end"));
        assert_eq!(step(&mut transform), Poll::Ready(Ok(TransformStep::Done)));
    }

    #[test]
    fn a_function_that_waits_for_something_else_gets_no_input() {
        let mut transform = Transform::new(async |_| std::future::pending().await);
        assert_eq!(step(&mut transform), Poll::Pending);
    }

    #[test]
    fn input_after_the_function_has_returned_is_not_kept() {
        let mut transform = Transform::new(async |_| Ok(()));
        assert_eq!(step(&mut transform), Poll::Ready(Ok(TransformStep::Done)));
        transform.handle_data(b"unread");
        assert!(transform.pipe.borrow().input.is_empty());
    }

    #[test]
    fn a_whole_body_is_bounded() {
        for (max, expected) in
            [(4, output(b"abcd")), (3, Poll::Ready(Err("the body is too large".to_owned())))]
        {
            let mut transform = Transform::new(async move |body| {
                let whole = body.read_to_end(max).await?;
                body.write(whole).await;
                Ok(())
            });
            transform.handle_data(b"ab");
            assert_eq!(step(&mut transform), Poll::Ready(Ok(TransformStep::NeedsInput)));
            transform.handle_data(b"cd");
            transform.handle_end();
            assert_eq!(step(&mut transform), expected);
        }
    }
}
