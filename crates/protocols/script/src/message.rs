//! What a script works on, and what it can wait for.

use std::time::Duration;

use evenkeel_http1::Head;
use evenkeel_types::PoolName;

/// The header in which Envoy gives the milliseconds that a target has taken.
pub const SERVICE_TIME_HEADER: &str = "x-envoy-upstream-service-time";

/// Which message of an exchange a call is about.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Direction {
    /// `envoy_on_request`.
    #[default]
    Request,
    /// `envoy_on_response`.
    Response,
}

/// The request or the response, as the scripts have left it so far.
#[derive(Debug, Clone, Default)]
pub struct Message {
    /// Scripts never change the fields that frame the body.
    pub head: Head,
    /// For a response: the head of its request.
    pub request_head: Head,
    /// The whole body once it has been read, or the current chunk of a body that is streamed.
    pub body: Option<Vec<u8>>,
    /// A script has replaced `body`.
    pub is_body_changed: bool,
    /// The trailers, once they have been read.
    pub trailers: Option<Box<Head>>,
    /// The body is being streamed, so the head can no longer change.
    pub is_head_sent: bool,
}

impl Message {
    /// The head of the request that this message is, or that it responds to.
    pub fn request(&self, direction: Direction) -> &Head {
        match direction {
            Direction::Request => &self.head,
            Direction::Response => &self.request_head,
        }
    }
}

/// A message that a script has made, or that is in memory for it.
#[derive(Debug, Clone, Default)]
pub struct WholeMessage {
    /// One that a script has made has no fields that frame the body.
    pub head: Head,
    /// Empty if there is none.
    pub body: Vec<u8>,
}

/// A request that a script wants to send.
#[derive(Debug, Clone)]
pub struct HttpCall {
    /// One of the script's pools.
    pub pool: PoolName,
    /// The request.
    pub request: WholeMessage,
    /// For the whole response.
    pub timeout: Duration,
    /// The script does not wait for the response.
    pub is_asynchronous: bool,
    /// The request is to have the `X-Forwarded-For` of the client.
    pub names_client: bool,
}

/// Why a call has stopped running.
#[derive(Debug)]
pub enum Step {
    /// Its function has returned.
    Done,
    /// The client gets this response, and the call is over.
    Respond(Box<WholeMessage>),
    /// It waits for the whole body.
    Body,
    /// It waits for the next chunk of the body.
    Chunk,
    /// It waits for the end of the body.
    Trailers,
    /// It waits for this request to be sent.
    HttpCall(Box<HttpCall>),
}
