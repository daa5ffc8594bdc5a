//! The hashes by which the record of faults knows clients and pages.

use std::net::IpAddr;
use std::num::NonZeroU32;

use evenkeel_balance::{hash_bytes, hash_ip};
use evenkeel_health::Page;
use evenkeel_http1::Head;
use evenkeel_types::TargetId;

/// What selection must know about a request once a target has failed.
#[derive(Debug, Clone, Copy)]
pub struct RequestedPage {
    pub(crate) method_and_path: NonZeroU32,
    pub(crate) page: Page,
    pub(crate) is_subrequest: bool,
}

impl RequestedPage {
    #[cold]
    pub(crate) fn of(request: &Head, is_subrequest: bool) -> Self {
        Self {
            method_and_path: hash_method_and_path(request),
            page: hash_page(request),
            is_subrequest,
        }
    }
}

pub(crate) fn hash_client(address: IpAddr) -> NonZeroU32 {
    non_zero(hash_ip(address))
}

/// The same address with the cookie of another target is another user, for example behind NAT.
pub(crate) fn hash_bound_client(address: IpAddr, target: TargetId) -> NonZeroU32 {
    non_zero(hash_ip(address) ^ hash_bytes(&target.0.to_ne_bytes()))
}

pub(crate) fn hash_method_and_path(request: &Head) -> NonZeroU32 {
    let (method, target) = request.request_line();
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    non_zero(hash_bytes(method.as_bytes()) ^ hash_bytes(path.as_bytes()))
}

pub(crate) fn hash_page(request: &Head) -> Page {
    let host = request.get("host").unwrap_or_default();
    let path = hash_bytes(host) as u32 ^ hash_method_and_path(request).get();

    let query = request.target().split_once('?').map_or("", |(_, query)| query);
    Page { path, url: non_zero(u64::from(path) ^ hash_bytes(query.as_bytes()).rotate_left(1)) }
}

fn non_zero(hash: u64) -> NonZeroU32 {
    NonZeroU32::new(hash as u32).unwrap_or(NonZeroU32::MIN)
}
