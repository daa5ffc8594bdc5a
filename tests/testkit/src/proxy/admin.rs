//! A client for the admin API of a running proxy, using the product's API types.

use std::io::Write;
use std::time::Instant;

use evenkeel_admin_api::{
    Client, Connection, EditTarget, Event, Listener, NewTarget, PREFIX, Plan, Pool, Route, Status,
    Target, pool_path, route_path, routes_path, target_path, targets_path,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::http::message::Response;
use crate::http::reader::read_response;
use crate::net::stream::{Addr, Stream};
use crate::wait::{WAIT_TIMEOUT, wait_until};

/// Every call uses a new connection. Unless documented otherwise, an error response causes a panic.
#[derive(Debug, Clone)]
pub struct AdminClient {
    addr: Addr,
    token: Option<String>,
}

impl AdminClient {
    /// Creates a client for the API at this address, with an optional bearer token.
    pub fn new(addr: impl Into<Addr>, token: Option<String>) -> Self {
        Self { addr: addr.into(), token }
    }

    /// Its address; displayed in the form that `--api` takes.
    pub fn addr(&self) -> &Addr {
        &self.addr
    }

    /// A summary of the process.
    #[track_caller]
    pub fn status(&self) -> Status {
        self.read(&format!("{PREFIX}/status"))
    }

    /// Every listener.
    #[track_caller]
    pub fn listeners(&self) -> Vec<Listener> {
        self.read(&format!("{PREFIX}/listeners"))
    }

    /// The listener of this name.
    #[track_caller]
    pub fn listener(&self, name: &str) -> Listener {
        let found = self.listeners().into_iter().find(|listener| listener.name == name);
        found.unwrap_or_else(|| panic!("there is no listener {name}"))
    }

    /// How many connections of the listener `web` ended for this reason.
    #[track_caller]
    pub fn connections_ended(&self, reason: &str) -> u64 {
        self.listener("web").connections_ended.get(reason).copied().unwrap_or(0)
    }

    /// How many requests of the listener `web` ended for this reason.
    #[track_caller]
    pub fn requests_ended(&self, reason: &str) -> u64 {
        self.listener("web").requests_ended.get(reason).copied().unwrap_or(0)
    }

    /// Every route of this listener.
    #[track_caller]
    pub fn routes(&self, listener: &str) -> Vec<Route> {
        self.read(&routes_path(listener))
    }

    /// Adds or replaces a route; `keys` are JSON.
    #[track_caller]
    pub fn set_route(&self, listener: &str, name: &str, keys: &str) -> Plan {
        let path = route_path(listener, name);
        parse_json(&path, &self.change("PUT", &path, keys))
    }

    /// Every pool.
    #[track_caller]
    pub fn pools(&self) -> Vec<Pool> {
        self.read(&format!("{PREFIX}/pools"))
    }

    /// The pool of this name.
    #[track_caller]
    pub fn pool(&self, name: &str) -> Pool {
        self.read(&pool_path(name))
    }

    /// Every target of this pool.
    #[track_caller]
    pub fn targets(&self, pool: &str) -> Vec<Target> {
        self.read(&targets_path(pool))
    }

    /// This target of the pool.
    #[track_caller]
    pub fn target(&self, pool: &str, address: &(impl ToString + ?Sized)) -> Target {
        self.read(&target_path(pool, &address.to_string()))
    }

    /// The entries of the affinity table.
    #[track_caller]
    pub fn clients(&self) -> Vec<Client> {
        self.read(&format!("{PREFIX}/clients"))
    }

    /// The connections that are open.
    #[track_caller]
    pub fn connections(&self) -> Vec<Connection> {
        self.read(&format!("{PREFIX}/connections"))
    }

    /// The recent events, oldest first.
    #[track_caller]
    pub fn events(&self) -> Vec<Event> {
        self.read(&format!("{PREFIX}/events?follow=0"))
    }

    /// Waits for an event that satisfies `test`, and returns the first.
    #[track_caller]
    pub fn wait_event(&self, what: &str, test: impl Fn(&Event) -> bool) -> Event {
        wait_until(what, WAIT_TIMEOUT, || self.events().iter().any(&test));
        self.events().into_iter().find(test).unwrap()
    }

    /// The active configuration, as TOML.
    #[track_caller]
    pub fn config(&self) -> String {
        self.get(&format!("{PREFIX}/config")).text()
    }

    /// The sum of all samples of a metric whose labels contain every one of `labels`, such as
    /// `pool="app"`.
    #[track_caller]
    pub fn metric(&self, name: &str, labels: &[&str]) -> f64 {
        sum_of(&self.get("/metrics").text(), name, labels)
    }

    /// Adds a target to the pool.
    #[track_caller]
    pub fn add_target(&self, pool: &str, address: &(impl ToString + ?Sized)) {
        let new = NewTarget { address: address.to_string(), ..NewTarget::default() };
        self.change("POST", &targets_path(pool), &json(&new));
    }

    /// Changes a target of the pool.
    #[track_caller]
    pub fn edit_target(&self, pool: &str, address: &(impl ToString + ?Sized), edit: &EditTarget) {
        self.change("PATCH", &target_path(pool, &address.to_string()), &json(edit));
    }

    /// Removes a target from the pool.
    #[track_caller]
    pub fn remove_target(&self, pool: &str, address: &(impl ToString + ?Sized)) {
        self.change("DELETE", &target_path(pool, &address.to_string()), "");
    }

    /// Reloads the configuration file, and returns what changed.
    #[track_caller]
    pub fn reload(&self) -> Plan {
        parse_json("reload", &self.change("POST", &format!("{PREFIX}/reload"), ""))
    }

    /// Waits until no client connection or request is left. Waits at most half the shortest default
    /// timeout of any request phase, so that such a timeout cannot be what ended them.
    #[track_caller]
    pub fn assert_idle(&self) {
        wait_until("no client and no request to be left", WAIT_TIMEOUT / 2, || {
            self.listeners().iter().all(|listener| listener.open == 0)
                && self.pools().iter().all(|pool| pool.in_flight == 0)
        });
    }

    /// The resource at this path, deserialised.
    #[track_caller]
    pub fn read<T: DeserializeOwned>(&self, path: &str) -> T {
        parse_json(path, &self.get(path))
    }

    /// Sends a modifying request; panics unless the status is 2xx.
    #[track_caller]
    pub fn change(&self, method: &str, path: &str, body: &str) -> Response {
        let response = self.request(method, path, body);
        assert!(
            (200..300).contains(&response.status),
            "{method} {path} {body}: {}",
            describe(&response)
        );
        response
    }

    /// Sends a request with a JSON body, and returns the response, whatever its status.
    #[track_caller]
    pub fn request(&self, method: &str, path: &str, body: &str) -> Response {
        self.try_request(method, path, body)
            .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Sends a request with exactly these headers, plus the body's length. Returns the response,
    /// whatever its status.
    #[track_caller]
    pub fn request_with(
        &self,
        method: &str,
        path: &str,
        fields: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        let response = self.exchange(method, path, fields, body);
        response.unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// [`AdminClient::request`], for when the process may not be running.
    pub(crate) fn try_request(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<Response, String> {
        let bearer = self.token.as_ref().map(|token| format!("Bearer {token}"));
        let mut fields = vec![
            ("host", "localhost"),
            ("connection", "close"),
            ("content-type", "application/json"),
        ];
        fields.extend(bearer.as_deref().map(|bearer| ("authorization", bearer)));
        self.exchange(method, path, &fields, body.as_bytes())
    }

    #[track_caller]
    fn get(&self, path: &str) -> Response {
        let response = self.request("GET", path, "");
        assert_eq!(response.status, 200, "GET {path}: {}", describe(&response));
        response
    }

    fn exchange(
        &self,
        method: &str,
        path: &str,
        fields: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response, String> {
        let connected = Stream::connect(&self.addr, WAIT_TIMEOUT);
        let mut stream = connected.map_err(|error| format!("{}: {error}", self.addr))?;
        // Configurations are checked at a low priority, which gets a tenth of the time on a busy
        // machine. An upgrade may take a minute.
        let is_checked = method != "GET"
            && ["/config", "/reload", "/upgrade"].iter().any(|slow| path.contains(slow));
        stream.set_deadline(Some(Instant::now() + WAIT_TIMEOUT * if is_checked { 10 } else { 1 }));
        let mut head = format!("{method} {path} HTTP/1.1\r\n");
        for (name, value) in fields {
            head += &format!("{name}: {value}\r\n");
        }
        if !body.is_empty() {
            head += &format!("content-length: {}\r\n", body.len());
        }
        // The server may reject the request before the whole body is sent, so ignore a failed
        // write.
        let _ = stream.write_all(&[head.as_bytes(), b"\r\n", body].concat());
        read_response(&mut stream, method).map_err(|error| format!("{error:?}"))
    }
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap()
}

#[track_caller]
fn parse_json<T: DeserializeOwned>(path: &str, response: &Response) -> T {
    serde_json::from_slice(&response.body)
        .unwrap_or_else(|error| panic!("{path}: {error} in {}", response.text()))
}

fn describe(response: &Response) -> String {
    format!("{} {}", response.status, response.text())
}

fn sum_of(metrics: &str, name: &str, labels: &[&str]) -> f64 {
    let samples = metrics.lines().filter_map(|line| {
        let rest = line.strip_prefix(name)?;
        let (set, value) = match rest.strip_prefix('{') {
            Some(rest) => rest.split_once('}')?,
            None => ("", rest.strip_prefix(' ')?),
        };
        let fits = labels.iter().all(|label| set.split(',').any(|have| have.trim() == *label));
        if fits { value.split_whitespace().next()?.parse::<f64>().ok() } else { None }
    });
    samples.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_summed_by_their_labels() {
        let text =
            "# TYPE x counter\nx{a=\"1\",b=\"2\"} 3\nx{a=\"1\",b=\"3\"} 4.5\nx_more 9\ny 7\n";
        assert_eq!(sum_of(text, "x", &["a=\"1\""]), 7.5);
        assert_eq!(sum_of(text, "x", &["b=\"3\""]), 4.5);
        assert_eq!(sum_of(text, "y", &[]), 7.0);
    }
}
