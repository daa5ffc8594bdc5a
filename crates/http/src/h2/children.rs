//! The requests of one connection, as futures inside its task.
//!
//! Each request has a seat with a bell, its waker. Ringing it marks the seat and wakes the connection's task, which then
//! polls only the marked seats. A task per request would cost several times as much.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::task::{Context, Poll, Wake, Waker};

/// Concurrent requests per connection, as advertised to clients. A common value.
pub(super) const MOST_STREAMS: u32 = 100;
/// A few more than that, for requests that the client has cancelled but that have not ended here.
const SEATS: usize = 127;
/// The bell of the connection itself.
const CONNECTION: usize = 127;

struct Bells {
    rung: [AtomicU64; 2],
    /// The task is running, and checks the bells before it stops.
    is_awake: AtomicBool,
    task: Waker,
}

struct Bell {
    bells: Arc<Bells>,
    seat: usize,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let bit = 1 << (self.seat % 64);
        let rung = self.bells.rung[self.seat / 64].fetch_or(bit, SeqCst);
        if rung & bit == 0 && !self.bells.is_awake.load(SeqCst) {
            self.bells.task.wake_by_ref();
        }
    }
}

fn bell(bells: &Arc<Bells>, seat: usize) -> Waker {
    Waker::from(Arc::new(Bell { bells: Arc::clone(bells), seat }))
}

struct Seat<F> {
    waker: Waker,
    child: Option<F>,
}

/// The requests in progress.
pub(super) struct Children<F> {
    seats: Vec<Seat<F>>,
    free: Vec<usize>,
    bells: Arc<Bells>,
    connection: Waker,
}

impl<F: Future<Output = ()> + Unpin> Children<F> {
    /// Without requests.
    pub(super) fn new() -> Self {
        let bells = Self::bells(Waker::noop());
        Self { seats: Vec::new(), free: Vec::new(), connection: bell(&bells, CONNECTION), bells }
    }

    fn bells(task: &Waker) -> Arc<Bells> {
        let rung = [AtomicU64::new(u64::MAX), AtomicU64::new(u64::MAX)];
        Arc::new(Bells { rung, is_awake: AtomicBool::new(true), task: task.clone() })
    }

    /// The task starts to run. If it is a different task than before, all seats get new wakers.
    pub(super) fn wake_up(&mut self, task: &Waker) {
        if self.bells.task.will_wake(task) {
            self.bells.is_awake.store(true, SeqCst);
            return;
        }
        self.bells = Self::bells(task);
        self.connection = bell(&self.bells, CONNECTION);
        for (number, seat) in self.seats.iter_mut().enumerate() {
            seat.waker = bell(&self.bells, number);
        }
    }

    /// The task stops. If a bell was rung in the meantime, it goes on once others have had their turn.
    pub(super) fn rest(&self) {
        self.bells.is_awake.store(false, SeqCst);
        if self.bells.rung.iter().any(|rung| rung.load(SeqCst) != 0) {
            evenkeel_net::rt::wake_next_turn(&self.bells.task);
        }
    }

    /// The waker for the connection itself.
    pub(super) fn connection(&self) -> Waker {
        self.connection.clone()
    }

    /// Whether the connection's own bell was rung since the last call.
    pub(super) fn is_rung(&self) -> bool {
        let (rung, bit) = (&self.bells.rung[CONNECTION / 64], 1 << (CONNECTION % 64));
        // Usually it was not, and to read costs much less than to change.
        rung.load(SeqCst) & bit != 0 && rung.fetch_and(!bit, SeqCst) & bit != 0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.free.len() == self.seats.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.free.is_empty() && self.seats.len() == SEATS
    }

    /// Adds a request, if there is a free seat, and marks it for polling.
    pub(super) fn add(&mut self, child: F) {
        let number = self.free.pop().unwrap_or(self.seats.len());
        if number == self.seats.len() {
            if number == SEATS {
                return;
            }
            self.seats.push(Seat { waker: bell(&self.bells, number), child: None });
        }
        self.seats[number].child = Some(child);
        self.bells.rung[number / 64].fetch_or(1 << (number % 64), SeqCst);
    }

    /// Marks all seats, after an event that concerns all requests.
    pub(super) fn ring_all(&self) {
        self.bells.rung.iter().for_each(|rung| rung.store(u64::MAX, SeqCst));
    }

    /// Drops all remaining requests.
    pub(super) fn clear(&mut self) {
        for (number, seat) in self.seats.iter_mut().enumerate() {
            self.free.extend(seat.child.take().map(|_| number));
        }
    }

    /// Polls at most `most` of the marked requests. Returns how many were polled.
    pub(super) fn poll(&mut self, most: u32) -> u32 {
        let mut polled = 0;
        for word in 0..self.bells.rung.len() {
            let own = if word == CONNECTION / 64 { 1 << (CONNECTION % 64) } else { 0 };
            if self.bells.rung[word].load(SeqCst) & !own == 0 {
                continue;
            }
            let mut rung = self.bells.rung[word].fetch_and(own, SeqCst) & !own;
            while rung != 0 {
                let number = word * 64 + rung.trailing_zeros() as usize;
                if polled == most && self.is_taken(number) {
                    self.bells.rung[word].fetch_or(rung, SeqCst);
                    break;
                }
                rung &= rung - 1;
                polled += u32::from(self.poll_one(number));
            }
        }
        polled
    }

    fn is_taken(&self, number: usize) -> bool {
        self.seats.get(number).is_some_and(|seat| seat.child.is_some())
    }

    fn poll_one(&mut self, number: usize) -> bool {
        let Some(seat) = self.seats.get_mut(number) else { return false };
        let Some(child) = &mut seat.child else { return false };
        if let Poll::Ready(()) = Pin::new(child).poll(&mut Context::from_waker(&seat.waker)) {
            seat.child = None;
            self.free.push(number);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::rc::Rc;
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    /// Counts its polls, and exposes its waker.
    #[derive(Clone, Default)]
    struct Child {
        polls: Rc<Cell<u32>>,
        waker: Rc<RefCell<Option<Waker>>>,
        is_over: Rc<Cell<bool>>,
    }

    impl Future for Child {
        type Output = ();
        fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
            self.polls.set(self.polls.get() + 1);
            *self.waker.borrow_mut() = Some(cx.waker().clone());
            if self.is_over.get() { Poll::Ready(()) } else { Poll::Pending }
        }
    }

    impl Child {
        fn ring(&self) {
            self.waker.borrow().as_ref().unwrap().wake_by_ref();
        }
    }

    #[test]
    fn who_is_rung_for_is_polled_and_nobody_else() {
        let woken = Arc::new(Count::default());
        let task = Waker::from(Arc::clone(&woken));
        let mut children = Children::new();
        children.wake_up(&task);
        let all: Vec<Child> = (0..SEATS).map(|_| Child::default()).collect();
        for child in &all {
            assert!(!children.is_full());
            children.add(child.clone());
        }
        assert!(children.is_full() && children.is_rung() && !children.is_rung());
        assert_eq!((children.poll(100), children.poll(100), children.poll(100)), (100, 27, 0));
        all[5].ring();
        assert_eq!(woken.0.load(SeqCst), 0, "the task is awake");
        children.rest();
        assert_eq!(woken.0.load(SeqCst), 1, "and was told as soon as it was not");
        children.wake_up(&task);
        assert_eq!(children.poll(100), 1);
        children.rest();
        all[70].ring();
        all[70].ring();
        children.connection().wake();
        assert_eq!(woken.0.load(SeqCst), 3);
        children.wake_up(&task);
        all[70].is_over.set(true);
        assert!(children.is_rung());
        assert_eq!((children.poll(100), all[70].polls.get(), all[71].polls.get()), (1, 2, 1));
        assert!(!children.is_full());
        children.add(all[70].clone());
        assert_eq!(children.poll(100), 1);
    }

    #[test]
    fn another_task_takes_everybody_over() {
        let (first, second) = (Arc::new(Count::default()), Arc::new(Count::default()));
        let mut children = Children::new();
        let child = Child::default();
        children.wake_up(&Waker::from(Arc::clone(&first)));
        children.add(child.clone());
        children.poll(1);
        children.wake_up(&Waker::from(Arc::clone(&second)));
        assert_eq!(children.poll(1), 1, "it tells its new bell to whom it waits for");
        assert!(children.is_rung());
        children.rest();
        child.ring();
        assert_eq!((first.0.load(SeqCst), second.0.load(SeqCst)), (0, 1));
        child.is_over.set(true);
        children.poll(1);
        assert!(children.is_empty());
    }
}
