//! The older hashes of `htpasswd`: MD5-crypt (`-m`, the default), SHA-crypt (`-2`, `-5`) and SHA-1
//! (`-s`).

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use data_encoding::BASE64;
use md5::{Digest, Md5};
use sha_crypt::{BLOCK_SIZE_SHA256, Params, sha256_crypt, sha512_crypt};

/// The longest password that `htpasswd` accepts. The time to verify one grows with its length.
const MAX_PASSWORD_BYTES: usize = 255;
/// The most rounds of SHA-crypt: a second or so.
const MAX_ROUNDS: u32 = 1_000_000;
const DEFAULT_ROUNDS: u32 = 5_000;
const MD5_ROUNDS: usize = 1_000;
const SHA1_BYTES: usize = 20;
const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const INCOMPLETE: &str = "the hash is not complete";

/// A parsed hash.
pub(super) struct CryptHash {
    scheme: Scheme,
    salt: Vec<u8>,
    /// The digest: as bytes for SHA-1, and otherwise in the encoding of `crypt`.
    expected: Vec<u8>,
}

#[derive(Clone, Copy)]
enum Scheme {
    /// The prefix of the hash is part of its input.
    Md5 {
        prefix: &'static str,
    },
    Sha256(Params),
    Sha512(Params),
    Sha1,
}

impl CryptHash {
    /// `None` if the hash has another format.
    pub(super) fn parse(hash: &str) -> Option<Result<Self, &'static str>> {
        for prefix in ["$apr1$", "$1$"] {
            if let Some(rest) = hash.strip_prefix(prefix) {
                return Some(Self::salted(Scheme::Md5 { prefix }, rest, 8, 22));
            }
        }
        if let Some(rest) = hash.strip_prefix("$5$") {
            return Some(Self::sha2(Scheme::Sha256, rest, 43));
        }
        if let Some(rest) = hash.strip_prefix("$6$") {
            return Some(Self::sha2(Scheme::Sha512, rest, 86));
        }
        let encoded = hash.strip_prefix("{SHA}").or_else(|| hash.strip_prefix("{SSHA}"))?;
        let bytes = BASE64.decode(encoded.as_bytes()).unwrap_or_default();
        Some(bytes.split_at_checked(SHA1_BYTES).ok_or(INCOMPLETE).map(|(expected, salt)| Self {
            scheme: Scheme::Sha1,
            salt: salt.to_vec(),
            expected: expected.to_vec(),
        }))
    }

    /// Whether passwords can be guessed quickly from the hash.
    pub(super) fn is_weak(&self) -> bool {
        !matches!(self.scheme, Scheme::Sha256(_) | Scheme::Sha512(_))
    }

    pub(super) fn matches(&self, password: &[u8]) -> bool {
        if password.len() > MAX_PASSWORD_BYTES {
            return false;
        }
        let actual = match self.scheme {
            Scheme::Md5 { prefix } => md5_crypt(password, &self.salt, prefix),
            Scheme::Sha256(params) => encode_sha2(&sha256_crypt(password, &self.salt, params)),
            Scheme::Sha512(params) => encode_sha2(&sha512_crypt(password, &self.salt, params)),
            Scheme::Sha1 => digest(&SHA1_FOR_LEGACY_USE_ONLY, &[password, &self.salt].concat())
                .as_ref()
                .to_vec(),
        };
        verify_slices_are_equal(&actual, &self.expected).is_ok()
    }

    /// Parses `[rounds=N$]SALT$DIGEST`.
    fn sha2(
        scheme: fn(Params) -> Scheme,
        text: &str,
        digest_chars: usize,
    ) -> Result<Self, &'static str> {
        let (rounds, rest) = match text.strip_prefix("rounds=") {
            Some(rest) => {
                let (rounds, rest) = rest.split_once('$').ok_or(INCOMPLETE)?;
                (rounds.parse().map_err(|_| INCOMPLETE)?, rest)
            }
            None => (DEFAULT_ROUNDS, text),
        };
        if rounds > MAX_ROUNDS {
            return Err("the hash has more than 1,000,000 rounds");
        }
        // The specification raises a lower number to the minimum.
        let params = Params::new(rounds.max(Params::ROUNDS_MIN)).map_err(|_| INCOMPLETE)?;
        Self::salted(scheme(params), rest, 16, digest_chars)
    }

    /// Parses `SALT$DIGEST`.
    fn salted(
        scheme: Scheme,
        text: &str,
        max_salt_bytes: usize,
        digest_chars: usize,
    ) -> Result<Self, &'static str> {
        let (salt, expected) = text.split_once('$').ok_or(INCOMPLETE)?;
        let is_valid = salt.len() <= max_salt_bytes
            && expected.len() == digest_chars
            && expected.bytes().all(|byte| ALPHABET.contains(&byte));
        let hash = || Self { scheme, salt: salt.into(), expected: expected.into() };
        is_valid.then(hash).ok_or(INCOMPLETE)
    }
}

fn md5_crypt(password: &[u8], salt: &[u8], prefix: &str) -> Vec<u8> {
    let md5 = |input: &[u8]| Md5::digest(input).to_vec();
    let alternate = md5(&[password, salt, password].concat());
    let mut input =
        [password, prefix.as_bytes(), salt, &repeated(&alternate, password.len())].concat();
    let first = password.first().copied().unwrap_or_default();
    input.extend(bits(password.len()).map(|is_set| if is_set { 0 } else { first }));
    let sum = (0..MD5_ROUNDS).fold(md5(&input), |sum, round| {
        let mut parts = [&sum[..], salt, password, password];
        if round % 3 == 0 {
            parts[1] = &[];
        }
        if round % 7 == 0 {
            parts[2] = &[];
        }
        if round % 2 == 1 {
            parts.swap(0, 3);
        }
        md5(&parts.concat())
    });
    encode(&sum, &[0, 6, 12, 1, 7, 13, 2, 8, 14, 3, 9, 15, 4, 10, 5, 11])
}

/// The text form of a SHA-crypt digest. The verifier of `sha-crypt` would do this too, but rejects
/// salts with characters that `openssl passwd` allows.
fn encode_sha2(sum: &[u8]) -> Vec<u8> {
    // Each group takes one byte from each third of the digest, in a rotating order.
    let third = sum.len() / 3;
    let is_sha256 = sum.len() == BLOCK_SIZE_SHA256;
    let group = |index: usize| {
        let mut group = [index, index + third, index + 2 * third];
        group.rotate_left(if is_sha256 { 2 * index % 3 } else { index % 3 });
        group
    };
    let order: Vec<_> = (0..third).flat_map(group).chain((3 * third..sum.len()).rev()).collect();
    encode(sum, &order)
}

fn repeated(bytes: &[u8], length: usize) -> Vec<u8> {
    bytes.iter().copied().cycle().take(length).collect()
}

/// The bits of a number, from the lowest to the highest that is set.
fn bits(number: usize) -> impl Iterator<Item = bool> {
    (0..usize::BITS - number.leading_zeros()).map(move |bit| (number >> bit) & 1 == 1)
}

/// Encodes the bytes in this order, three at a time, with the lowest six bits first.
fn encode(sum: &[u8], order: &[usize]) -> Vec<u8> {
    let group = |indices: &[usize]| {
        let value = indices.iter().fold(0, |value, index| (value << 8) | usize::from(sum[*index]));
        (0..=indices.len()).map(move |digit| ALPHABET[(value >> (6 * digit)) & 63])
    };
    order.chunks(3).flat_map(group).collect()
}
