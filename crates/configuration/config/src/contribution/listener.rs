//! Contributed listeners.

use std::sync::Arc;

use evenkeel_types::BindAddr;

use super::files::MemoryFiles;
use super::rejection::Rejection;
use crate::certificates::LoadedTlsFiles;
use crate::sections::listener;
use crate::{Listener, Protocol, TlsFiles};
use evenkeel_policy::origin::Origin;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::{NamedTable, ReadContext, Reader};
use evenkeel_schema::tree::{Table, Value};

/// An HTTP, TCP or UDP listener. It needs neither routes nor certificates of its own.
///
/// No method fails: an invalid value, or a port that is in use, rejects the listener when it is
/// contributed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[must_use]
pub struct ContributedListener {
    pub(super) name: String,
    pub(super) object: Arc<str>,
    pub(super) keys: Table,
    pub(super) files: MemoryFiles,
}

impl ContributedListener {
    /// A listener with `protocol` `http`, `tcp` or `udp`, on an address such as `:8080`. Its name
    /// must be unique among all listeners.
    pub fn new(name: &str, protocol: &str, bind: &str) -> Self {
        let keys = Table::new().with("protocol", protocol).with("bind", bind);
        Self { name: name.to_owned(), object: name.into(), keys, files: MemoryFiles::default() }
    }

    /// Like [`ContributedRoute::object`](super::ContributedRoute::object).
    pub fn object(mut self, name: &str) -> Self {
        self.object = name.into();
        self
    }

    /// Sets any key of `[listener.NAME]` except `route` and `agent`. An empty table as `tls`
    /// terminates TLS with contributed certificates.
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.keys.set(key, value);
        self
    }

    /// Like [`ContributedRoute::file`](super::ContributedRoute::file).
    pub fn file(mut self, name: &str, content: impl AsRef<[u8]>) -> Self {
        self.files.0.insert(name.to_owned(), content.as_ref().into());
        self
    }
}

/// A listener that is valid by itself.
#[derive(Debug, Clone)]
pub(super) struct CheckedListener {
    pub(super) listener: Arc<Listener>,
    pub(super) tls_files: Option<Arc<TlsFiles>>,
}

pub(super) fn check(
    cx: &ReadContext<'_>,
    object: &ContributedListener,
    origin: &Origin,
) -> Result<CheckedListener, Rejection> {
    let reject = |key, message| Rejection::new(origin.clone(), key, message);
    if let Some(key) = ["route", "agent"].into_iter().find(|key| object.keys.contains_key(key)) {
        return Err(reject(key, "a contributed listener cannot have this key"));
    }
    cx.has_sources.set(true);
    let reader = Reader::open(cx, &object.keys, Position::default(), "listener".to_owned());
    let named = NamedTable { name: &object.name, position: Position::default(), reader };
    let read = listener::read(&named, listener::added_routes::AddedRoutes::default());
    // The merge checks its pool and its ports.
    cx.pool_references.take();
    cx.binds.take();
    let tls_files = cx.shared::<LoadedTlsFiles>().0.take().pop();
    Rejection::take(cx, origin, &object.keys)?;
    let read = read.ok_or_else(|| reject("name", "it is not valid"))?;
    if !matches!(read.protocol(), Protocol::Http | Protocol::Tcp | Protocol::Udp) {
        return Err(reject("protocol", "a contributed listener is for http, tcp or udp"));
    }
    if read.bind.iter().any(|address| matches!(address, BindAddr::Unix(_))) {
        return Err(reject("bind", super::files::NO_FILES));
    }
    let listener = Arc::new(Listener { origin: Some(origin.clone()), ..read });
    Ok(CheckedListener { listener, tls_files })
}

/// The ports that a listener occupies, each with whether it is for UDP.
pub(super) fn ports(listener: &Listener) -> impl Iterator<Item = (u16, bool)> {
    let transports: &[bool] = match listener.protocol() {
        Protocol::Udp => &[true],
        Protocol::Dns => &[true, false],
        Protocol::Http if listener.http3.is_some() => &[true, false],
        Protocol::Http | Protocol::Tcp | Protocol::Tunnel | Protocol::Dsr => &[false],
    };
    let ports = listener.bind.iter().filter_map(BindAddr::port).filter(|port| *port != 0);
    ports.flat_map(move |port| transports.iter().map(move |is_udp| (port, *is_udp)))
}
