//! A client of etcd's JSON gateway, which etcd has had under `/v3` since version 3.4.
//!
//! Keys and values are in Base64, numbers of 64 bits are strings, and a field with its default value
//! is left out.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use data_encoding::BASE64;
use evenkeel_config::{Fleet, JsonBudget, ServiceUrl};
use evenkeel_discovery::{NameResolver, RemoteService};
use evenkeel_http_client::{Bytes, Connection, Error, Request, Response, header};
use evenkeel_state::Registry;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::error::{ETCD_FULL, StoreError};

/// An election takes one to two seconds, during which a member delays its response.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The history has ten configurations.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// Without this, a member that is cut off from the others keeps its watches open, and silent.
const REQUIRE_LEADER: (&str, &str) = ("grpc-metadata-hasleader", "true");

pub(crate) struct Etcd {
    registry: Arc<Registry>,
    names: NameResolver,
    /// Counts the failures. The member in use is the one at this index, modulo their number.
    member: watch::Sender<usize>,
    token: Mutex<Option<String>>,
    /// etcd has rejected a write for lack of space, and has accepted none since.
    is_full: AtomicBool,
    /// The last connection, so that renewing a lease costs no handshake.
    idle: Mutex<Option<(ServiceUrl, Connection)>>,
}

/// A key with its value.
pub(crate) struct Entry {
    pub(crate) key: String,
    pub(crate) value: Vec<u8>,
    /// The revision of etcd that has last changed it.
    pub(crate) revision: u64,
}

/// A write of one key.
#[derive(Clone, Copy, Default)]
pub(crate) struct Put<'p> {
    pub(crate) key: &'p str,
    pub(crate) value: &'p [u8],
    /// The key is deleted when this lease ends.
    pub(crate) lease: Option<&'p str>,
    /// It fails unless the key has this revision, which is 0 if it does not exist.
    pub(crate) expected: Option<u64>,
}

/// The changes below a prefix.
pub(crate) struct Watch {
    response: Response,
    buffer: Vec<u8>,
    member: watch::Receiver<usize>,
}

impl Etcd {
    /// `first` spreads the nodes over the members.
    pub(crate) fn new(registry: Arc<Registry>, first: u16) -> Self {
        Self {
            names: NameResolver::standalone(Arc::clone(&registry)),
            registry,
            member: watch::Sender::new(first.into()),
            token: Mutex::default(),
            is_full: AtomicBool::new(false),
            idle: Mutex::default(),
        }
    }

    /// The keys with this prefix, and the revision at which they were read. The read is linearizable.
    pub(crate) async fn range(
        &self,
        prefix: &str,
        keys_only: bool,
    ) -> Result<(Vec<Entry>, u64), StoreError> {
        let body =
            json!({ "key": base64(prefix), "range_end": end_of(prefix), "keys_only": keys_only });
        let response = self.call("kv/range", &body).await?;

        let entry = |pair: &Value| Entry {
            key: String::from_utf8_lossy(&bytes(&pair["key"])).into_owned(),
            value: bytes(&pair["value"]),
            revision: number(&pair["mod_revision"]),
        };
        let entries = response["kvs"].as_array().into_iter().flatten().map(entry).collect();
        Ok((entries, number(&response["header"]["revision"])))
    }

    /// Returns whether the key had the expected revision.
    pub(crate) async fn put(&self, put: Put<'_>) -> Result<bool, StoreError> {
        let key = base64(put.key);
        let compare = put.expected.map(|revision| {
            json!({ "key": key, "target": "MOD", "result": "EQUAL", "mod_revision": revision.to_string() })
        });
        let write = json!({ "key": key, "value": BASE64.encode(put.value), "lease": put.lease.unwrap_or("0") });

        let body =
            json!({ "compare": Vec::from_iter(compare), "success": [{ "request_put": write }] });
        Ok(self.write("kv/txn", &body).await?["succeeded"] == true)
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.call("kv/deleterange", &json!({ "key": base64(key) })).await.map(drop)
    }

    /// Returns the ID of a new lease.
    pub(crate) async fn grant(&self, ttl: Duration) -> Result<String, StoreError> {
        let response = self.write("lease/grant", &json!({ "TTL": ttl.as_secs() })).await?;
        Ok(response["ID"].as_str().unwrap_or_default().to_owned())
    }

    /// Returns the revision of etcd; `None` if the lease has expired.
    pub(crate) async fn renew(&self, lease: &str) -> Result<Option<u64>, StoreError> {
        let response = self.call("lease/keepalive", &json!({ "ID": lease })).await?;
        let is_alive = number(&response["TTL"]) > 0;
        Ok(is_alive.then(|| number(&response["header"]["revision"])))
    }

    pub(crate) async fn revoke(&self, lease: &str) -> Result<(), StoreError> {
        self.call("lease/revoke", &json!({ "ID": lease })).await.map(drop)
    }

    /// Watches from this revision on, at the member that has responded last.
    pub(crate) async fn watch(&self, prefix: &str, from: u64) -> Result<Watch, StoreError> {
        let member = self.member.subscribe();
        let url = member_at(&*self.settings()?, *member.borrow())?;
        let body = json!({ "create_request": {
            "key": base64(prefix), "range_end": end_of(prefix), "start_revision": from.to_string(),
        } });

        let token = lock(&self.token).clone();
        let opening = async {
            let request = request(&url, "watch", &body, token.as_deref())?;
            self.connect(&url).await?.send(request).await?.require_ok()
        };
        let response = timeout(CALL_TIMEOUT, opening).await.unwrap_or(Err(Error::Timeout));
        let response = response.map_err(|source| StoreError::Http { url: url.url, source })?;
        Ok(Watch { response, buffer: Vec::new(), member })
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    /// Makes a call that needs space. Reads and renewals still succeed while etcd is full.
    async fn write(&self, path: &str, body: &Value) -> Result<Value, StoreError> {
        let result = self.call(path, body).await;
        let is_full = match &result {
            Ok(_) => false,
            Err(error) if error.is_out_of_space() => true,
            Err(_) => return result,
        };

        match (self.is_full.swap(is_full, Relaxed), is_full) {
            (false, true) => warn!("fleet: {ETCD_FULL}"),
            (true, false) => info!("fleet: etcd accepts changes again"),
            _ => {}
        }
        result
    }

    fn settings(&self) -> Result<Arc<Fleet>, StoreError> {
        self.registry.snapshot().base.fleet.clone().ok_or(StoreError::OtherSource)
    }

    /// Tries each member until one responds. A repeated write is harmless, since each one is either
    /// idempotent or conditional.
    async fn call(&self, path: &str, body: &Value) -> Result<Value, StoreError> {
        let settings = self.settings()?;
        let mut attempts_left = settings.members().len();

        loop {
            let index = *self.member.borrow();
            let url = member_at(&settings, index)?;
            let late = |_| Err(StoreError::Http { url: url.url.clone(), source: Error::Timeout });
            let result = timeout(CALL_TIMEOUT, self.call_member(&settings, &url, path, body)).await;

            match result.unwrap_or_else(late) {
                Err(error) if error.is_of_member() => {
                    // After a restore, etcd delays a request until its log reaches the index in the
                    // token, instead of rejecting the token.
                    *lock(&self.token) = None;

                    // Another call may have moved on already.
                    if *self.member.borrow() == index {
                        self.member.send_replace(index.wrapping_add(1));
                    }

                    attempts_left -= 1;
                    if attempts_left == 0 {
                        return Err(error);
                    }
                    sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    /// Authenticates at first, and again if the token has expired or the roles have changed.
    async fn call_member(
        &self,
        settings: &Fleet,
        url: &ServiceUrl,
        path: &str,
        body: &Value,
    ) -> Result<Value, StoreError> {
        let (Some(name), Some(password)) = (&settings.user, &settings.password) else {
            return self.exchange(url, path, body, None).await;
        };

        let known = lock(&self.token).clone();
        if let Some(token) = known {
            match self.exchange(url, path, body, Some(&token)).await {
                Err(StoreError::Rejected { .. }) => *lock(&self.token) = None,
                result => return result,
            }
        }

        let login = json!({ "name": name, "password": password.0 });
        let token = match self.exchange(url, "auth/authenticate", &login, None).await {
            Ok(response) => response["token"].as_str().unwrap_or_default().to_owned(),
            // So the nodes can get their password before authentication is turned on.
            Err(StoreError::Rejected { message, .. }) if message.contains("not enabled") => {
                String::new()
            }
            Err(error) => return Err(error),
        };
        *lock(&self.token) = Some(token.clone());
        self.exchange(url, path, body, Some(&token)).await
    }

    async fn exchange(
        &self,
        url: &ServiceUrl,
        path: &str,
        body: &Value,
        token: Option<&str>,
    ) -> Result<Value, StoreError> {
        let sent = self.send(url, path, body, token).await;
        let (status, text) =
            sent.map_err(|source| StoreError::Http { url: url.url.clone(), source })?;

        // A stream has one object in each line.
        let first = serde_json::Deserializer::from_slice(&text).into_iter::<Value>().next();
        let mut response = first.and_then(Result::ok).unwrap_or_default();
        if let Some(result) = response.get_mut("result") {
            return Ok(result.take());
        }
        if status == 200 && response["header"].is_object() {
            return Ok(response);
        }

        let url = url.url.clone();
        let stated = response["message"].as_str().or(response["error"]["message"].as_str());
        Err(match (stated.map(str::to_owned), status) {
            // After any change of a user or role, etcd fails like this for each older JWT.
            (Some(message), _) if message.contains("revision in header is old") => {
                StoreError::Rejected { url, message }
            }
            (Some(message), 400..=499) if status != 408 => StoreError::Rejected { url, message },
            (Some(message), _) => StoreError::Unavailable { url, message },
            (None, _) => {
                let start: String = String::from_utf8_lossy(&text).chars().take(120).collect();
                match status {
                    400 => StoreError::Rejected { url, message: start.trim().to_owned() },
                    _ => {
                        let message = format!("status {status} is no response of etcd's gateway");
                        StoreError::Unavailable { url, message }
                    }
                }
            }
        })
    }

    async fn send(
        &self,
        url: &ServiceUrl,
        path: &str,
        body: &Value,
        token: Option<&str>,
    ) -> Result<(u16, Bytes), Error> {
        let idle = lock(&self.idle).take().filter(|(own, _)| own == url);

        // The member may have closed an idle connection.
        let mut response = None;
        if let Some((_, mut connection)) = idle
            && connection.ready().await.is_ok()
        {
            response = connection.send(request(url, path, body, token)?).await.ok();
        }
        let response = match response {
            Some(response) => response,
            None => self.connect(url).await?.send(request(url, path, body, token)?).await?,
        };

        let status = response.status.as_u16();
        let (text, connection) = response.finish(MAX_RESPONSE_BYTES).await?;
        JsonBudget::for_messages().spend(&text).map_err(|error| Error::Body(error.into()))?;
        *lock(&self.idle) = Some((url.clone(), connection));
        Ok((status, text))
    }

    async fn connect(&self, url: &ServiceUrl) -> Result<Connection, Error> {
        RemoteService::of(url, self.names.clone()).client().await?.connect().await
    }
}

impl Watch {
    /// Waits for a change. Fails if changes may have been missed, as after a compaction, or if other
    /// calls have moved to another member.
    pub(crate) async fn changed(&mut self) -> Result<(), StoreError> {
        loop {
            while let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<_> = self.buffer.drain(..=end).collect();
                JsonBudget::for_messages().spend(&line).map_err(|_| StoreError::WatchEnded)?;
                let message: Value = serde_json::from_slice(&line).unwrap_or_default();

                let result = &message["result"];
                if !result.is_object() || result["canceled"] == true {
                    return Err(StoreError::WatchEnded);
                }
                if result["events"].is_array() {
                    return Ok(());
                }
            }

            let chunk = tokio::select! {
                chunk = self.response.next_chunk() => chunk,
                _ = self.member.changed() => None,
            };
            match chunk {
                Some(chunk) if self.buffer.len() < MAX_RESPONSE_BYTES => self.buffer.extend(chunk),
                _ => return Err(StoreError::WatchEnded),
            }
        }
    }
}

fn member_at(settings: &Fleet, index: usize) -> Result<ServiceUrl, StoreError> {
    let members = settings.members();
    let index = index.checked_rem(members.len()).ok_or(StoreError::OtherSource)?;
    Ok(members[index].clone())
}

fn request(
    url: &ServiceUrl,
    path: &str,
    body: &Value,
    token: Option<&str>,
) -> Result<Request<Bytes>, Error> {
    let mut request = Request::post(format!("/v3/{path}"))
        .header(header::HOST, url.host_header())
        .header(header::CONTENT_TYPE, "application/json")
        .header(REQUIRE_LEADER.0, REQUIRE_LEADER.1);
    if let Some(token) = token.filter(|token| !token.is_empty()) {
        request = request.header(header::AUTHORIZATION, token);
    }
    Ok(request.body(body.to_string().into())?)
}

fn base64(text: &str) -> String {
    BASE64.encode(text.as_bytes())
}

/// The first key after those with this prefix, which is ASCII.
fn end_of(prefix: &str) -> String {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    BASE64.encode(&end)
}

fn bytes(value: &Value) -> Vec<u8> {
    BASE64.decode(value.as_str().unwrap_or_default().as_bytes()).unwrap_or_default()
}

fn number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
