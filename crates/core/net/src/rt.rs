//! The async runtime under our own names. Proxies call `rt::spawn_local`, never `tokio::…`, so that
//! its use is defined in one place. Each data worker is one thread with a single-threaded runtime;
//! nothing here is `Send`.

use std::cmp::Ordering;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub use tokio::time::Instant;

use crate::budget::Budgeted;
use crate::pause;

/// A running task; it continues if this is dropped.
pub type Task<T> = tokio::task::JoinHandle<T>;
/// Aborts a task from any thread.
pub type AbortHandle = tokio::task::AbortHandle;

/// Runs a worker on this thread until `main` is done.
pub fn run_worker<F: Future>(main: F) -> std::io::Result<F::Output> {
    crate::fd_reserve::mark_worker_thread();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder
        .enable_io()
        .enable_time()
        // Poll sockets after this many task polls. Half of tokio's default, to keep latency even
        // under load.
        .event_interval(31)
        .build_local(tokio::runtime::LocalOptions::default())?;
    Ok(runtime.block_on(main))
}

/// How long this worker has done anything but wait for events.
pub fn busy_time() -> Duration {
    tokio::runtime::Handle::current().metrics().worker_total_busy_duration(0)
}

/// Starts a task on this worker, with a [budget](crate::budget) for each of its turns.
pub fn spawn_local<F>(future: F) -> Task<F::Output>
where
    F: Future + 'static,
    F::Output: 'static,
{
    tokio::task::spawn_local(Budgeted::new(future))
}

/// Starts a task on this worker that keeps `held` until it has ended, however that happens.
pub fn spawn_holding<F, H>(future: F, held: H) -> Task<()>
where
    F: Future<Output = ()> + 'static,
    H: 'static,
{
    spawn_local(WithGuard { future, held })
}

pin_project_lite::pin_project! {
    /// An `async` block that awaits the future would store it twice, and this future is what an
    /// idle connection costs in memory.
    struct WithGuard<F, H> {
        #[pin]
        future: F,
        held: H,
    }
}

impl<F: Future, H> Future for WithGuard<F, H> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.project().future.poll(cx)
    }
}

/// Waits for this time.
pub fn sleep(duration: Duration) -> impl Future<Output = ()> {
    tokio::time::sleep(duration)
}

/// Lets all other tasks run that can run now, including those for which data has arrived.
pub async fn yield_now() {
    tokio::task::yield_now().await;
}

/// Like [`yield_now`], for code that polls. A task that simply wakes itself runs dozens of times
/// before the runtime polls sockets.
pub fn wake_next_turn(waker: &Waker) {
    let _ = std::pin::pin!(yield_now()).poll(&mut Context::from_waker(waker));
}

/// Stores the task's waker. It is usually unchanged, in which case no atomic operation is needed.
#[inline]
pub fn store_waker(kept: &mut Option<Waker>, cx: &Context<'_>) {
    match kept {
        Some(waker) => waker.clone_from(cx.waker()),
        None => *kept = Some(cx.waker().clone()),
    }
}

/// The future's output, or `None` after this time from now.
pub fn timeout<F: Future>(
    duration: Duration,
    future: F,
) -> impl Future<Output = Option<F::Output>> {
    TimeoutFuture { future, sleep: tokio::time::sleep(duration), is_postponed: false }
}

pin_project_lite::pin_project! {
    /// An `async fn` would store the future twice, as its argument and as what it awaits.
    struct TimeoutFuture<F> {
        #[pin]
        future: F,
        #[pin]
        sleep: tokio::time::Sleep,
        is_postponed: bool,
    }
}

impl<F: Future> Future for TimeoutFuture<F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        if let Poll::Ready(output) = this.future.poll(cx) {
            return Poll::Ready(Some(output));
        }

        loop {
            // A future that always uses up tokio's budget must still time out.
            let mut sleep = tokio::task::coop::unconstrained(this.sleep.as_mut());
            std::task::ready!(Pin::new(&mut sleep).poll(cx));

            match pause::grace_end() {
                Some(end) if !*this.is_postponed => this.sleep.as_mut().reset(end),
                _ => return Poll::Ready(None),
            }
            *this.is_postponed = true;
        }
    }
}

/// Which of two futures was ready first.
#[derive(Debug)]
pub enum Either<A, B> {
    /// The first one.
    Left(A),
    /// The second one.
    Right(B),
}

/// Waits for the first of two futures; on a tie, `a` wins.
pub fn either<A: Future, B: Future>(
    a: A,
    b: B,
) -> impl Future<Output = Either<A::Output, B::Output>> {
    RaceFuture { b, a }
}

pin_project_lite::pin_project! {
    /// An `async fn` would store both futures twice, and that doubles again wherever one race is
    /// part of another. Like local variables, they are dropped in reverse order.
    struct RaceFuture<A, B> {
        #[pin]
        b: B,
        #[pin]
        a: A,
    }
}

impl<A: Future, B: Future> Future for RaceFuture<A, B> {
    type Output = Either<A::Output, B::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let both = self.project();
        if let Poll::Ready(left) = both.a.poll(cx) {
            return Poll::Ready(Either::Left(left));
        }
        both.b.poll(cx).map(Either::Right)
    }
}

/// Wakes tasks of one worker.
pub type Notify = tokio::sync::Notify;
/// Bounded channels into and out of a worker.
pub use tokio::sync::mpsc;
/// Channels for a single message.
pub use tokio::sync::oneshot;

/// The addresses of a host, as the system resolves it.
///
/// # Errors
/// If the host has no addresses, or resolution failed.
pub async fn lookup_host(host: &str, port: u16) -> std::io::Result<Vec<std::net::SocketAddr>> {
    Ok(tokio::net::lookup_host((host, port)).await?.collect())
}

/// Longer than any connection lives; tokio's timers are limited to two years.
const MAX_DEADLINE: Duration = Duration::from_secs(365 * 24 * 3600);

/// A deadline that can be moved for every phase of every request, and still hardly ever touches the
/// timer.
///
/// The timer is set to the earliest deadline requested so far. A later one is only stored; if the
/// timer fires too early, it is set again. So for a busy keep-alive connection, moving the deadline
/// costs one clock reading and one store.
#[derive(Debug)]
pub struct Deadline {
    sleep: Pin<Box<tokio::time::Sleep>>,
    due: Instant,
}

impl Deadline {
    /// A deadline that passes after this time.
    pub fn after(duration: Duration) -> Self {
        let due = Instant::now() + duration.min(MAX_DEADLINE);
        Self { sleep: Box::pin(tokio::time::sleep_until(due)), due }
    }

    /// Moves the deadline to this long from now.
    #[inline]
    pub fn set(&mut self, duration: Duration) {
        self.set_from(Instant::now(), duration);
    }

    /// Moves the deadline to this long after `now`, a clock reading that the caller already has.
    #[inline]
    pub fn set_from(&mut self, now: Instant, duration: Duration) {
        self.due = now + duration.min(MAX_DEADLINE);
        if self.due < self.sleep.deadline() {
            self.sleep.as_mut().reset(self.due);
        }
    }

    /// Brings the deadline forward to `at`, unless it is earlier. Returns the time that it had, if so.
    #[inline]
    pub fn bring_forward(&mut self, at: Instant) -> Option<Instant> {
        if self.due <= at {
            return None;
        }
        if at < self.sleep.deadline() {
            self.sleep.as_mut().reset(at);
        }
        Some(std::mem::replace(&mut self.due, at))
    }

    /// Ready once the deadline has passed.
    #[inline]
    pub fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            std::task::ready!(self.sleep.as_mut().poll(cx));

            let next = match self.sleep.deadline().cmp(&self.due) {
                Ordering::Less => Some(self.due),
                Ordering::Equal => pause::grace_end().filter(|end| *end > self.due),
                // A deadline is postponed only once, so it also expires on a worker that keeps stalling.
                Ordering::Greater => None,
            };
            let Some(next) = next else { return Poll::Ready(()) };
            self.sleep.as_mut().reset(next);
        }
    }

    /// The output of `poll`, or `None` if the deadline passes first.
    #[inline]
    pub async fn race<T>(
        &mut self,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Option<T> {
        std::future::poll_fn(|cx| {
            if let Poll::Ready(value) = poll(cx) {
                return Poll::Ready(Some(value));
            }
            self.poll_expired(cx).map(|()| None)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn combinators_store_each_future_once() {
        run_worker(async {
            let large = || std::future::ready([0_u8; 4096]);
            let waiting = either(large(), timeout(MAX_DEADLINE, either(large(), large())));
            assert!(size_of_val(&waiting) < 4 * 4096, "{}", size_of_val(&waiting));
            assert!(matches!(waiting.await, Either::Left(_)));
        })
        .unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_postpones_timeouts_only_once() {
        let second = Duration::from_secs(1);
        let cx = &mut Context::from_waker(Waker::noop());
        let mut deadline = Deadline::after(second);
        let mut limited = std::pin::pin!(timeout(second, std::future::pending::<()>()));

        for has_expired in [false, true] {
            pause::expect_heartbeat(second);
            sleep(60 * second).await;

            assert_eq!(deadline.poll_expired(cx).is_ready(), has_expired);
            assert_eq!(limited.as_mut().poll(cx).is_ready(), has_expired);
        }
    }

    #[test]
    fn a_deadline_moves_both_ways() {
        run_worker(async {
            let start = Instant::now();
            let mut deadline = Deadline::after(Duration::from_secs(60));
            deadline.set(Duration::from_millis(20));
            deadline.set(Duration::from_millis(60));
            assert!(deadline.race(|_| Poll::<()>::Pending).await.is_none());
            assert!(start.elapsed() >= Duration::from_millis(60));
            deadline.set(Duration::MAX);
            assert_eq!(deadline.race(|_| Poll::Ready(1)).await, Some(1));
        })
        .unwrap();
    }
}
