//! The threads that may block on a disk. All workers share them. They are never joined, so a hung
//! file system cannot delay an exit.
//!
//! A thread starts when there are more unfinished jobs than threads, so a process that serves no
//! files has none. A full queue fails the job instead of blocking the worker.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{LazyLock, Mutex};
use std::task::{Context, Poll};

use tokio::sync::oneshot;

const MAX_THREADS: usize = 32;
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

struct Threads {
    queue: SyncSender<Job>,
    jobs: Mutex<Receiver<Job>>,
    /// Jobs that are queued or running.
    unfinished: AtomicUsize,
    started: AtomicUsize,
}

static THREADS: LazyLock<Threads> = LazyLock::new(|| {
    let (queue, jobs) = sync_channel(MAX_QUEUED_JOBS);
    Threads { queue, jobs: Mutex::new(jobs), unfinished: 0.into(), started: 0.into() }
});

impl Threads {
    /// Starts another thread if all are busy.
    fn submit(&'static self, job: Job) {
        let wanted = (self.unfinished.fetch_add(1, Relaxed) + 1).min(MAX_THREADS);

        // Dropping a rejected job fails its task.
        if self.queue.try_send(job).is_err() {
            self.unfinished.fetch_sub(1, Relaxed);
        }

        let one_more = |started| (started < wanted).then_some(started + 1);
        if self.started.fetch_update(Relaxed, Relaxed, one_more).is_ok() {
            self.start_thread();
        }
    }

    /// If that fails, the next job tries again.
    fn start_thread(&'static self) {
        let thread = std::thread::Builder::new().name("disk".into());
        if thread.spawn(|| self.work()).is_err() {
            self.started.fetch_sub(1, Relaxed);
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
            self.unfinished.fetch_sub(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_blocked_job_stops_neither_its_caller_nor_other_jobs() {
        let (release, gate) = sync_channel(1);
        let blocked = spawn(move || gate.recv().map_err(io::Error::other));
        assert_eq!(spawn(|| Ok(1)).await.unwrap(), 1);
        release.send(2).unwrap();
        assert_eq!(blocked.await.unwrap(), 2);
    }
}
