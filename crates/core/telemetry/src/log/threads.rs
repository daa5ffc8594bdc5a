//! Passes a thread's subscriber on to the threads that it starts.

use tracing::Dispatch;
use tracing::dispatcher::{get_default, set_default};
use tracing::subscriber::NoSubscriber;

/// Makes `work`, the body of a new thread, log where the calling thread does.
pub fn inherit<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let dispatch = current();
    move || {
        let _default = dispatch.as_ref().map(set_default);
        work()
    }
}

/// Makes the threads of a runtime, such as those of `spawn_blocking`, log where the calling thread
/// does.
pub fn inherit_in_runtime(runtime: &mut tokio::runtime::Builder) -> &mut tokio::runtime::Builder {
    let dispatch = current();
    // Without its guard, the default lasts until the thread ends.
    runtime.on_thread_start(move || std::mem::forget(dispatch.as_ref().map(set_default)))
}

/// `None` if there is no subscriber, so that a global one that is set later still gets the events.
fn current() -> Option<Dispatch> {
    get_default(|dispatch| (!dispatch.is::<NoSubscriber>()).then(|| dispatch.clone()))
}
