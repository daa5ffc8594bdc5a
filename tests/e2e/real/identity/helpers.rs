//! Keys and tokens that OpenSSL makes.

use evenkeel_testkit::TempDir;
use serde_json::{Value, json};

use crate::real::helpers::{run_ok, run_with, stdout_of};

/// An Ed25519 key with a self-signed certificate.
pub(super) struct SigningKey {
    dir: TempDir,
    pub(super) certificate: String,
}

impl SigningKey {
    pub(super) fn new() -> Self {
        let dir = TempDir::new();
        let args = dir.expand("req -x509 -newkey ed25519 -nodes -subj /CN=id -keyout {dir}/key");
        let certificate = run_ok("openssl", &args.split(' ').collect::<Vec<_>>()) + "\n";
        Self { dir, certificate }
    }

    pub(super) fn jwk(&self) -> Value {
        let der = self.openssl("pkey -in {dir}/key -pubout -outform DER");
        json!({"kty": "OKP", "crv": "Ed25519", "x": base64url(&der[der.len() - 32..])})
    }

    /// A token that is valid until the year 2100.
    pub(super) fn sign(&self, header: &Value, mut claims: Value) -> String {
        claims["exp"] = 4_102_444_800_u64.into();
        let signed = [header, &claims].map(|part| base64url(part.to_string().as_bytes())).join(".");
        self.dir.write("signed", &signed);
        let signature = self.openssl("pkeyutl -sign -rawin -inkey {dir}/key -in {dir}/signed");
        format!("{signed}.{}", base64url(&signature))
    }

    fn openssl(&self, args: &str) -> Vec<u8> {
        run_with("openssl", &self.dir.expand(args).split(' ').collect::<Vec<_>>(), b"").stdout
    }
}

fn base64url(bytes: &[u8]) -> String {
    let text = stdout_of(&run_with("openssl", &["base64", "-A"], bytes));
    text.trim().trim_end_matches('=').replace('+', "-").replace('/', "_")
}
