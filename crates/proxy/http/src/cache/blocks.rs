//! Bodies that are not kept in memory.
//!
//! ```text
//! target ──part──▶ writer ──block──▶ disk ──▶ reader ──▶ client
//!    │                └──the block in memory────▲
//!    └──if the disk fails───────────────────────┘
//! ```
//!
//! A [`part`] is a response with some of the body. A [`writer`] stores its blocks at the pace of the
//! target. Each client has a [`reader`], which fetches what is missing.

pub(crate) mod part;
pub(crate) mod reader;
pub(crate) mod writer;
