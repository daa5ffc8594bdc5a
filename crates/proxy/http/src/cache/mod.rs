//! Connects requests and targets to the [store of responses](evenkeel_cache).
//!
//! The route's filter derives what selects a response. After a miss, [`fill`] decides about the target's response,
//! and [`download`] reads its body at the target's pace. [`encoding`] adds compressed forms. [`disk`] is the
//! second level, and [`blocks`] has the bodies that are only there. The order of these steps is in
//! `exchange::cache`.

pub(crate) mod blocks;
pub(crate) mod disk;
pub(crate) mod download;
pub(crate) mod encoding;
pub(crate) mod fill;
pub(crate) mod running;
