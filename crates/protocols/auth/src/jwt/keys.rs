//! The keys that tokens are signed with.

use std::fmt;

use aws_lc_rs::digest;
use evenkeel_types::Reason;
use serde_json::Value;

use super::algorithm::Algorithm;
use super::jwk::{Jwk, label};
use super::signature::{MIN_SECRET_BYTES, VerifyingKey};
use super::strict_json::JsonObject;
use crate::wrapped_secret::secret_lines;

/// The most keys of a set, and so the most signature checks for a token that names no key. Large
/// providers have a dozen.
const MAX_KEYS: usize = 64;

/// Keys, each with the algorithms that it may be used with.
#[derive(Clone)]
pub struct VerifyingKeys {
    keys: Vec<Key>,
    /// The SHA-256 of the text that the keys were read from.
    digest: [u8; 32],
    /// The text of a key set.
    json: Option<Box<[u8]>>,
}

#[derive(Clone)]
struct Key {
    /// `kid`: its name in tokens.
    id: Option<Box<str>>,
    /// The algorithm that its issuer has chosen for it.
    only: Option<Algorithm>,
    key: VerifyingKey,
    /// The SHA-256 of the secret or the public key.
    digest: digest::Digest,
}

/// Why keys cannot be used, in an operator's terms. Contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum KeySetError {
    #[error("the secret is empty")]
    EmptySecret,
    #[error("a secret needs at least {MIN_SECRET_BYTES} bytes")]
    ShortSecret,
    #[error("white space separates secrets, and each needs at least {MIN_SECRET_BYTES} bytes")]
    ShortSecretInList,
    #[error(
        "a key must be RSA with 2048 to 8192 bits, of the curve P-256, P-384 or P-521, or Ed25519"
    )]
    UnsupportedKey,
    #[error("it is not JSON: {0}")]
    NotJson(String),
    #[error(
        "it is an OpenID configuration; the key set is at its `jwks_uri`, which `openid` follows"
    )]
    OpenIdConfiguration,
    #[error("it is a single key; write it in a list: {{\"keys\": [KEY]}}")]
    SingleKey,
    #[error("it has no list `keys`, as a JSON Web Key Set has")]
    NoKeyList,
    #[error("it has no key for signatures that can be used")]
    NoUsableKey,
    #[error("it has more than {MAX_KEYS} keys")]
    TooManyKeys,
}

impl VerifyingKeys {
    /// A secret that both the issuer and we know.
    ///
    /// # Errors
    /// If it is too short to be one.
    pub fn secret(secret: &[u8]) -> Result<Self, KeySetError> {
        Self::new(secret, vec![Key::secret(secret)?])
    }

    /// Several secrets, separated by white space, so that one can replace the other. A secret may
    /// be wrapped over several lines.
    ///
    /// # Errors
    /// If there is none, or one is too short.
    pub fn secrets(text: &[u8]) -> Result<Self, KeySetError> {
        let words: Vec<_> =
            text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
        if words.is_empty() {
            return Err(KeySetError::EmptySecret);
        }
        let secrets = secret_lines(std::str::from_utf8(text).unwrap_or_default());
        let is_long = |lines: &Vec<&str>| lines.concat().len() >= MIN_SECRET_BYTES;
        // Lines that are long enough may be separate secrets, even if they look like a wrapped one.
        let keys = match words.iter().map(|word| Key::secret(word)).collect::<Result<Vec<_>, _>>() {
            Ok(keys) => keys,
            Err(error) if words.len() == 1 || secrets.is_empty() => return Err(error),
            Err(_) if !secrets.iter().all(is_long) => return Err(KeySetError::ShortSecretInList),
            Err(_) => {
                let unwrapped = secrets.iter().filter(|lines| lines.len() == 1);
                unwrapped.map(|lines| Key::secret(lines[0].as_bytes())).collect::<Result<_, _>>()?
            }
        };
        let spellings = secrets.iter().flat_map(|lines| wrapped_spellings(lines));
        // The spellings of a wrapped secret do not count against the limit.
        let mut all = Self::new(text, keys)?;
        all.keys.extend(spellings.filter_map(|secret| Key::secret(secret.as_bytes()).ok()));
        Ok(all)
    }

    /// Public keys, each a SubjectPublicKeyInfo in DER.
    ///
    /// # Errors
    /// If one fits no algorithm.
    pub fn public(encoded: &[Vec<u8>]) -> Result<Self, KeySetError> {
        let keys = encoded.iter().map(|key| Key::public(key));
        Self::new(&encoded.concat(), keys.collect::<Result<_, _>>()?)
    }

    /// A set of keys as issuers publish it (JWKS, RFC 7517). Keys for other purposes, and of kinds
    /// that we do not know, are left out; see [`VerifyingKeys::skipped_keys`].
    ///
    /// # Errors
    /// If it is no key set, or no key is left.
    pub fn jwks(json: &[u8]) -> Result<Self, KeySetError> {
        let set =
            JsonObject::parse(json).map_err(|error| KeySetError::NotJson(error.to_string()))?;
        let Some(Value::Array(all)) = set.0.get("keys") else {
            return Err(if set.has("jwks_uri") {
                KeySetError::OpenIdConfiguration
            } else if set.has("kty") {
                KeySetError::SingleKey
            } else {
                KeySetError::NoKeyList
            });
        };
        let keys: Vec<_> = all.iter().filter_map(|key| Key::read(key).ok()).collect();
        if keys.is_empty() {
            return Err(KeySetError::NoUsableKey);
        }
        Ok(Self { json: Some(json.into()), ..Self::new(json, keys)? })
    }

    /// A set that verifies no token, for a source that has withdrawn all its keys.
    pub fn none() -> Self {
        Self { keys: Vec::new(), digest: [0; 32], json: None }
    }

    /// Identifies each key with its algorithm and name, however its file is formatted.
    pub fn fingerprints(&self) -> impl Iterator<Item = Vec<u8>> {
        self.keys.iter().map(|key| {
            let algorithm = key.only.map_or("", Algorithm::as_str);
            let id = key.id.as_deref().unwrap_or_default();
            [key.digest.as_ref(), algorithm.as_bytes(), b" ", id.as_bytes()].concat()
        })
    }

    /// What [`VerifyingKeys::jwks`] has read; `None` for keys from another source.
    pub fn json(&self) -> Option<&[u8]> {
        self.json.as_deref()
    }

    /// Names each key that [`VerifyingKeys::jwks`] leaves out of this set, and says why; `None` if
    /// it uses all.
    pub fn skipped_keys(json: &[u8]) -> Option<String> {
        let set = JsonObject::parse(json).ok()?;
        let all = set.0.get("keys")?.as_array()?.iter().enumerate();
        let mut skipped = all.filter_map(|(index, key)| {
            let why = Key::read(key).err()?;
            Some(format!("{} is skipped: {why}", label(key, index)))
        });
        let mut messages: Vec<_> = skipped.by_ref().take(MAX_KEYS).collect();
        messages.extend(skipped.next().map(|_| "further keys are skipped".to_owned()));
        (!messages.is_empty()).then(|| messages.join("; "))
    }

    /// The `kid` of a token, if no key here has it, so that a newer set may verify the token. It is
    /// empty for a token without one.
    pub fn unknown_key_id(&self, token: &str) -> Option<String> {
        let header = JsonObject::decode(token.split('.').next()?).ok()?;
        header.text("alg").ok()??.parse::<Algorithm>().ok()?;
        let id = header.text("kid").ok()?.unwrap_or_default();
        self.keys.iter().all(|key| key.id.as_deref() != Some(id)).then(|| id.to_owned())
    }

    fn new(material: &[u8], keys: Vec<Key>) -> Result<Self, KeySetError> {
        if keys.len() > MAX_KEYS {
            return Err(KeySetError::TooManyKeys);
        }
        let mut digest = [0; 32];
        digest.copy_from_slice(digest::digest(&digest::SHA256, material).as_ref());
        Ok(Self { keys, digest, json: None })
    }

    /// Whether one of them has made this signature. `id`: the one that the token names.
    pub(super) fn verify(
        &self,
        algorithm: Algorithm,
        id: Option<&str>,
        message: &[u8],
        signature: &Vec<u8>,
    ) -> Result<(), Reason> {
        let is_meant = |key: &&Key| match (id, &key.id) {
            (Some(id), Some(own)) if !id.is_empty() => id == &**own,
            _ => true,
        };
        let mut meant = self.keys.iter().filter(is_meant).peekable();
        if meant.peek().is_none() {
            return Err(Reason::TokenKeyUnknown);
        }
        let is_valid = meant
            .filter(|key| key.fits(algorithm))
            .any(|key| key.key.verify(algorithm, message, signature));
        if is_valid { Ok(()) } else { Err(Reason::TokenUntrusted) }
    }
}

/// What an issuer may use as the secret if it has these lines; nothing for a single line.
fn wrapped_spellings(lines: &[&str]) -> Vec<String> {
    // The shell's `$(cat FILE)` keeps the line breaks.
    let both = |lines: &[&str]| [lines.concat(), lines.join("\n")];
    match lines {
        [] | [_] => Vec::new(),
        [_, _] => both(lines).into(),
        // `openssl rand -base64 48` fills exactly one line, which a wrapped secret may follow.
        [first, rest @ ..] => {
            both(lines).into_iter().chain(both(rest)).chain([(*first).to_owned()]).collect()
        }
    }
}

impl Key {
    fn secret(secret: &[u8]) -> Result<Self, KeySetError> {
        let key = VerifyingKey::secret(secret).ok_or(KeySetError::ShortSecret)?;
        Ok(Self { id: None, only: None, key, digest: digest::digest(&digest::SHA256, secret) })
    }

    fn public(bytes: &[u8]) -> Result<Self, KeySetError> {
        let key = VerifyingKey::public(bytes).ok_or(KeySetError::UnsupportedKey)?;
        Ok(Self { id: None, only: None, key, digest: digest::digest(&digest::SHA256, bytes) })
    }

    /// A key of a key set. The error says why it cannot be used.
    fn read(value: &Value) -> Result<Self, String> {
        let Jwk { id, algorithm, is_secret, bytes } = Jwk::read(value)?;
        let key = if is_secret { Self::secret(&bytes) } else { Self::public(&bytes) };
        let key = key.map_err(|error| error.to_string())?;
        if let Some(algorithm) = algorithm.filter(|algorithm| !key.fits(*algorithm)) {
            return Err(format!("`alg` is \"{algorithm}\", which does not fit this kind of key"));
        }
        Ok(Self { id: id.map(Into::into), only: algorithm, ..key })
    }

    /// Whether it may be used with this algorithm, which an attacker can choose.
    fn fits(&self, algorithm: Algorithm) -> bool {
        algorithm.key_type() == self.key.key_type && self.only.is_none_or(|only| only == algorithm)
    }
}

impl PartialEq for VerifyingKeys {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl Eq for VerifyingKeys {}

impl fmt::Debug for VerifyingKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VerifyingKeys({})", self.keys.len())
    }
}
