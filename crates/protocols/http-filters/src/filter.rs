//! Filters of the embedding application, and what they may do to requests and responses.

mod asynchronous;
mod body;
mod edits;
mod observer;
mod written_fields;

use std::cell::RefCell;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use evenkeel_http1::Head;

pub use self::asynchronous::{
    AsyncFilter, AsyncRequest, BodyEdits, DynFilter, EditedBody, SyncAdapter,
};
pub use self::body::{Body, BodyTooLarge, BoxError, Transform, TransformStep};
pub use self::edits::{Choices, EditError, LocalResponse, RequestFacts, Tls};
pub use self::observer::{FailedAttempt, FilterId, Observer, Observers, RequestEnd, Target};
pub use self::written_fields::WrittenFields;
use crate::{FieldNameError, HeaderRules};

/// Inspects the head of each request, and may change it, choose its pool, respond to it, or register a
/// change to its response head.
///
/// It runs on the worker, after all other policies of the route, and must not block. A panic fails
/// only that request. To wait for something or to see bodies, use an [`AsyncFilter`].
pub trait Filter: Send + Sync + 'static {
    /// Decides about a request.
    fn request(&self, request: &mut Request<'_>) -> Decision;

    /// A request of its route has ended without a call of [`request`](Self::request): a guard, a limit or an
    /// earlier filter has stopped it, or its client has left. An [`Observer`] learns of the end of the others.
    fn skipped(&self, _end: &RequestEnd<'_>) {}
}

/// A filter's decision about a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// The request continues.
    Pass,
    /// The client gets this response; no further filter and no target sees the request.
    Respond {
        /// 200 to 599; with any other status, the request is rejected (`filter-failed`).
        status: u16,
        /// Plain text.
        body: String,
    },
}

/// The name of a header field that filters may change: none that frames a message or concerns a
/// connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeaderName(Box<str>);

impl FromStr for HeaderName {
    type Err = FieldNameError;

    fn from_str(name: &str) -> Result<Self, FieldNameError> {
        HeaderRules::name(name).map(Self)
    }
}

/// The header fields of a request or a response.
#[derive(Debug)]
pub struct Headers<'h> {
    head: &'h mut Head,
    written: WrittenFields,
}

impl<'h> Headers<'h> {
    fn new(head: &'h mut Head) -> Self {
        Self { head, written: WrittenFields::default() }
    }

    /// The values of all fields with this name, whatever its case.
    pub fn values(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.head.get_all(name)
    }

    /// The value of the first field with this name, whatever its case.
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.head.get(name)
    }

    /// The names and values of all fields, in their order. Names are in the case in which they
    /// were received.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.head
            .iter()
            .map(|(name, value)| (str::from_utf8(name.as_bytes()).unwrap_or_default(), value))
    }

    /// Adds a field, unless its value is empty. Control characters become spaces.
    pub fn add(&mut self, name: &HeaderName, value: impl AsRef<[u8]>) {
        self.written.insert(&name.0);
        self.head.add_with(&name.0, |out| out.extend_from_slice(value.as_ref()));
    }

    /// Removes all fields with this name, also if they have `_` for `-`, which many programs read
    /// alike.
    pub fn remove(&mut self, name: &HeaderName) {
        self.head.remove_if(|own| HeaderRules::removes(&name.0, own));
    }

    /// Replaces all fields with this name.
    pub fn set(&mut self, name: &HeaderName, value: impl AsRef<[u8]>) {
        self.remove(name);
        self.add(name, value);
    }
}

/// A request as a target would get it, whichever version of HTTP the client speaks.
#[derive(Debug)]
pub struct Request<'r> {
    /// Its header fields.
    pub headers: Headers<'r>,
    filtering: &'r mut FilterChainState,
}

impl Request<'_> {
    /// Such as `GET`.
    pub fn method(&self) -> &str {
        self.headers.head.method()
    }

    /// Path and query, after the route's `rewrite`.
    pub fn path_and_query(&self) -> &str {
        self.headers.head.target()
    }

    /// The client's address, as access rules see it; `None` on a unix socket.
    pub fn client(&self) -> Option<IpAddr> {
        self.filtering.facts.client
    }

    /// Lets `edit` change the final response, whether local or from a target. It is called again if
    /// a target's response turns out to be broken and an error replaces it, and not at all if the
    /// client leaves first.
    pub fn on_response(&mut self, edit: impl Fn(&mut Response<'_>) + 'static) {
        self.filtering.edits.push(ResponseEdit::Function(Box::new(edit)));
    }
}

/// A response, before the route's header rules and compression are applied.
#[derive(Debug)]
pub struct Response<'a> {
    /// Its header fields.
    pub headers: Headers<'a>,
    target: Option<&'a Target>,
}

impl Response<'_> {
    /// The target that has sent it; `None` for a local response, or one from the cache.
    pub fn target(&self) -> Option<&Target> {
        self.target
    }

    /// Such as 200.
    pub fn status(&self) -> u16 {
        self.headers.head.status()
    }
}

/// The state of one request in its route's filter chain.
pub struct FilterChainState {
    facts: RequestFacts,
    choices: Choices,
    edits: Vec<ResponseEdit>,
    transforms: Vec<SelectTransform>,
    observers: Observers,
    /// The filter that was called last, and how many have been called.
    current: FilterId,
    called: usize,
    /// The target of the last response.
    target: RefCell<Option<Target>>,
}

enum ResponseEdit {
    Function(Box<dyn Fn(&mut Response<'_>)>),
    /// The hook of this filter's observer.
    Observer(FilterId),
}

type SelectTransform = Box<dyn FnOnce(&mut Response<'_>) -> Option<Transform>>;

impl FilterChainState {
    /// For a request that no filter has seen yet.
    pub fn new(facts: RequestFacts) -> Self {
        Self {
            facts,
            choices: Choices::default(),
            edits: Vec::new(),
            transforms: Vec::new(),
            observers: Observers::default(),
            current: FilterId::default(),
            called: 0,
            target: RefCell::default(),
        }
    }

    /// How many of the route's filters have been called.
    pub fn called(&self) -> usize {
        self.called
    }

    /// The observers that the filters have registered so far.
    pub fn observers(&mut self) -> &mut Observers {
        &mut self.observers
    }

    /// What the proxy knows of the request besides its head.
    pub fn facts(&self) -> &RequestFacts {
        &self.facts
    }

    /// The request with this head, as a filter gets it.
    pub fn request<'r>(&'r mut self, head: &'r mut Head) -> Request<'r> {
        let headers = Headers { head, written: self.facts.written.clone() };
        Request { headers, filtering: self }
    }

    /// What the filters have asked for so far.
    pub fn choices(&mut self) -> &mut Choices {
        &mut self.choices
    }

    /// Applies the filters' response edits, in reverse order. `target` is called only if a filter has a hook.
    pub fn response(&self, head: &mut Head, target: impl FnOnce() -> Option<Target>) {
        if self.edits.is_empty() && self.transforms.is_empty() {
            return;
        }

        self.target.replace(target());
        let target = self.target.borrow();
        let mut response = Response { headers: Headers::new(head), target: target.as_ref() };
        for edit in self.edits.iter().rev() {
            match edit {
                ResponseEdit::Function(edit) => edit(&mut response),
                ResponseEdit::Observer(filter) => self.observers.response(*filter, &mut response),
            }
        }
    }

    /// The transformations for the body of this response, in the order in which it passes them.
    pub fn response_transforms(&mut self, head: &mut Head) -> Vec<Transform> {
        let mut response =
            Response { headers: Headers::new(head), target: self.target.get_mut().as_ref() };
        self.transforms.drain(..).rev().filter_map(|select| select(&mut response)).collect()
    }
}

impl fmt::Debug for FilterChainState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Filtering").field("facts", &self.facts).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_filter_can_change_where_a_message_ends() {
        for name in ["Content-Length", "transfer-encoding", "a: b\r\nc", ""] {
            assert!(name.parse::<HeaderName>().is_err(), "{name}");
        }
        let mut head = Head::from_text("PUT / HTTP/1.1\r\nX-A: 1\r\nx_a: 2\r\n\r\n");
        let mut headers = Headers::new(&mut head);
        assert_eq!(headers.values("x-a").collect::<Vec<_>>(), [b"1"]);
        headers.set(&"x-a".parse().unwrap(), "3\r\n\r\nGET");
        assert_eq!(head.as_bytes(), b"PUT / HTTP/1.1\r\nx-a: 3    GET\r\n\r\n");

        let mut head =
            Head::from_text("PUT / HTTP/1.1\r\nContent-Length: 1\r\ncontent_length: 2\r\n\r\n");
        Headers::new(&mut head).remove(&"content_length".parse().unwrap());
        assert_eq!(head.as_bytes(), b"PUT / HTTP/1.1\r\nContent-Length: 1\r\n\r\n");
    }
}
