//! The algorithms of signatures (RFC 7518 §3, RFC 8037).

use std::fmt;
use std::str::FromStr;

/// The types of keys. A key has exactly one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyType {
    Secret,
    Rsa,
    P256,
    P384,
    P521,
    Ed25519,
}

macro_rules! algorithms {
    ($($variant:ident $name:literal $key_type:ident;)*) => {
        /// How a signature is made.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Algorithm {
            $(#[doc = concat!("`", $name, "`")] $variant,)*
        }

        impl Algorithm {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Its name in tokens.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// The only type of key that it may be used with.
            pub(super) const fn key_type(self) -> KeyType {
                match self { $(Self::$variant => KeyType::$key_type,)* }
            }
        }
    };
}

algorithms! {
    Hs256 "HS256" Secret;
    Hs384 "HS384" Secret;
    Hs512 "HS512" Secret;
    Rs256 "RS256" Rsa;
    Rs384 "RS384" Rsa;
    Rs512 "RS512" Rsa;
    Ps256 "PS256" Rsa;
    Ps384 "PS384" Rsa;
    Ps512 "PS512" Rsa;
    Es256 "ES256" P256;
    Es384 "ES384" P384;
    Es512 "ES512" P521;
    EdDsa "EdDSA" Ed25519;
}

/// The text is not a supported [`Algorithm`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not an algorithm for signed tokens")]
pub struct UnknownAlgorithm;

impl FromStr for Algorithm {
    type Err = UnknownAlgorithm;

    /// Case-sensitive, as in tokens: `hs256` is invalid.
    fn from_str(text: &str) -> Result<Self, UnknownAlgorithm> {
        // The newer, fully specified name of the same algorithm.
        if text == "Ed25519" {
            return Ok(Self::EdDsa);
        }
        Self::ALL
            .iter()
            .copied()
            .find(|algorithm| algorithm.as_str() == text)
            .ok_or(UnknownAlgorithm)
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
