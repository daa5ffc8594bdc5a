//! Subrequests: requests that a filter has the proxy send, and whose responses no client streams.
//!
//! A subrequest is complete, body included, before its first attempt, and has its own pool and
//! timeout. In all other respects, it is a fetch like that of a client's request.

use std::fmt::Debug;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_http1::Method;
use evenkeel_types::{PoolName, Reason};

use crate::body::endpoints::Message;
use crate::message::response::Response;

/// A request that the proxy sends itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subrequest<'a> {
    pub(crate) pool: &'a PoolName,
    pub(crate) method: Method,
    /// Its head must declare the framing of its body.
    pub(crate) message: Message<'a>,
    /// For all attempts, and the body of the response.
    pub(crate) timeout: Duration,
    /// The most that is read of the response's body.
    pub(crate) max_response_bytes: usize,
    /// It changes nothing at its target, so it can be retried whatever its method is.
    pub(crate) is_safe: bool,
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct SubrequestResponse {
    pub(crate) response: Response,
    pub(crate) body: Vec<u8>,
}

/// The future of [`SubrequestSender::send`].
pub(crate) type PendingSubrequest<'a> =
    Pin<Box<dyn Future<Output = Result<SubrequestResponse, Reason>> + 'a>>;

/// Takes the result of [`SubrequestSender::send_in_background`].
pub(crate) type ResultHandler = Box<dyn FnOnce(Result<SubrequestResponse, Reason>)>;

/// Sends subrequests for one client. A fetch runs filters, so filters can know it only as this trait.
pub(crate) trait SubrequestSender: Debug {
    /// Sends a request, and reads its response.
    fn send<'a>(&'a self, subrequest: Subrequest<'a>) -> PendingSubrequest<'a>;

    /// Sends a request in a task, if a target is available at once, and discards the response. The
    /// task holds `permit`.
    fn send_and_discard(&self, subrequest: Subrequest<'_>, permit: Rc<()>);

    /// Sends a safe request in a task. If that task is closed, `on_result` is dropped without a call.
    fn send_in_background(&self, subrequest: Subrequest<'_>, on_result: ResultHandler);

    /// A sender that borrows nothing, for the filter of a body; `None` if the worker is ending.
    fn detach(&self) -> Option<Rc<dyn SubrequestSender>>;
}
