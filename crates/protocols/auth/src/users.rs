//! The file of users, as `htpasswd` writes it: a line `NAME:HASH` or `NAME:HASH:COMMENT` for each.

mod crypt;

use std::collections::BTreeMap;
use std::fmt;

use argon2::{Argon2, PasswordVerifier};
use aws_lc_rs::digest::{Digest, SHA256, digest};

use crypt::CryptHash;

/// The most that bcrypt may cost, as a power of two: two seconds or so.
const MAX_BCRYPT_COST: u32 = 15;
/// The most memory that Argon2 may use, in KiB.
const MAX_ARGON2_KIB: u32 = 256 << 10;

/// Some tools give each hash a slightly different cost, and a failure must not compute them all.
const MAX_DECOYS: usize = 4;

/// Users with the hashes of their passwords.
#[derive(Clone)]
pub struct Users {
    hashes: BTreeMap<Box<str>, Box<str>>,
    /// The SHA-256 of `hashes`. A reload compares the users once for each route that has them.
    digest: Digest,
}

/// What is wrong with a user file. Contains no hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsersFileError {
    /// Counted from 1.
    pub line: usize,
    /// In an operator's terms.
    pub what: &'static str,
}

impl Users {
    /// Reads a file of users. Empty lines and comments (`#`) are skipped.
    ///
    /// # Errors
    /// If a line is malformed, a name is there twice, or a hash is not supported or too expensive.
    pub fn parse(text: &str) -> Result<Self, UsersFileError> {
        let mut hashes = BTreeMap::new();
        for (index, line) in text.lines().flat_map(|line| line.split('\r')).enumerate() {
            let bad = |what| UsersFileError { line: index + 1, what };
            // Concatenated files have byte order marks in the middle.
            let line = line.trim_start_matches('\u{feff}').trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, rest) = line.split_once(':').ok_or_else(|| bad("it is not NAME:HASH"))?;
            if name.is_empty() || name.trim() != name || name.chars().any(char::is_control) {
                return Err(bad(
                    "the name is empty, or has spaces or control characters around it",
                ));
            }
            let mut fields = rest.split(':').map(str::trim);
            let hash = fields.next().unwrap_or_default();
            if fields.any(|comment| check(comment).is_ok()) {
                return Err(bad("it has two hashes; a line break is probably missing"));
            }
            check(hash).map_err(bad)?;
            if hashes.insert(name.into(), hash.into()).is_some() {
                return Err(bad("this user is listed twice"));
            }
        }
        Ok(Self::new(hashes))
    }

    fn new(hashes: BTreeMap<Box<str>, Box<str>>) -> Self {
        // No name has a colon, and no hash has a line break.
        let lines: String =
            hashes.iter().flat_map(|(name, hash)| [&**name, ":", &**hash, "\n"]).collect();
        Self { hashes, digest: digest(&SHA256, lines.as_bytes()) }
    }

    /// The users whose hashes are based on MD5 or SHA-1, in alphabetical order.
    pub fn with_weak_hashes(&self) -> impl Iterator<Item = &str> {
        let is_weak =
            |hash: &str| matches!(CryptHash::parse(hash), Some(Ok(hash)) if hash.is_weak());
        self.hashes.iter().filter(move |(_, hash)| is_weak(hash)).map(|(name, _)| &**name)
    }

    /// Each name with the hash of its password, in alphabetical order.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.hashes.iter().map(|(name, hash)| (&**name, &**hash))
    }

    /// Whether there are no users.
    pub fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// The number of users.
    pub fn len(&self) -> usize {
        self.hashes.len()
    }

    /// Whether there is such a user.
    pub fn has(&self, name: &str) -> bool {
        self.hashes.contains_key(name)
    }

    /// The hash of a user's password.
    pub fn hash_of(&self, name: &str) -> Option<&str> {
        self.hashes.get(name).map(|hash| &**hash)
    }

    /// Verifies a password, which takes some 50 milliseconds. Every failure takes the same time, so
    /// that timing does not reveal which users exist.
    pub fn verify(&self, name: &str, password: &[u8]) -> bool {
        let own = self.hash_of(name);
        if own.is_some_and(|hash| password_matches(password, hash)) {
            return true;
        }

        for hash in self.decoys(own) {
            std::hint::black_box(password_matches(password, hash));
        }
        false
    }

    /// One hash for each algorithm and cost in the file, except for that of `own`.
    fn decoys(&self, own: Option<&str>) -> Vec<&str> {
        let mut by_cost = BTreeMap::new();
        for hash in self.hashes.values() {
            if by_cost.len() < MAX_DECOYS {
                by_cost.entry(cost_of(hash)).or_insert(&**hash);
            }
        }
        if let Some(own) = own {
            by_cost.remove(cost_of(own));
        }
        by_cost.into_values().collect()
    }
}

impl Default for Users {
    fn default() -> Self {
        Self::new(BTreeMap::new())
    }
}

impl PartialEq for Users {
    fn eq(&self, other: &Self) -> bool {
        self.digest.as_ref() == other.digest.as_ref()
    }
}

impl Eq for Users {}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Users({})", self.hashes.len())
    }
}

/// A new bcrypt hash; `None` if the password is empty, or longer than the 72 bytes that bcrypt reads.
pub fn hash_password(password: &str, salt: [u8; 16]) -> Option<String> {
    const COST: u32 = 10;

    if !(1..=72).contains(&password.len()) {
        return None;
    }
    bcrypt::hash_with_salt(password, COST, salt).ok().map(|parts| parts.to_string())
}

/// The start of a hash, which names its algorithm and its cost.
fn cost_of(hash: &str) -> &str {
    // The last field of bcrypt has both the salt and the result.
    let own_fields = if is_bcrypt(hash) { 1 } else { 2 };
    hash.rmatch_indices('$').nth(own_fields - 1).map_or("", |(at, _)| &hash[..at])
}

fn is_bcrypt(hash: &str) -> bool {
    ["$2a$", "$2b$", "$2x$", "$2y$"].iter().any(|kind| hash.starts_with(kind))
}

fn check(hash: &str) -> Result<(), &'static str> {
    if is_bcrypt(hash) {
        let parts: bcrypt::HashParts = hash.parse().map_err(|_| "the hash is not complete")?;
        return if parts.get_cost() > MAX_BCRYPT_COST {
            Err("the cost of the hash is above 15")
        } else {
            Ok(())
        };
    }
    if let Some(parsed) = CryptHash::parse(hash) {
        return parsed.map(drop);
    }
    if !hash.starts_with("$argon2") {
        return Err(why_unsupported(hash));
    }
    let parsed = argon2::PasswordHash::new(hash).map_err(|_| "the hash is not complete")?;
    match argon2::Params::try_from(&parsed) {
        Ok(params) if params.m_cost() <= MAX_ARGON2_KIB && params.t_cost() <= 10 => Ok(()),
        Ok(_) => Err("the hash needs more than 256 MiB or 10 iterations"),
        Err(_) => Err("the hash has invalid parameters"),
    }
}

fn why_unsupported(hash: &str) -> &'static str {
    let is_crypt_char = |byte: u8| byte.is_ascii_alphanumeric() || b"./".contains(&byte);
    match hash.as_bytes() {
        [] => "the hash is missing",
        [b'$', b'$', ..] => "each `$` of the hash is doubled, which only Docker Compose needs",
        [b'!' | b'*', ..] => "the account is locked; begin the line with `#` to disable it",
        [b'$' | b'{', ..] if !hash.starts_with("{PLAIN}") => {
            "the hash is none of bcrypt, Argon2, SHA-crypt, apr1 and SHA-1"
        }
        _ if hash.len() == 13 && hash.bytes().all(is_crypt_char) => {
            "DES crypt (`htpasswd -d`) is not supported, because it ignores all but 8 characters"
        }
        _ => "this is not a hash; plain passwords and `htdigest` files are not supported",
    }
}

fn password_matches(password: &[u8], hash: &str) -> bool {
    if let Some(parsed) = CryptHash::parse(hash) {
        return parsed.is_ok_and(|hash| hash.matches(password));
    }
    if is_bcrypt(hash) {
        return bcrypt::verify(password, hash).unwrap_or(false);
    }
    argon2::PasswordHash::new(hash)
        .is_ok_and(|hash| Argon2::default().verify_password(password, &hash).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `secret`, with the lowest costs, by htpasswd and argon2.
    const BCRYPT: &str = "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";
    const ARGON2: &str = "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHRzYWx0c2FsdA$fIbdC2xakJ6cNlONBQKde0ZQtJof49m9l+7mj3O30mA";

    #[test]
    fn passwords_are_verified() {
        let users = Users::parse(&format!("# staff\nanna:{BCRYPT}\n\notto:{ARGON2}\n")).unwrap();
        for name in ["anna", "otto"] {
            assert!(users.has(name) && users.verify(name, b"secret"), "{name}");
            assert!(!users.verify(name, b"Secret") && !users.verify(name, b""), "{name}");
        }
        assert!(!users.has("eve") && !users.verify("eve", b"secret"));
        assert!(!Users::default().verify("anna", b"secret") && Users::default().is_empty());
        assert_eq!(format!("{users:?}"), "Users(2)");
    }

    #[test]
    fn every_failure_computes_one_hash_of_each_cost() {
        let costly = BCRYPT.replace("$04$", "$12$");
        let users =
            format!("a:{BCRYPT}\nb:{ARGON2}\nc:{costly}\nd:{}", BCRYPT.replace("abc", "cba"));
        let users = Users::parse(&users).unwrap();

        for name in ["a", "b", "c", "d", "unknown"] {
            let own = users.hash_of(name);
            let mut costs: Vec<_> = users.decoys(own).into_iter().chain(own).map(cost_of).collect();
            costs.sort_unstable();
            assert_eq!(costs, ["$2y$04", "$2y$12", "$argon2id$v=19$m=8,t=1,p=1"], "{name}");
        }
    }

    /// The hashes were made with `openssl passwd` and Python.
    #[test]
    fn the_other_hashes_of_htpasswd_are_verified() {
        let long = "a password that is longer than sixty-four bytes, which is the size of SHA-512";
        for (hash, password, is_weak) in [
            ("$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0", "secret", true),
            ("$apr1$ab$HtOVeBreEKSWwKxqZRfb4/", long, true),
            ("$1$saltsalt$9xy1btjgzLYfb7hivXtC//", "secret", true),
            ("{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=", "secret", true),
            ("{SSHA}gVK8WC9YyFT1gMsQHTGCgT3sSv5zYWx0", "secret", true),
            ("$5$saltsalt$0IyaXrmV7.sGNS6tirgqHLqX/G.FBvgkYA.lpPdS5sA", "secret", false),
            ("$5$my_salt@$lQuXNx6MoY/yqzgTPyt7lj..0zIanGBQeEOiRqYVE4A", "secret", false),
            ("$5$ab$8cj4tTTKk8Scl0N8o47GgEU9ApfNMHSsDvcwIuGv7l9", long, false),
            (
                "$6$ab$nNdFfZP3MF91MPd5SzT.no8E2BbzWIeSeIRpq23DyXfkPL8bd2STzgNeHfmQ9QdCQViP7SqKZVHyVX.ZVUSyZ/",
                long,
                false,
            ),
            (
                "$6$rounds=1000$0123456789abcdef$mcCDk6dNL5N0ijt8G9cMeU.2SLHUPRvQks/S0b3xWPKwxC/ouwbeCpt1WQloVhjazWF95X44lzjAj904IpNm1/",
                "secret",
                false,
            ),
        ] {
            let users = Users::parse(&format!("anna:{hash}")).unwrap();
            assert!(users.verify("anna", password.as_bytes()), "{hash}");
            assert!(!users.verify("anna", b"Secret") && !users.verify("anna", b""), "{hash}");
            assert!(!users.verify("eve", password.as_bytes()), "{hash}");
            assert_eq!(users.with_weak_hashes().count(), usize::from(is_weak), "{hash}");
        }
    }

    #[test]
    fn no_user_is_lost_to_comments_or_line_ends() {
        for end in ["\n", "\r\n", "\r", " \n\u{feff}"] {
            let text = format!("# staff{end}anna:{BCRYPT}:Anna: sales{end}otto: {ARGON2}:{end}");
            let users = Users::parse(&text).unwrap();
            assert!(users.verify("anna", b"secret") && users.verify("otto", b"secret"), "{end:?}");
        }
    }

    #[test]
    fn errors_name_their_line() {
        for (text, line, what) in [
            ("anna", 1, "NAME:HASH"),
            ("\n:x", 2, "name is empty"),
            ("anna:secret", 1, "plain passwords"),
            ("anna:{PLAIN}secret", 1, "plain passwords"),
            ("anna:realm:5ebe2294ecd0e0f08eab7690d2a6ee69", 1, "htdigest"),
            ("anna:", 1, "missing"),
            ("anna:abNANd1rDfiNc", 1, "DES crypt"),
            ("anna:$y$j9T$salt$hash", 1, "none of bcrypt"),
            ("anna:$$apr1$$x$$y", 1, "doubled"),
            (&format!("anna:!{BCRYPT}"), 1, "locked"),
            (&format!("anna:{BCRYPT}:Anna Smithotto:{BCRYPT}"), 1, "line break"),
            ("anna:$apr1$x$y", 1, "not complete"),
            ("anna:{SHA}AAAA", 1, "not complete"),
            ("anna:$6$rounds=999999999$x$y", 1, "rounds"),
            ("anna:$2y$04$short", 1, "not complete"),
            ("anna:$argon2id$v=19$x", 1, "not complete"),
            (&format!("a:{BCRYPT}\na:{BCRYPT}"), 2, "twice"),
            (&format!("a:{}", BCRYPT.replace("$04$", "$31$")), 1, "above 15"),
        ] {
            let bad = Users::parse(text).unwrap_err();
            assert!(bad.line == line && bad.what.contains(what), "{text}: {bad:?}");
        }
    }

    #[test]
    fn users_are_equal_if_they_have_the_same_names_and_hashes() {
        let [one, other] = [[1; 16], [2; 16]].map(|salt| crate::hash_password("a", salt).unwrap());
        let users = |text: String| Users::parse(&text).unwrap();
        let both = users(format!("a:{one}\nb:{other}"));

        assert_eq!(both, users(format!("# A comment.\nb:{other}:Ben\na:{one}")));
        assert_ne!(both, users(format!("a:{other}\nb:{one}")));
        assert_ne!(both, users(format!("a:{one}\nc:{other}")));
        assert_ne!(both, users(format!("a:{one}")));
        assert_eq!(Users::default(), users(String::new()));
    }
}
