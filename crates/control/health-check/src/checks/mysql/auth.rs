//! The client side of the authentication plug-ins.
//!
//! The server counts a response of the wrong form as a handshake error, but not a wrong password.
//! So without a password, each plug-in gets a response that it takes for a wrong one.

use aws_lc_rs::digest::{Algorithm, SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPublicEncryptingKey, PublicEncryptingKey};
use evenkeel_tls::PemFile;

use super::ed25519;

pub(super) const NATIVE_PASSWORD: &str = "mysql_native_password";
pub(super) const CACHING_SHA2_PASSWORD: &str = "caching_sha2_password";
const SHA256_PASSWORD: &str = "sha256_password";
const ED25519: &str = "client_ed25519";
const CLEAR_PASSWORD: &str = "mysql_clear_password";
const DIALOG: &str = "dialog";
const PARSEC: &str = "parsec";
/// The length of the nonce of the plug-ins that hash.
const NONCE_BYTES: usize = 20;
/// What `caching_sha2_password` sends after the first response.
const FAST_AUTH_SUCCESS: u8 = 3;
const PERFORM_FULL_AUTH: u8 = 4;

/// One login, in which the server may try several plug-ins.
pub(super) struct Authenticator<'a> {
    password: Option<&'a [u8]>,
    /// Whether the server expects passwords in clear text: over TLS or a unix socket.
    is_secure: bool,
    plugin: String,
    nonce: Vec<u8>,
    /// Why a plug-in did not get the password.
    pub(super) obstacle: Option<String>,
}

impl<'a> Authenticator<'a> {
    pub(super) fn new(password: Option<&'a [u8]>, is_secure: bool) -> Self {
        Self { password, is_secure, plugin: String::new(), nonce: Vec::new(), obstacle: None }
    }

    /// The first response to a plug-in.
    pub(super) fn start(&mut self, plugin: &str, challenge: &[u8]) -> Vec<u8> {
        plugin.clone_into(&mut self.plugin);
        self.nonce = challenge.iter().copied().take(NONCE_BYTES).collect();
        let Some(password) = self.password else { return wrong_password(plugin) };
        match plugin {
            NATIVE_PASSWORD => {
                let sha1 = &SHA1_FOR_LEGACY_USE_ONLY;
                scramble(sha1, password, |hash| [&self.nonce[..], hash].concat())
            }
            CACHING_SHA2_PASSWORD => {
                scramble(&SHA256, password, |hash| [hash, &self.nonce[..]].concat())
            }
            ED25519 => ed25519::sign(password, challenge),
            SHA256_PASSWORD | CLEAR_PASSWORD | DIALOG if self.is_secure => terminated(password),
            // Requests the public key.
            SHA256_PASSWORD => vec![1],
            _ => {
                let needs_tls = matches!(plugin, CLEAR_PASSWORD | DIALOG);
                let why = if needs_tls { "needs TLS" } else { "probes do not support" };
                self.obstacle = Some(format!("it asks for the plug-in {plugin:?}, which {why}"));
                wrong_password(plugin)
            }
        }
    }

    /// The response to further data of the current plug-in, if it needs one.
    pub(super) fn handle_data(&self, data: &[u8]) -> Option<Vec<u8>> {
        let response = match (self.plugin.as_str(), data, self.password) {
            (CACHING_SHA2_PASSWORD, [FAST_AUTH_SUCCESS], _) => return None,
            (CACHING_SHA2_PASSWORD | DIALOG, _, Some(password)) if self.is_secure => {
                Some(terminated(password))
            }
            // Requests the public key.
            (CACHING_SHA2_PASSWORD, [PERFORM_FULL_AUTH], Some(_)) => Some(vec![2]),
            (CACHING_SHA2_PASSWORD | SHA256_PASSWORD, key, Some(password)) => {
                encrypt(key, &xor(&terminated(password), &self.nonce))
            }
            _ => None,
        };
        Some(response.unwrap_or_else(|| wrong_password(&self.plugin)))
    }
}

fn wrong_password(plugin: &str) -> Vec<u8> {
    match plugin {
        // Any other length is a handshake error.
        ED25519 => vec![0; ed25519::SIGNATURE_BYTES],
        // `parsec` counts a wrong signature as a handshake error, but not a first response that it
        // does not expect.
        SHA256_PASSWORD | CLEAR_PASSWORD | DIALOG | PARSEC => vec![0],
        _ => Vec::new(),
    }
}

/// `H(password) XOR H(salted(H(H(password))))`.
fn scramble(
    algorithm: &'static Algorithm,
    password: &[u8],
    salted: impl FnOnce(&[u8]) -> Vec<u8>,
) -> Vec<u8> {
    let once = digest(algorithm, password);
    let twice = digest(algorithm, once.as_ref());
    xor(once.as_ref(), digest(algorithm, &salted(twice.as_ref())).as_ref())
}

/// Repeats `mask` as needed.
fn xor(bytes: &[u8], mask: &[u8]) -> Vec<u8> {
    bytes.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect()
}

fn terminated(password: &[u8]) -> Vec<u8> {
    [password, &[0]].concat()
}

/// RSA-OAEP with the server's public key; `None` if the key is unusable.
fn encrypt(pem: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
    let keys = PemFile::parse(pem).ok()?.public_keys().ok()?;
    let key = PublicEncryptingKey::from_der(keys.first()?).ok()?;
    let key = OaepPublicEncryptingKey::new(key).ok()?;
    let mut encrypted = vec![0; key.ciphertext_size()];
    Some(key.encrypt(&OAEP_SHA1_MGF1SHA1, plain, &mut encrypted, None).ok()?.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLUGINS: [&str; 8] = [
        NATIVE_PASSWORD,
        CACHING_SHA2_PASSWORD,
        SHA256_PASSWORD,
        ED25519,
        CLEAR_PASSWORD,
        DIALOG,
        PARSEC,
        "auth_gssapi_client",
    ];

    #[test]
    fn without_a_password_each_plugin_gets_a_response_of_its_form() {
        let length = |plugin| Authenticator::new(None, false).start(plugin, &[7; 32]).len();
        assert_eq!(PLUGINS.map(length), [0, 0, 1, 64, 1, 1, 1, 0]);
    }

    #[test]
    fn the_password_is_never_sent_in_clear_text_without_tls() {
        for plugin in PLUGINS {
            for challenge in [&[][..], &[0; 20], &[7; 32]] {
                let mut login = Authenticator::new(Some(b"sesame"), false);
                let mut sent = login.start(plugin, challenge);
                for data in [&[PERFORM_FULL_AUTH][..], b"\x04Password: ", b"no key", b""] {
                    sent.extend(login.handle_data(data).unwrap());
                }
                assert!(!sent.windows(6).any(|bytes| bytes == b"sesame"), "{plugin}");
            }
        }
    }

    #[test]
    fn a_plugin_that_cannot_get_the_password_is_named() {
        let obstacle = |plugin, is_secure| {
            let mut login = Authenticator::new(Some(b"sesame"), is_secure);
            login.start(plugin, &[]);
            login.obstacle
        };
        assert_eq!(obstacle(DIALOG, true), None);
        assert!(obstacle(DIALOG, false).unwrap().ends_with("\"dialog\", which needs TLS"));
        assert!(obstacle(PARSEC, true).unwrap().ends_with("which probes do not support"));
    }
}
