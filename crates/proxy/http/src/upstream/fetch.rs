//! A request to a pool that can outlive the client that has caused it.

use std::rc::Rc;

use evenkeel_http1::{Head, Method};
use evenkeel_state::Worker;
use evenkeel_types::{ClientAddr, PoolName};

use crate::body::endpoints::Message;
use crate::upstream::subrequest::Subrequest;
use crate::worker_context::WorkerContext;

/// A [`Subrequest`] that owns its parts, so that it can move to a task of its own.
#[derive(Debug)]
pub(crate) struct Fetch {
    pub(crate) shared: Rc<WorkerContext>,
    pub(crate) worker: Rc<Worker>,
    pub(crate) client: ClientAddr,
    pub(crate) pool: PoolName,
    pub(crate) method: Method,
    pub(crate) head: Head,
    pub(crate) body: Vec<u8>,
}

impl Fetch {
    pub(crate) fn request(&self) -> Subrequest<'_> {
        Subrequest {
            shared: &self.shared,
            worker: &self.worker,
            client: self.client,
            pool: &self.pool,
            method: self.method,
            message: Message { head: &self.head, body: &self.body },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::time::Duration;

    use evenkeel_net::rt;
    use evenkeel_test_support::memory::{run_virtual, settle};
    use evenkeel_types::Reason;

    use super::*;
    use crate::fixture::Fixture;
    use crate::upstream::response_sink::ResponseSink;

    /// The status and the body so far.
    #[derive(Default, Clone)]
    struct Received(Rc<RefCell<String>>);

    impl ResponseSink for Received {
        fn handle_head(&mut self, head: &Head) {
            self.0.replace(format!("{} ", head.status()));
        }

        fn handle_data(&mut self, data: &[u8]) -> Result<(), Reason> {
            self.0.borrow_mut().push_str(str::from_utf8(data).unwrap());
            Ok(())
        }
    }

    #[test]
    fn streams_its_response_after_its_client_has_left() {
        run_virtual(async {
            let Fixture { world, shared, admitted, client, client_end } = Fixture::new();
            let fetch = Fetch {
                shared: Rc::new(shared),
                worker: Rc::clone(&admitted.worker),
                client: admitted.live.client,
                pool: PoolName::new("app").unwrap(),
                method: Method::Get,
                head: Head::from_text(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n"),
                body: Vec::new(),
            };
            let received = Received::default();
            let mut sink = received.clone();
            let task = rt::spawn_local(async move {
                fetch.request().stream(Duration::from_secs(9), &mut sink).await.map(drop)
            });

            let (_, target) = world.network.accept().await;
            target.read().await.unwrap();
            target.put(b"HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\none");
            settle().await;
            assert_eq!(*received.0.borrow(), "200 one");

            drop((admitted, client, client_end));
            target.put(b" two");
            assert_eq!(task.await.unwrap(), Ok(()));
            assert_eq!(*received.0.borrow(), "200 one two");
        });
    }
}
