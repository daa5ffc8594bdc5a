//! One key of a key set (RFC 7517 §4, RFC 7518 §6).
//!
//! Issuers often deviate from the prescribed encoding of numbers. Unlike a token, a key need not
//! have exactly one spelling, so those deviations are accepted.

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rsa::PublicKeyComponents;
use data_encoding::BASE64URL_NOPAD;
use serde_json::Value;
use x509_parser::parse_x509_certificate;

use super::algorithm::Algorithm;

/// The most characters of a key's member that a message repeats.
const MAX_QUOTED_CHARS: usize = 64;

/// A decoded key for signatures.
pub(super) struct Jwk<'j> {
    /// `kid`.
    pub(super) id: Option<&'j str>,
    /// `alg`: the only algorithm that it may be used with.
    pub(super) algorithm: Option<Algorithm>,
    pub(super) is_secret: bool,
    /// A secret, a public key in DER, or a point of a curve.
    pub(super) bytes: Vec<u8>,
}

impl<'j> Jwk<'j> {
    /// The error says why the key cannot be used, and contains no key material.
    pub(super) fn read(key: &'j Value) -> Result<Self, String> {
        // Some issuers write an empty string for a member that is not set.
        let text = |name: &str| key.get(name)?.as_str().filter(|text| !text.is_empty());
        if let Some(purpose) = text("use").filter(|purpose| *purpose != "sig") {
            return Err(format!("it is not for signatures: `use` is {}", quoted(purpose)));
        }
        let parse = |name: &str| name.parse::<Algorithm>().map_err(|_| unsupported("alg", name));
        let algorithm = text("alg").map(parse).transpose()?;
        let kind = text("kty").ok_or("it has no `kty`")?;
        let has_only_certificate = key["x5c"].is_array() && text("n").or(text("x")).is_none();
        let bytes = match (kind, text("crv")) {
            ("RSA" | "EC" | "OKP", _) if has_only_certificate => certificate_key(key)?,
            ("RSA", _) => {
                let components = PublicKeyComponents { n: number(key, "n")?, e: number(key, "e")? };
                let der = components.as_der().map_err(|_| "`n` and `e` are not an RSA key")?;
                der.as_ref().to_vec()
            }
            ("EC", Some("P-256")) => point(key, 32)?,
            ("EC", Some("P-384")) => point(key, 48)?,
            ("EC", Some("P-521")) => point(key, 66)?,
            ("OKP", Some("Ed25519")) => coordinate(key, "x", 32)?,
            ("oct", _) => decoded(key, "k")?,
            ("EC" | "OKP", Some(curve)) => return Err(unsupported("crv", curve)),
            ("EC" | "OKP", None) => return Err("it has no `crv`".to_owned()),
            _ => return Err(unsupported("kty", kind)),
        };
        Ok(Self { id: text("kid"), algorithm, is_secret: kind == "oct", bytes })
    }
}

/// How messages refer to the key at this index.
pub(super) fn label(key: &Value, index: usize) -> String {
    match key.get("kid").and_then(Value::as_str) {
        Some(id) => format!("key {}", quoted(id)),
        None => format!("key number {}", index + 1),
    }
}

fn unsupported(member: &str, value: &str) -> String {
    format!("`{member}` is {}, which is not supported", quoted(value))
}

fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(MAX_QUOTED_CHARS).collect::<String>())
}

/// The key of the first certificate in `x5c`. The key set itself is trusted, so the chain and the
/// dates are not checked.
fn certificate_key(key: &Value) -> Result<Vec<u8>, String> {
    let der = base64(key["x5c"][0].as_str().unwrap_or_default(), "x5c")?;
    let (_, leaf) = parse_x509_certificate(&der).map_err(|_| "`x5c` has no certificate")?;
    Ok(leaf.public_key().raw.to_vec())
}

fn decoded(key: &Value, name: &str) -> Result<Vec<u8>, String> {
    base64(key[name].as_str().ok_or_else(|| format!("it has no `{name}`"))?, name)
}

/// A member in either Base64 alphabet, with or without padding and line breaks.
fn base64(text: &str, name: &str) -> Result<Vec<u8>, String> {
    let compact: String = text.split_ascii_whitespace().collect();
    let canonical = compact.trim_end_matches('=').replace('+', "-").replace('/', "_");
    BASE64URL_NOPAD.decode(canonical.as_bytes()).map_err(|_| format!("`{name}` is not Base64"))
}

/// An unsigned integer without leading zeros, such as the sign byte of Java's `BigInteger`.
fn number(key: &Value, name: &str) -> Result<Vec<u8>, String> {
    Ok(decoded(key, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// A number of exactly `size` bytes, whether the issuer has added leading zeros or removed them.
fn coordinate(key: &Value, name: &str, size: usize) -> Result<Vec<u8>, String> {
    let digits = number(key, name)?;
    let zeros = size.checked_sub(digits.len()).filter(|_| !digits.is_empty());
    let zeros = zeros.ok_or_else(|| format!("`{name}` has the wrong size for `crv`"))?;
    Ok([vec![0; zeros], digits].concat())
}

/// An uncompressed point (SEC 1 §2.3.3).
fn point(key: &Value, size: usize) -> Result<Vec<u8>, String> {
    Ok([vec![4], coordinate(key, "x", size)?, coordinate(key, "y", size)?].concat())
}
