//! The requests of one connection, as futures inside its task.
//!
//! Each request has a handle with its own waker. The waker marks the handle and wakes the
//! connection's task, which then polls only the marked handles. A runtime task per request would
//! cost several times as much.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::task::{Context, Wake, Waker};

use evenkeel_http2::HandleSet;
use evenkeel_net::budget::{self, Work};
use evenkeel_state::StreamList;

/// Requests need one or two polls to end after the client is gone.
const FINAL_POLL_ROUNDS: u32 = 4;

struct StreamWakers {
    woken_bits: Box<[AtomicU64]>,
    /// The task is running, and checks for wake-ups before it yields.
    is_awake: AtomicBool,
    task: Waker,
}

struct StreamWaker {
    wakers: Arc<StreamWakers>,
    handle: usize,
}

impl Wake for StreamWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let bit = 1 << (self.handle % 64);
        let woken_bits = self.wakers.woken_bits[self.handle / 64].fetch_or(bit, SeqCst);
        if woken_bits & bit == 0 && !self.wakers.is_awake.load(SeqCst) {
            self.wakers.task.wake_by_ref();
        }
    }
}

fn new_waker(wakers: &Arc<StreamWakers>, handle: usize) -> Waker {
    Waker::from(Arc::new(StreamWaker { wakers: Arc::clone(wakers), handle }))
}

struct StreamTask<F> {
    waker: Waker,
    future: Option<F>,
    /// The request is a WebSocket or an event stream.
    is_lasting: bool,
}

/// The requests in progress.
pub(super) struct StreamTasks<F> {
    handles: Vec<StreamTask<F>>,
    /// How many handles have a request.
    occupied: usize,
    /// Requests to poll: those that were woken, or marked by the task itself.
    ready: HandleSet,
    /// Where polling resumes after it was interrupted, so that low handles cannot starve high ones.
    next: usize,
    /// The task has left work undone.
    needs_another_turn: bool,
    wakers: Arc<StreamWakers>,
    connection: Waker,
    /// The handle of the connection's own waker, above those of all requests.
    connection_handle: usize,
    is_connection_woken: bool,
    /// Lets an operator end the requests of one target.
    list: Option<StreamList>,
}

impl<F: Future<Output = ()> + Unpin> StreamTasks<F> {
    /// An empty set, for handles below `max_handles`.
    pub(super) fn new(max_handles: usize, list: Option<StreamList>) -> Self {
        let wakers = Self::new_wakers(Waker::noop(), max_handles);
        let connection = new_waker(&wakers, max_handles);
        Self {
            handles: Vec::new(),
            occupied: 0,
            ready: HandleSet::default(),
            next: 0,
            needs_another_turn: false,
            connection,
            wakers,
            connection_handle: max_handles,
            is_connection_woken: true,
            list,
        }
    }

    fn new_wakers(task: &Waker, highest_handle: usize) -> Arc<StreamWakers> {
        let woken_bits = (0..=highest_handle / 64).map(|_| AtomicU64::new(0)).collect();
        Arc::new(StreamWakers { woken_bits, is_awake: AtomicBool::new(true), task: task.clone() })
    }

    /// The task starts to run. If it is a different task than before, all handles get new wakers.
    pub(super) fn begin_turn(&mut self, task: &Waker) {
        if self.wakers.task.will_wake(task) {
            self.wakers.is_awake.store(true, SeqCst);
        } else {
            self.wakers = Self::new_wakers(task, self.connection_handle);
            self.connection = new_waker(&self.wakers, self.connection_handle);
            for (number, handle) in self.handles.iter_mut().enumerate() {
                handle.waker = new_waker(&self.wakers, number);
                if let Some(list) = &mut self.list {
                    list.set_waker(number, &handle.waker);
                }
            }
            self.mark_all_ready();
            self.is_connection_woken = true;
        }
        for word in 0..self.wakers.woken_bits.len() {
            let woken_bits = &self.wakers.woken_bits[word];
            // A load is much cheaper than a swap.
            let mut bits =
                if woken_bits.load(SeqCst) == 0 { 0 } else { woken_bits.swap(0, SeqCst) };
            while bits != 0 {
                let number = 64 * word + bits.trailing_zeros() as usize;
                self.is_connection_woken |= number == self.connection_handle;
                self.mark_ready([number]);
                bits &= bits - 1;
            }
        }
    }

    /// Ends the task's turn. If work remains, the task is rescheduled after other tasks have run.
    pub(super) fn end_turn(&mut self) {
        self.wakers.is_awake.store(false, SeqCst);
        let is_woken = self.wakers.woken_bits.iter().any(|woken_bits| woken_bits.load(SeqCst) != 0);
        if std::mem::take(&mut self.needs_another_turn) || self.has_work() || is_woken {
            evenkeel_net::rt::wake_next_turn(&self.wakers.task);
        }
    }

    /// Requests another turn for the task.
    pub(super) fn request_turn(&mut self) {
        self.needs_another_turn = true;
    }

    /// The waker for the connection itself.
    pub(super) fn connection_waker(&self) -> Waker {
        self.connection.clone()
    }

    /// Whether the connection's own waker fired before this turn. Clears the flag.
    pub(super) fn take_connection_wake(&mut self) -> bool {
        std::mem::take(&mut self.is_connection_woken)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.occupied == 0
    }

    /// Whether a request is marked for polling.
    pub(super) fn has_work(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Adds a request under a free handle, and marks it for polling.
    pub(super) fn add(&mut self, number: usize, future: F) {
        for new in self.handles.len()..=number {
            let waker = new_waker(&self.wakers, new);
            if let Some(list) = &mut self.list {
                list.set_waker(new, &waker);
            }
            self.handles.push(StreamTask { waker, future: None, is_lasting: false });
        }
        self.handles[number].future = Some(future);
        self.handles[number].is_lasting = false;
        self.occupied += 1;
        self.ready.insert(number);
    }

    /// Marks a request as a WebSocket or an event stream. Returns true if those take three quarters of
    /// the streams. Browsers open no second connection, so their next requests might wait forever.
    #[cold]
    pub(super) fn mark_lasting(&mut self, number: usize, max_streams: u16) -> bool {
        self.handles[number].is_lasting = true;
        let lasting = self.handles.iter().filter(|task| task.is_lasting && task.future.is_some());
        4 * lasting.count() >= 3 * usize::from(max_streams)
    }

    /// Marks the requests with these handles for polling.
    pub(super) fn mark_ready(&mut self, numbers: impl IntoIterator<Item = usize>) {
        for number in numbers {
            if self.handles.get(number).is_some_and(|handle| handle.future.is_some()) {
                self.ready.insert(number);
            }
        }
    }

    /// Marks all requests for polling.
    pub(super) fn mark_all_ready(&mut self) {
        self.mark_ready(0..self.handles.len());
    }

    /// Lets all requests notice that the client is gone, and drops those that do not end.
    pub(super) fn finish(&mut self) {
        for _ in 0..FINAL_POLL_ROUNDS {
            self.mark_all_ready();
            self.poll(u32::MAX);
        }
        self.handles.clear();
        self.list = None;
        self.occupied = 0;
        self.ready = HandleSet::default();
    }

    /// Polls the marked requests until the budget of the turn is used up.
    pub(super) fn poll_within_budget(&mut self) {
        while self.poll(1) == 1 && !budget::is_used_up() {}
    }

    /// Polls at most `max` of the marked requests. Returns how many were polled.
    fn poll(&mut self, max: u32) -> u32 {
        for polled in 0..max {
            let next = self.ready.first_from(self.next).or_else(|| self.ready.first_from(0));
            let Some(number) = next else {
                self.next = 0;
                return polled;
            };
            self.next = number + 1;
            self.poll_one(number);
        }
        max
    }

    /// Polls the request with this handle, marked or not.
    pub(super) fn poll_one(&mut self, number: usize) {
        budget::spend(Work::Request);
        self.ready.remove(number);
        let Some(StreamTask { waker, future: slot, .. }) = self.handles.get_mut(number) else {
            return;
        };
        let Some(future) = slot else { return };

        let is_pending = Pin::new(future).poll(&mut Context::from_waker(waker)).is_pending();
        if is_pending && self.list.as_ref().is_none_or(|list| list.handle_pending(number)) {
            return;
        }

        // Dropping a request that is still pending resets its stream.
        *slot = None;
        self.occupied -= 1;
        if let Some(list) = &self.list {
            list.handle_end(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::rc::Rc;
    use std::sync::atomic::AtomicUsize;
    use std::task::Poll;

    use super::*;

    const MAX_HANDLES: usize = 127;

    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    /// Counts its polls, and exposes its waker.
    #[derive(Clone, Default)]
    struct StreamTask {
        polls: Rc<Cell<u32>>,
        waker: Rc<RefCell<Option<Waker>>>,
        is_over: Rc<Cell<bool>>,
    }

    impl Future for StreamTask {
        type Output = ();
        fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
            self.polls.set(self.polls.get() + 1);
            *self.waker.borrow_mut() = Some(cx.waker().clone());
            if self.is_over.get() { Poll::Ready(()) } else { Poll::Pending }
        }
    }

    impl StreamTask {
        fn wake(&self) {
            self.waker.borrow().as_ref().unwrap().wake_by_ref();
        }
    }

    #[test]
    fn polls_only_woken_streams() {
        let woken = Arc::new(WakeCounter::default());
        let task = Waker::from(Arc::clone(&woken));
        let mut tasks = StreamTasks::new(MAX_HANDLES, None);
        tasks.begin_turn(&task);
        let all: Vec<StreamTask> = (0..MAX_HANDLES).map(|_| StreamTask::default()).collect();
        all.iter().enumerate().for_each(|(number, future)| tasks.add(number, future.clone()));
        assert!(tasks.take_connection_wake() && !tasks.take_connection_wake());
        assert_eq!((tasks.poll(100), tasks.poll(100), tasks.poll(100)), (100, 27, 0));
        all[5].wake();
        assert_eq!(woken.0.load(SeqCst), 0, "the task is awake");
        tasks.end_turn();
        assert_eq!(woken.0.load(SeqCst), 1, "and was told as soon as it was not");
        tasks.begin_turn(&task);
        assert_eq!(tasks.poll(100), 1);
        tasks.end_turn();
        all[70].wake();
        all[70].wake();
        tasks.connection_waker().wake();
        assert_eq!(woken.0.load(SeqCst), 3);
        tasks.begin_turn(&task);
        all[70].is_over.set(true);
        assert!(tasks.take_connection_wake());
        assert_eq!((tasks.poll(100), all[70].polls.get(), all[71].polls.get()), (1, 2, 1));
        tasks.add(70, all[70].clone());
        assert_eq!(tasks.poll(100), 1);
    }

    #[test]
    fn busy_low_handles_do_not_starve_others() {
        let mut tasks = StreamTasks::new(MAX_HANDLES, None);
        let all: Vec<StreamTask> = (0..96).map(|_| StreamTask::default()).collect();
        all.iter().enumerate().for_each(|(number, future)| tasks.add(number, future.clone()));
        for _ in 0..6 {
            tasks.mark_all_ready();
            tasks.poll(32);
        }
        assert!(all.iter().all(|future| future.polls.get() == 2));
    }

    #[test]
    fn wakers_are_replaced_when_the_task_changes() {
        let first = Arc::new(WakeCounter::default());
        let second = Arc::new(WakeCounter::default());
        let mut tasks = StreamTasks::new(MAX_HANDLES, None);
        let future = StreamTask::default();
        tasks.begin_turn(&Waker::from(Arc::clone(&first)));
        tasks.add(0, future.clone());
        tasks.poll(1);
        tasks.begin_turn(&Waker::from(Arc::clone(&second)));
        assert_eq!(tasks.poll(1), 1, "it tells its new bell to whom it waits for");
        assert!(tasks.take_connection_wake());
        tasks.end_turn();
        future.wake();
        assert_eq!((first.0.load(SeqCst), second.0.load(SeqCst)), (0, 1));
        future.is_over.set(true);
        tasks.begin_turn(&Waker::from(second));
        tasks.poll(1);
        assert!(tasks.is_empty());
    }
}
