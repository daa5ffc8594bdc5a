//! One stored response.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use evenkeel_config::Caching;
use evenkeel_http1::Head;
use parking_lot::Mutex;

use crate::body::Body;
use crate::fields::{varying_names, write_selector};
use crate::memory::{Memory, Reservation};
use crate::policy::{Freshness, Privacy, Receipt};
use crate::sender::Sender;
use crate::status::CacheDetail;

/// What the index of a head and a small allocation take, roughly.
const BYTES_PER_FIELD: usize = 16;
const ALLOCATION_OVERHEAD: usize = 128;

/// The parts of a response that is to be stored.
#[derive(Debug)]
pub struct NewEntry {
    /// Only its [stored fields](crate::copy_stored_fields).
    pub head: Head,
    /// Its body, which may still be growing.
    pub body: Arc<Body>,
    /// For how long it may be used.
    pub freshness: Freshness,
    /// The target that has sent it.
    pub sender: Arc<Sender>,
}

/// A response, and the requests that it is for.
#[derive(Debug)]
pub struct Entry {
    response: NewEntry,
    pub(crate) url: Arc<[u8]>,
    pub(crate) context: Arc<[u8]>,
    pub(crate) varying: Box<[Box<str>]>,
    /// The values that its request had for those fields.
    pub(crate) selector: Box<[u8]>,
    /// Until when it counts that a fetch for its successor has timed out.
    timed_out_until: Mutex<Option<Instant>>,
    is_refused: AtomicBool,
    /// Until when it counts that a further part could not be shared.
    unshared_until: Mutex<Option<Instant>>,
    reservation: Reservation,
}

impl Entry {
    pub(crate) fn new(
        response: NewEntry,
        url: Arc<[u8]>,
        context: Arc<[u8]>,
        request: &Head,
        memory: &Arc<Memory>,
    ) -> Self {
        let varying = varying_names(&response.head);
        let mut selector = Vec::new();
        write_selector(&mut selector, &varying, request);

        let fixed = size_of::<Self>() + size_of::<Body>() + ALLOCATION_OVERHEAD;
        let head = response.head.capacity() + response.head.iter().len() * BYTES_PER_FIELD;
        let names: usize = varying.iter().map(|name| name.len() + 2 * BYTES_PER_FIELD).sum();
        let key = url.len() + context.len() + selector.len() + names;
        let reservation =
            Reservation::new(memory, fixed + head + key + response.sender.memory_bytes());

        let selector = selector[..].into();
        Self {
            response,
            url,
            context,
            varying,
            selector,
            timed_out_until: Mutex::default(),
            is_refused: AtomicBool::new(false),
            unshared_until: Mutex::default(),
            reservation,
        }
    }

    /// Notes that a fetch for its successor has timed out, which counts until this time.
    pub fn set_timed_out(&self, until: Instant) {
        *self.timed_out_until.lock() = Some(until);
    }

    /// Whether a fetch for its successor has timed out recently.
    pub fn has_timed_out(&self, now: Instant) -> bool {
        let until = *self.timed_out_until.lock();
        until.is_some_and(|until| now < until)
    }

    /// Notes that the target has refused to renew it.
    pub fn set_refused(&self) {
        self.is_refused.store(true, Relaxed);
    }

    /// Whether the target has refused to renew it. That may have been the fault of one request, so it
    /// stays for when the target fails, but every other request goes to the target.
    pub fn is_refused(&self) -> bool {
        self.is_refused.load(Relaxed)
    }

    /// Notes that a further part could not be shared, which counts until this time.
    pub fn set_unshared_part(&self, until: Instant) {
        *self.unshared_until.lock() = Some(until);
    }

    /// Whether a further part could not be shared recently.
    pub fn has_unshared_parts(&self, now: Instant) -> bool {
        let until = *self.unshared_until.lock();
        until.is_some_and(|until| now < until)
    }

    /// Whether the bytes in a further response of the same version may be added to its body, and so reach
    /// all its clients. A target can restrict some ranges of a file, so that response must allow it itself.
    pub fn accepts_part(
        &self,
        part: &Head,
        privacy: Privacy,
        config: &Caching,
        receipt: Receipt,
    ) -> bool {
        let is_allowed = match Freshness::of(200, part, privacy, config, receipt) {
            Ok(own) => !own.lifetime().is_zero() || self.freshness.lifetime().is_zero(),
            // The stored lifetime then stays (RFC 9111 §3.4), unless a session may have opened the part.
            Err(CacheDetail::NoLifetime) => !privacy.has_cookie,
            Err(_) => false,
        };

        // S3 names the fields of CORS only if the request has `Origin`, and the coding of a part is compared anyway.
        let is_harmless = |name: &str| {
            matches!(name, "origin" | "accept-encoding")
                || name.starts_with("access-control-request-")
        };
        is_allowed
            && varying_names(part)
                .iter()
                .all(|name| self.varying.contains(name) || is_harmless(name))
    }

    /// Whether it is only for requests with the same value of this field, whose name is in lower case.
    pub fn varies_by(&self, name: &str) -> bool {
        self.varying.iter().any(|own| **own == *name)
    }

    pub(crate) fn is_selected_by(&self, request: &Head, scratch: &mut Vec<u8>) -> bool {
        write_selector(scratch, &self.varying, request);
        **scratch == *self.selector
    }

    /// Whether an older response is of no more use beside this one. That includes all that vary in
    /// another way, since the target has changed its mind.
    pub(crate) fn supersedes(&self, older: &Self) -> bool {
        let is_other_variant = self.varying == older.varying && self.selector != older.selector;
        // A target may add `Vary` only if it compresses.
        let differs_by_coding = self.head.get("content-encoding").is_some()
            != older.head.get("content-encoding").is_some()
            && self.selector != older.selector;
        self.context == older.context && !is_other_variant && !differs_by_coding
    }

    pub(crate) fn weight(&self) -> u64 {
        self.reservation.bytes() + self.body.weight()
    }
}

impl std::ops::Deref for Entry {
    type Target = NewEntry;

    fn deref(&self) -> &NewEntry {
        &self.response
    }
}
