//! The ID token, which a browser keeps only for its logout (RP-Initiated Logout 1.0 §2).

use serde::{Deserialize, Serialize};

use super::seal::{Binding, SealingKeys, Seed};

const PURPOSE: &str = "logout";

/// The value of `id_token_hint`. Other services may take an ID token as a credential, so it is sealed.
#[derive(Serialize, Deserialize)]
pub struct LogoutHint(pub(super) String);

impl LogoutHint {
    /// The value of the cookie; `None` only if the cipher fails.
    pub fn seal(&self, keys: &SealingKeys, binding: Binding<'_>, seed: Seed) -> Option<String> {
        keys.seal(PURPOSE, binding, self, seed)
    }

    /// `None` unless the cookie was sealed for this place.
    pub fn open(keys: &SealingKeys, binding: Binding<'_>, cookie: &str) -> Option<Self> {
        keys.open(PURPOSE, binding, cookie)
    }
}
