//! A shared HTTP cache (RFC 9111).
//!
//! Owns: which responses may be stored and for how long, the store and its memory limit, bodies that
//! are read while they grow, which request fetches for the others, purges, and what a
//! [second level](SecondLevel) on a disk must remember.
//!
//! Does not know: how a response is fetched or sent, what a route derives from a request, other nodes,
//! files, or the time, which is an argument.

mod body;
mod copy;
mod directives;
mod disk;
mod entry;
mod fetches;
mod fields;
mod memory;
mod policy;
mod purge;
mod ranges;
mod resource;
mod route_key;
mod second_level;
mod sender;
mod status;
mod store;
#[cfg(test)]
mod tests;
mod url;

pub use body::{Body, BodyCursor, BodyWriter};
pub use copy::StoredCopy;
pub use directives::forbids_storing;
pub use disk::journal::{Journal, Purges};
pub use disk::record::{DiskKey, Record};
pub use disk::transfers::{BlockClaim, Follower, Location, Transfers};
pub use entry::{Entry, NewEntry};
pub use fetches::{FetchEnd, FetchId, FetchWaiter};
pub use fields::{
    allows_fetch_request, copy_stored_fields, has_validator, is_presigned, is_signed,
    make_fetch_request, updated_head,
};
pub use policy::{Freshness, Privacy, Receipt, is_server_failure};
pub use purge::{Purge, PurgeError, PurgeKind};
pub use ranges::{Part, complete_head, range_validator, widen_range};
pub use route_key::RouteKey;
pub use second_level::{DiskUsage, Removal, SecondLevel};
pub use sender::Sender;
pub use status::{CacheDetail, CacheResult, CacheStatus};
pub use store::{FetchRole, FetchTicket, Lookup, RequestKey, ResponseCache, usable_memory};
pub use url::{resolve_reference, split_host, without_parameters, write_url};
