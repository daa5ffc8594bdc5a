//! The puzzle of a challenge, and the pass that its solution earns.
//!
//! Both are `VERSION ‖ time ‖ id ‖ tag` in base64url, with different tags. Nothing is stored: a solution
//! always yields the pass with the time and the ID of its puzzle, so using it twice gains nothing.
//!
//! A solution is `PUZZLE.A.B.C.D`, with rising numbers. For each of them, PBKDF2-SHA-256 with the puzzle
//! as the password and the number as the salt begins with [`ZERO_BITS`] zeros. Browsers compute PBKDF2
//! about as fast as native code, and several numbers make the time of the search predictable.

use std::fmt;
use std::num::NonZeroU32;

use aws_lc_rs::{constant_time, hmac, pbkdf2};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};

use crate::login::SealingKeys;

/// A wrong solution costs us one hash of this many iterations, which is less than a TLS handshake.
pub const ITERATIONS: NonZeroU32 = NonZeroU32::new(500).unwrap();
/// With [`NUMBERS`], a browser needs a million iterations on average.
pub const ZERO_BITS: u32 = 9;
/// How many numbers a solution has.
pub const NUMBERS: usize = 4;
/// How long a pass is valid, in seconds.
pub const PASS_LIFETIME_S: i64 = 7 * 24 * 3_600;

/// A tab in the background may be slowed down, or a phone locked.
const PUZZLE_LIFETIME_S: i64 = 3_600;
const VERSION: u8 = 1;
const BODY_BYTES: usize = 17;
const TAG_BYTES: usize = 16;

/// Signs puzzles and passes.
#[derive(Clone)]
pub struct PassKey {
    key: hmac::Key,
    fingerprint: String,
}

/// Where and when a puzzle or a pass is used.
#[derive(Debug, Clone, Copy)]
pub struct Context {
    /// A hash of the host name.
    pub host: u64,
    /// Seconds since the Unix epoch.
    pub now_s: i64,
}

/// A valid pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pass([u8; BODY_BYTES]);

#[derive(Debug, Clone, Copy)]
enum Purpose {
    Puzzle = 1,
    Pass = 2,
    Id = 3,
}

impl PassKey {
    /// The key that belongs to a secret.
    pub fn new(secret: &[u8]) -> Self {
        let of_secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let key = hmac::sign(&of_secret, b"evenkeel challenge");
        let fingerprint = hmac::sign(&of_secret, b"evenkeel challenge fingerprint");

        Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, key.as_ref()),
            fingerprint: HEXLOWER.encode(&fingerprint.as_ref()[..4]),
        }
    }

    /// Eight hexadecimal digits, which tell keys apart.
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Keys from the same secret, for logins with passwords. `None` only if the cipher fails.
    pub fn sealing_keys(&self) -> Option<SealingKeys> {
        let secret = hmac::sign(&self.key, b"evenkeel login");
        SealingKeys::for_users(&[HEXLOWER.encode(secret.as_ref())])
    }

    /// A new puzzle, which does not reveal `random`.
    pub fn puzzle(&self, context: Context, random: u64) -> String {
        let id = self.tag(Purpose::Id, context, &random.to_be_bytes());

        let mut body = [VERSION; BODY_BYTES];
        body[1..9].copy_from_slice(&context.now_s.to_be_bytes());
        body[9..].copy_from_slice(&id[..8]);
        self.sign(Purpose::Puzzle, context, &body)
    }

    /// The text of the pass that a solution earns; `None` if the solution is wrong or too old.
    pub fn redeem(&self, solution: &[u8], context: Context) -> Option<String> {
        let mut parts = str::from_utf8(solution).ok()?.split('.');
        let puzzle = parts.next()?;
        let body = self.open(Purpose::Puzzle, puzzle.as_bytes(), context)?;

        let numbers: Option<Vec<u32>> = parts.map(|part| part.parse().ok()).collect();
        let numbers = numbers?;
        let is_right = numbers.len() == NUMBERS
            && numbers.is_sorted_by(|earlier, later| earlier < later)
            && numbers.iter().all(|number| solves(puzzle, *number));

        is_right.then(|| self.sign(Purpose::Pass, context, &body))
    }

    /// The pass with this text; `None` if it is not ours, or has expired.
    pub fn verify(&self, text: &[u8], context: Context) -> Option<Pass> {
        self.open(Purpose::Pass, text, context).map(Pass)
    }

    fn sign(&self, purpose: Purpose, context: Context, body: &[u8]) -> String {
        BASE64URL_NOPAD.encode(&[body, &self.tag(purpose, context, body)].concat())
    }

    fn open(&self, purpose: Purpose, text: &[u8], context: Context) -> Option<[u8; BODY_BYTES]> {
        let mut bytes = [0; BODY_BYTES + TAG_BYTES];
        if text.len() != BASE64URL_NOPAD.encode_len(bytes.len()) {
            return None;
        }
        BASE64URL_NOPAD.decode_mut(text, &mut bytes).ok()?;

        let (body, tag) = bytes.split_first_chunk::<BODY_BYTES>()?;
        constant_time::verify_slices_are_equal(tag, &self.tag(purpose, context, body)).ok()?;

        // The time may be ahead of ours, if another node has issued it.
        let issued_s = i64::from_be_bytes(*body.strip_prefix(&[VERSION])?.first_chunk()?);
        let lifetime_s = match purpose {
            Purpose::Pass => PASS_LIFETIME_S,
            Purpose::Puzzle | Purpose::Id => PUZZLE_LIFETIME_S,
        };
        (context.now_s.saturating_sub(issued_s) < lifetime_s).then_some(*body)
    }

    fn tag(&self, purpose: Purpose, context: Context, body: &[u8]) -> [u8; TAG_BYTES] {
        let mut signer = hmac::Context::with_key(&self.key);
        signer.update(&[purpose as u8]);
        signer.update(&context.host.to_be_bytes());
        signer.update(body);

        let mut tag = [0; TAG_BYTES];
        tag.copy_from_slice(&signer.sign().as_ref()[..TAG_BYTES]);
        tag
    }
}

impl Pass {
    /// What tells this pass from all others.
    pub fn id(&self) -> &[u8] {
        &self.0
    }
}

impl PartialEq for PassKey {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl Eq for PassKey {}

impl fmt::Debug for PassKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PassKey(…)")
    }
}

/// Whether a number may be part of the solution of a puzzle.
pub fn solves(puzzle: &str, number: u32) -> bool {
    let salt = number.to_string();
    let mut hash = [0; 4];
    let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
    pbkdf2::derive(algorithm, ITERATIONS, salt.as_bytes(), puzzle.as_bytes(), &mut hash);

    u32::from_be_bytes(hash).leading_zeros() >= ZERO_BITS
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: Context = Context { host: 1, now_s: 1_800_000_000 };

    fn later(seconds: i64) -> Context {
        Context { now_s: HERE.now_s + seconds, ..HERE }
    }

    fn solution(puzzle: &str, numbers: &[u32]) -> Vec<u8> {
        numbers.iter().fold(puzzle.to_owned(), |text, number| format!("{text}.{number}")).into()
    }

    #[test]
    fn only_the_right_solution_earns_a_pass_and_only_for_its_key_host_and_time() {
        let key = PassKey::new(b"secret");
        let puzzle = key.puzzle(HERE, 7);
        let found: Vec<_> = (0..).filter(|number| solves(&puzzle, *number)).take(4).collect();
        let [a, b, c, d] = found[..] else { panic!() };

        for wrong in [&[][..], &[a, b, c], &[a, a, a, a], &[d, c, b, a], &[a, b, c, d + 1]] {
            assert_eq!(key.redeem(&solution(&puzzle, wrong), HERE), None, "{wrong:?}");
        }

        let right = solution(&puzzle, &found);
        let pass = key.redeem(&right, HERE).unwrap();
        assert_eq!(key.redeem(&right, later(PUZZLE_LIFETIME_S - 1)).unwrap(), pass);
        assert_eq!(key.redeem(&right, later(PUZZLE_LIFETIME_S)), None);
        assert_eq!(key.redeem(&right, Context { host: 2, ..HERE }), None);
        assert_eq!(key.redeem(&solution(&pass, &found), HERE), None);

        let is_valid = |key: &PassKey, text: &str, at| key.verify(text.as_bytes(), at).is_some();
        assert!(is_valid(&key, &pass, later(-60)));
        assert!(is_valid(&key, &pass, later(PASS_LIFETIME_S - 1)));
        assert!(!is_valid(&key, &pass, later(PASS_LIFETIME_S)));
        assert!(!is_valid(&key, &pass, Context { host: 2, ..HERE }));
        assert!(!is_valid(&PassKey::new(b"other"), &pass, HERE));
        assert!(!is_valid(&key, &puzzle, HERE));

        for position in 0..pass.len() {
            let mut changed = pass.clone().into_bytes();
            changed[position] = if changed[position] == b'A' { b'B' } else { b'A' };
            assert_eq!(key.verify(&changed, HERE), None, "{position}");
        }
    }
}
