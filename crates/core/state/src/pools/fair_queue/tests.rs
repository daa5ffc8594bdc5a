use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::task::Wake;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

/// A request whose task runs only when the test says so, like that of a busy worker.
struct Request<'q> {
    place: Place<'q>,
    woken: Arc<Woken>,
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, SeqCst);
    }
}

impl<'q> Request<'q> {
    fn new(queue: &'q FairQueue) -> Self {
        Self { place: queue.join(Consumer::of_address(None)), woken: Arc::new(Woken(true.into())) }
    }

    fn is_woken(&self) -> bool {
        self.woken.0.load(SeqCst)
    }

    /// Runs the task if it has been woken, and returns whether it has got a permit.
    fn run_with(&mut self, take: impl FnMut() -> Option<()>) -> bool {
        let waker = Waker::from(Arc::clone(&self.woken));
        self.woken.0.swap(false, SeqCst)
            && self.place.poll_take(&Context::from_waker(&waker), take) == Poll::Ready(Ok(()))
    }

    fn run(&mut self, free: &Cell<u32>) -> bool {
        self.run_with(|| free.get().checked_sub(1).map(|left| free.set(left)))
    }
}

fn waiting(queue: &FairQueue, count: usize) -> Vec<Request<'_>> {
    let join = |_| {
        let mut request = Request::new(queue);
        assert!(!request.run_with(|| None));
        request
    };
    (0..count).map(join).collect()
}

fn woken(requests: &[Request<'_>]) -> Vec<bool> {
    requests.iter().map(Request::is_woken).collect()
}

#[test]
fn each_freed_permit_wakes_one_request_without_waiting_for_the_first() {
    let queue = FairQueue::new(0);
    let mut requests = waiting(&queue, 4);
    for _ in 0..3 {
        queue.give_turns(1);
    }

    assert_eq!(woken(&requests), [true, true, true, false]);
    assert!(requests[2].run(&Cell::new(3)));
}

#[test]
fn a_request_that_gets_no_permit_keeps_its_place() {
    let queue = FairQueue::new(0);
    let mut requests = waiting(&queue, 2);
    queue.give_turns(1);
    assert!(!requests[0].run_with(|| None));

    queue.give_turns(1);
    assert_eq!(woken(&requests), [true, false]);
}

#[test]
fn a_request_that_leaves_passes_its_turn_on() {
    let queue = FairQueue::new(0);
    let mut requests = waiting(&queue, 4);
    queue.give_turns(2);

    requests.remove(0);
    assert_eq!(woken(&requests), [true, true, false]);
}

#[test]
fn a_permit_that_is_freed_during_a_try_is_not_missed() {
    let queue = FairQueue::new(0);
    let mut is_free = false;

    assert!(Request::new(&queue).run_with(|| {
        let permit = is_free.then_some(());
        is_free = true;
        queue.give_turns(1);
        permit
    }));
}

#[test]
fn room_that_was_never_announced_comes_into_full_use() {
    let queue = FairQueue::new(0);
    let mut requests = waiting(&queue, 2_000);
    queue.give_turns(1);

    // A round is the time in which each worker runs once. A served request frees its permit at once.
    let mut served = 0;
    for _ in 0..40 {
        served = requests.iter().take_while(|request| request.is_woken()).count();
        for mut request in requests.drain(..served) {
            assert!(request.run_with(|| Some(())));
            queue.give_turns(1);
        }
    }
    assert!(served >= 50, "{served}");
}

proptest! {
    #[test]
    fn every_free_permit_has_a_woken_request(steps in vec((0..10_u8, any::<Index>()), 0..300)) {
        const PERMITS: u32 = 5;
        let queue = FairQueue::new(0);
        let free = Cell::new(PERMITS);
        let mut requests = Vec::new();

        for (step, index) in steps {
            let index = index.index(requests.len().max(1));
            match step {
                0..=2 => requests.push(Request::new(&queue)),
                3 | 4 if free.get() < PERMITS => {
                    free.set(free.get() + 1);
                    queue.give_turns(1);
                }
                _ if requests.is_empty() => {}
                _ if step == 5 || requests[index].run(&free) => drop(requests.remove(index)),
                _ => {}
            }

            let awake = requests.iter().filter(|request| request.is_woken()).count();
            prop_assert!(awake >= requests.len().min(free.get() as usize));
        }
    }
}
