//! Runs the scripts of a route for `explain`. Nothing is sent: samples stand for bodies and responses.

use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use evenkeel_http1::Head;
use evenkeel_script::{Direction, HttpCall, Message, RequestState, WholeMessage};
use evenkeel_state::Worker;
use evenkeel_types::{ClientAddr, Reason};

use super::host::RequestHost;
use super::instances::Instances;
use super::run::{BodyLength, Peer, ScriptRun, Scripted, Waiting, WholeBody};
use super::{Routed, Scripts};
use crate::downstream::client::Downstream;
use crate::filters::{CacheRequest, FilterChain, FilterState, Interrupt, RouteRequirement};
use crate::message::request_context::ParseContext;
use crate::upstream::subrequest::SubrequestSender;

const KEY: &str = "scripts";

/// What the scripts of an explained request get instead of traffic.
#[derive(Debug, Clone, Default)]
pub struct ScriptSamples {
    /// The body of the request.
    pub body: Vec<u8>,
    /// The status and the body with which the target responds; without it, an empty 200.
    pub response: Option<(u16, Vec<u8>)>,
    /// The names and values of that response's headers.
    pub response_headers: Vec<(String, String)>,
    /// The status and the body with which the pools respond that scripts call.
    pub call_response: Option<(u16, Vec<u8>)>,
}

/// The scripts of an explained request.
pub(crate) struct ScriptTrial<'a> {
    filter: &'a Scripts,
    samples: &'a ScriptSamples,
    scripted: Scripted,
    /// What they have done, in order.
    pub(crate) lines: Vec<RouteRequirement>,
}

impl<'a> ScriptTrial<'a> {
    /// What can be said about the scripts of a route without running them.
    pub(crate) fn skipped(chain: &FilterChain) -> Vec<RouteRequirement> {
        let scripts = chain.find::<Scripts>().into_iter().flat_map(|filter| &filter.scripts);
        let text =
            |name| format!("{name} decides; explain runs it only for a file, not with --live");
        scripts.map(|script| line(true, text(&script.name))).collect()
    }

    /// `None` unless the request has reached the route's scripts.
    pub(crate) fn new(
        chain: &'a FilterChain,
        samples: &'a ScriptSamples,
        ctx: &ParseContext<'_>,
        worker: &Rc<Worker>,
        client: ClientAddr,
        state: &mut FilterState,
    ) -> Option<Self> {
        let Routed { mut facts, route_match, .. } = state.take()?;
        facts.written = CacheRequest::written_fields(state);

        let instances = Instances::of(ctx.worker_state, worker);
        instances.transcript.replace(Some(Vec::new()));

        let host = RequestHost {
            instances,
            view: worker.view(&ctx.view.config.name)?,
            route_match,
            tls: ctx.tls.cloned().map(Rc::new),
            client,
            token: state.get().cloned(),
            peer: ctx.client,
            local: None,
            protocol: "HTTP/1.1",
        };
        let scripted = Scripted::new(Rc::new(RequestState::new(facts, host)));
        Some(Self { filter: chain.find()?, samples, scripted, lines: Vec::new() })
    }

    /// Runs the scripts on the request, and leaves their choices in `state`. Returns the response of one.
    pub(crate) fn on_request(
        &mut self,
        ctx: &ParseContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Option<WholeMessage>, Reason> {
        let mut message = Message { head: head.clone(), ..Message::default() };
        let mut outcome = Ok(None);

        for script in self.filter.scripts.chunks(1) {
            let before = message.clone();
            let mut peer = self.peer(&self.samples.body);
            let mut run = ScriptRun::new(Direction::Request, &mut message, &mut peer, false);
            outcome = at_once(self.scripted.on_request(script, &mut run));

            let name = script[0].name.as_str();
            self.describe(name, "request", &before, &message);
            match &outcome {
                Ok(None) => self.lines.push(line(true, format!("{name}: lets the request pass"))),
                Ok(Some(own)) => {
                    let text = format!(
                        "{name}: responds with {}: {}",
                        own.head.status(),
                        quoted(&own.body)
                    );
                    self.lines.push(line(false, text));
                }
                Err(reason) => self.lines.push(line(false, format!("{name}: ends with {reason}"))),
            }
            if !matches!(outcome, Ok(None)) {
                break;
            }
        }

        *head = message.head;
        if let Some(choices) = self.scripted.state.take_choices() {
            self.lines
                .extend(choices.pool.iter().map(|pool| line(true, format!("the pool is {pool}"))));
            if !choices.subset.is_whole() {
                self.lines.push(line(true, format!("the subset is {}", choices.subset)));
            }
            let key = choices.hash_key.iter().map(|key| format!("the hash key is {}", quoted(key)));
            self.lines.extend(key.map(|text| line(true, text)));
            self.describe_log_fields(&choices.log_fields);
            state.insert(ctx.worker_state, choices);
        }
        Ok(outcome?.map(|response| *response))
    }

    /// Runs the scripts on their own response or on the sample, and returns its head.
    pub(crate) fn on_response(
        &mut self,
        request: &Head,
        own: Option<WholeMessage>,
    ) -> Result<Head, Reason> {
        let response = own.unwrap_or_else(|| {
            let mut response = sample(self.samples.response.as_ref());
            for (name, value) in &self.samples.response_headers {
                response.head.add(name, value);
            }
            if self.filter.needs_service_time {
                super::calls::set_service_time(&mut response.head, std::time::Duration::ZERO);
            }
            response
        });
        let mut message =
            Message { head: response.head, request_head: request.clone(), ..Message::default() };

        let before = message.clone();
        let mut peer = self.peer(&response.body);
        let mut run = ScriptRun::new(Direction::Response, &mut message, &mut peer, false);
        let outcome = at_once(self.scripted.on_response(&self.filter.scripts, &[], &mut run));

        let subject = format!("on a {}", before.head.status());
        self.describe(&subject, "response", &before, &message);
        if let Err(reason) = &outcome {
            self.lines.push(line(false, format!("{subject}: ends with {reason}")));
        }
        if let Some(choices) = self.scripted.state.take_choices() {
            self.describe_log_fields(&choices.log_fields);
        }
        outcome.map(|()| message.head)
    }

    fn peer<'b>(&self, body: &'b [u8]) -> SamplePeer<'b> {
        let instances = Rc::clone(&self.scripted.state.host.instances);
        SamplePeer { body, call_response: sample(self.samples.call_response.as_ref()), instances }
    }

    /// Adds what has been logged and called since the last time, and how the message has changed.
    fn describe(&mut self, subject: &str, what: &str, before: &Message, after: &Message) {
        let transcript = &self.scripted.state.host.instances.transcript;
        let mut texts = transcript.replace(Some(Vec::new())).unwrap_or_default();

        let (old, new) = (before.head.to_string(), after.head.to_string());
        let only_in = |one: &str, other: &str| {
            let lines = one.lines().filter(|line| !other.lines().any(|own| own == *line));
            lines.map(str::to_owned).collect::<Vec<_>>()
        };
        texts.extend(only_in(&old, &new).iter().map(|line| format!("{what} - {line}")));
        texts.extend(only_in(&new, &old).iter().map(|line| format!("{what} + {line}")));

        if after.is_body_changed && after.body != before.body {
            texts
                .push(format!("{what} body {}", quoted(after.body.as_deref().unwrap_or_default())));
        }
        self.lines.extend(texts.into_iter().map(|text| line(true, format!("{subject}: {text}"))));
    }

    fn describe_log_fields(&mut self, fields: &[(String, Vec<u8>)]) {
        let text = |(name, value): &(String, Vec<u8>)| {
            format!("the access log has {name} {}", quoted(value))
        };
        self.lines.extend(fields.iter().map(|field| line(true, text(field))));
    }
}

struct SamplePeer<'b> {
    body: &'b [u8],
    call_response: WholeMessage,
    instances: Rc<Instances>,
}

impl Peer for SamplePeer<'_> {
    fn body_length(&self) -> BodyLength {
        if self.body.is_empty() {
            BodyLength::None
        } else {
            BodyLength::Known(self.body.len() as u64)
        }
    }

    fn read_body(&mut self, _: usize) -> Waiting<'_, Option<WholeBody>> {
        Box::pin(std::future::ready(Ok(Some(WholeBody {
            bytes: self.body.to_vec(),
            trailers: None,
        }))))
    }

    fn connections(&mut self) -> Option<(&dyn SubrequestSender, &mut Downstream)> {
        None
    }

    fn simulate(&mut self, call: &HttpCall) -> WholeMessage {
        let (method, target) = call.request.head.request_line();
        let status = self.call_response.head.status();
        let pool = &call.pool;
        self.instances.transcribe(format_args!(
            "calls {method} {target} in the pool {pool}; assumed {status}"
        ));
        self.call_response.clone()
    }
}

fn sample(response: Option<&(u16, Vec<u8>)>) -> WholeMessage {
    let (status, body) = response.cloned().unwrap_or((200, Vec::new()));
    let mut head = Head::default();
    head.start_response(status, b"");
    WholeMessage { head, body }
}

/// With a [`SamplePeer`], nothing waits.
fn at_once<T>(future: impl Future<Output = Result<T, Interrupt>>) -> Result<T, Reason> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Ok(value)) => Ok(value),
        Poll::Ready(Err(Interrupt::Reject(reason))) => Err(reason),
        _ => Err(Reason::Internal),
    }
}

fn quoted(bytes: &[u8]) -> String {
    const MAX_BYTES: usize = 200;
    let more = if bytes.len() > MAX_BYTES { "…" } else { "" };
    format!("{:?}{more}", String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_BYTES)]))
}

fn line(is_met: bool, state: String) -> RouteRequirement {
    RouteRequirement { key: KEY, is_met, state }
}
