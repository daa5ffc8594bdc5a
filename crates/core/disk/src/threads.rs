//! The threads that may block on a disk. All workers share them. They are never joined, so a hung
//! file system cannot delay an exit.
//!
//! A thread starts when there are more unfinished jobs than threads, so a process that serves no
//! files has none. A full queue fails the job instead of blocking the worker.
//!
//! A long queue alone does not show that more threads would help, and each one costs megabytes in the
//! allocator. So beyond the first two, a new thread watches the others, and joins them only if they are
//! slow. Then the next one watches.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{LazyLock, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::oneshot;

const MAX_THREADS: usize = 32;
const MIN_THREADS: usize = 2;
/// The threads wait for a disk if each finishes fewer jobs than this in that time.
const MIN_JOBS_PER_WATCH: usize = 4;
const WATCH_INTERVAL: Duration = Duration::from_millis(10);
const MAX_QUEUED_JOBS: usize = 16_384;

/// The result of [`spawn`]. Dropping it cancels work that has not begun.
#[derive(Debug)]
pub struct DiskTask<T>(oneshot::Receiver<io::Result<T>>);

/// Runs `work` on a disk thread. If too much is queued, the result is
/// [`OutOfMemory`](io::ErrorKind::OutOfMemory).
pub fn spawn<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> DiskTask<T> {
    let (sender, result) = oneshot::channel();
    THREADS.submit(Box::new(move || {
        if !sender.is_closed() {
            let _ = sender.send(work());
        }
    }));
    DiskTask(result)
}

impl<T> Future for DiskTask<T> {
    type Output = io::Result<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        let polled = Pin::new(&mut self.0).poll(cx);
        polled.map(|result| result.unwrap_or_else(|_| Err(io::ErrorKind::OutOfMemory.into())))
    }
}

type Job = Box<dyn FnOnce() + Send>;

pub(crate) struct Threads {
    queue: SyncSender<Job>,
    jobs: Mutex<Receiver<Job>>,
    /// Jobs that are queued or running.
    unfinished: AtomicUsize,
    finished: AtomicUsize,
    started: AtomicUsize,
    /// Those that no longer watch.
    working: AtomicUsize,
}

static THREADS: LazyLock<Threads> = LazyLock::new(Threads::new);
/// Stores have threads of their own, so that their disk cannot hold up other files.
pub(crate) static STORE_THREADS: LazyLock<Threads> = LazyLock::new(Threads::new);

impl Threads {
    fn new() -> Self {
        let (queue, jobs) = sync_channel(MAX_QUEUED_JOBS);
        Self {
            queue,
            jobs: Mutex::new(jobs),
            unfinished: 0.into(),
            finished: 0.into(),
            started: 0.into(),
            working: 0.into(),
        }
    }

    /// Like [`spawn`], but dropping the task does not cancel the work.
    pub(crate) fn run_to_end<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> DiskTask<T> {
        let (sender, result) = oneshot::channel();
        self.submit(Box::new(move || _ = sender.send(Ok(work()))));
        DiskTask(result)
    }

    fn submit(&'static self, job: Job) {
        self.unfinished.fetch_add(1, SeqCst);

        // Dropping a rejected job fails its task.
        if self.queue.try_send(job).is_err() {
            self.unfinished.fetch_sub(1, SeqCst);
        }
        self.start_thread();
    }

    /// Starts another thread if all are busy and none watches. If that fails, the next job tries again.
    fn start_thread(&'static self) {
        let one_more = |started| {
            let is_wanted = started < self.unfinished.load(SeqCst).min(MAX_THREADS);
            (is_wanted && started == self.working.load(SeqCst)).then_some(started + 1)
        };
        let Ok(others) = self.started.try_update(SeqCst, SeqCst, one_more) else { return };

        let thread = std::thread::Builder::new().name("disk".into());
        if thread.spawn(move || self.run(others)).is_err() {
            self.started.fetch_sub(1, SeqCst);
        }
    }

    fn run(&'static self, others: usize) {
        let is_needed = others < MIN_THREADS || self.watch(others);
        if is_needed {
            self.working.fetch_add(1, SeqCst);
        } else {
            self.started.fetch_sub(1, SeqCst);
        }

        // Jobs that came meanwhile have started no thread.
        self.start_thread();
        if is_needed {
            self.work();
        }
    }

    /// Returns `true` once jobs wait for slow threads, and `false` once none has waited for a while.
    fn watch(&self, threads: usize) -> bool {
        loop {
            let before = self.finished.load(SeqCst);
            std::thread::sleep(WATCH_INTERVAL);

            if self.finished.load(SeqCst).wrapping_sub(before) < threads * MIN_JOBS_PER_WATCH {
                return self.unfinished.load(SeqCst) > threads;
            }
        }
    }

    /// One idle thread waits for the queue, and the others for its lock.
    fn next_job(&self) -> Option<Job> {
        self.jobs.lock().ok()?.recv().ok()
    }

    fn work(&self) {
        // Clients cause this work, so it must leave the reserved descriptors alone.
        evenkeel_net::mark_worker_thread();

        while let Some(job) = self.next_job() {
            let _ = catch_unwind(AssertUnwindSafe(job));
            self.unfinished.fetch_sub(1, SeqCst);
            self.finished.fetch_add(1, SeqCst);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocked_jobs_stop_neither_their_caller_nor_other_jobs() {
        let blocked = [(); 8].map(|()| {
            let (release, gate) = sync_channel(1);
            (release, spawn(move || gate.recv().map_err(io::Error::other)))
        });
        assert_eq!(spawn(|| Ok(1)).await.unwrap(), 1);

        for (release, task) in blocked {
            release.send(2).unwrap();
            assert_eq!(task.await.unwrap(), 2);
        }
    }
}
