//! Files that are parsed once, however many routes name them.

use std::sync::Arc;

use evenkeel_auth::Users;
use evenkeel_auth::jwt::VerifyingKeys;

use evenkeel_schema::read::FileCache;

/// The files that many routes may share.
#[derive(Default)]
pub(crate) struct ParsedFiles {
    pub users: FileCache<Arc<Users>>,
    pub(crate) public_keys: FileCache<Arc<VerifyingKeys>>,
    pub(crate) key_sets: FileCache<Arc<VerifyingKeys>>,
    pub pages: FileCache<Arc<[u8]>>,
    /// The same, decoded as text.
    pub(crate) error_pages: FileCache<Arc<[u8]>>,
}
