//! The PEM reader (RFC 7468) for certificates, keys and revocation lists.
//!
//! A boundary is recognised anywhere in a line, because `cat` joins files that lack a final line
//! break, and variables and YAML indent or flatten them. A block that a reader does not use gets a
//! note, and a file in another format gets the command that converts it.

pub(crate) mod certificates;
pub(crate) mod public_key;
pub(crate) mod write;

use std::borrow::Cow;

use data_encoding::BASE64_NOPAD;
use evenkeel_types::{decode_text, decode_text_lossy};
use rustls::pki_types::PrivateKeyDer;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

/// Longer than any registered label, so that messages quote no arbitrary text.
const MAX_LABEL_BYTES: usize = 40;
/// The most notes about one file.
pub(crate) const MAX_NOTES: usize = 10;

/// Why a file cannot be read as PEM. It quotes no content except labels.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PemError(String);

/// What a block contains, according to its label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PemKind {
    /// An X.509 certificate.
    Certificate,
    /// A private key: PKCS #8, PKCS #1 or SEC 1.
    PrivateKey,
    /// A public key: SubjectPublicKeyInfo or PKCS #1.
    PublicKey,
    /// A certificate revocation list.
    Crl,
    /// Anything else.
    Other,
}

/// The blocks of a file.
#[derive(Debug)]
pub struct PemFile {
    pub(crate) blocks: Vec<Block>,
    /// The lines of `BEGIN` boundaries in comments, and of `END` boundaries without a `BEGIN`.
    stray_lines: Vec<usize>,
}

/// The text from one `BEGIN` boundary to its `END`.
#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) label: String,
    pub(crate) line: usize,
    content: Result<Vec<u8>, Defect>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Defect {
    NoEnd,
    NotBase64,
    Encrypted,
}

/// A `-----BEGIN LABEL-----` or `-----END LABEL-----`.
struct Boundary<'t> {
    is_begin: bool,
    label: &'t str,
    line: usize,
    is_commented: bool,
    /// The offset of the keyword, after the opening dashes.
    start: usize,
    /// The offset after the label, before the closing dashes.
    end: usize,
}

/// The text of a PEM file.
///
/// # Errors
/// If it is in a binary format, such as DER or PKCS #12.
pub fn pem_text(bytes: &[u8]) -> Result<Cow<'_, str>, PemError> {
    let text = decode_text_lossy(bytes);
    if text.contains("--BEGIN ") {
        return Ok(text);
    }
    if let Some(format) = binary_format(bytes) {
        return Err(format.error());
    }
    decode_text(bytes).map_err(|error| PemError(error.to_string()))
}

impl PemFile {
    /// Finds the blocks. A damaged one is an error only for a reader that needs it.
    ///
    /// # Errors
    /// If the file is in a binary format.
    pub fn parse(bytes: &[u8]) -> Result<Self, PemError> {
        let text = pem_text(bytes)?;
        let mut file = Self { blocks: Vec::new(), stray_lines: Vec::new() };
        let mut boundaries = boundaries(&text).into_iter().peekable();
        while let Some(begin) = boundaries.next() {
            let end = boundaries
                .next_if(|end| begin.is_begin && !end.is_begin && end.label == begin.label);
            if !begin.is_begin || begin.is_commented {
                file.stray_lines.push(begin.line);
                continue;
            }
            let body = end.and_then(|end| text.get(begin.end..end.start)).ok_or(Defect::NoEnd);
            let content = match begin.label {
                "ENCRYPTED PRIVATE KEY" => Err(Defect::Encrypted),
                _ => body.and_then(decode_body),
            };
            file.blocks.push(Block { label: begin.label.to_owned(), line: begin.line, content });
        }
        Ok(file)
    }

    /// A note for each block that is of none of these kinds, or in a comment, or has no `BEGIN`.
    pub fn unused(&self, used: &[PemKind]) -> Vec<String> {
        // `openssl ecparam -genkey` writes these before the key, which repeats them.
        let is_unused =
            |block: &&Block| !used.contains(&block.kind()) && block.label != "EC PARAMETERS";
        let blocks = self.blocks.iter().filter(is_unused).map(|block| {
            format!("`BEGIN {}` in line {} is not used here", block.label, block.line)
        });
        let strays = self.stray_lines.iter().map(|line| {
            format!("the block at line {line} is not used: it is commented out, or has no `BEGIN`")
        });
        blocks.chain(strays).take(MAX_NOTES).collect()
    }

    /// Whether it has a block of this kind.
    pub fn has(&self, kind: PemKind) -> bool {
        self.blocks(kind).next().is_some()
    }

    pub(crate) fn blocks(&self, kind: PemKind) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(move |block| block.kind() == kind)
    }

    /// The content of all blocks of a kind.
    ///
    /// # Errors
    /// If one is damaged, or if there is none and the file has something that is often mistaken
    /// for one.
    pub(crate) fn contents(&self, kind: PemKind) -> Result<Vec<&[u8]>, PemError> {
        match self.mistaken_for(kind) {
            Some(error) if !self.has(kind) => Err(error),
            _ => self.blocks(kind).map(Block::der).collect(),
        }
    }

    pub(crate) fn mistaken_for(&self, kind: PemKind) -> Option<PemError> {
        self.blocks.iter().find_map(|block| {
            let format = match (kind, block.label.as_str()) {
                (PemKind::Certificate, "PKCS7") => Format::Pkcs7Pem,
                (PemKind::Certificate, "TRUSTED CERTIFICATE") => Format::TrustedCertificate,
                (PemKind::PrivateKey, "OPENSSH PRIVATE KEY") => Format::OpenSsh,
                (PemKind::Certificate, "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST") => {
                    let what = "it is a certificate request; use the certificate issued for it";
                    return Some(PemError(what.to_owned()));
                }
                _ => return None,
            };
            Some(format.error())
        })
    }
}

impl Block {
    pub(crate) fn kind(&self) -> PemKind {
        match self.label.as_str() {
            "CERTIFICATE" | "X509 CERTIFICATE" => PemKind::Certificate,
            "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" | "ENCRYPTED PRIVATE KEY" => {
                PemKind::PrivateKey
            }
            "PUBLIC KEY" | "RSA PUBLIC KEY" => PemKind::PublicKey,
            "X509 CRL" => PemKind::Crl,
            _ => PemKind::Other,
        }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.content == Err(Defect::Encrypted)
    }

    pub(crate) fn der(&self) -> Result<&[u8], PemError> {
        self.content.as_deref().map_err(|defect| {
            self.error(match defect {
                Defect::NoEnd => "has no matching `END`; the file may be incomplete",
                Defect::NotBase64 => "is damaged: it is not valid Base64",
                Defect::Encrypted => "is encrypted",
            })
        })
    }

    pub(crate) fn error(&self, what: &str) -> PemError {
        PemError(format!("`BEGIN {}` in line {} {what}", self.label, self.line))
    }
}

/// Word processors and mail programs replace runs of hyphens with dashes.
fn is_dash(c: char) -> bool {
    matches!(c, '-' | '\u{2010}'..='\u{2015}')
}

fn boundaries(text: &str) -> Vec<Boundary<'_>> {
    let mut found = Vec::new();
    let mut offset = 0;
    for (index, line) in text.split_inclusive('\n').enumerate() {
        // A carriage return alone also ends a comment.
        for part in line.split_inclusive('\r') {
            let is_commented =
                ["#", ";", "//"].iter().any(|mark| part.trim_start().starts_with(mark));
            for (at, _) in part.match_indices(['B', 'E']) {
                let Some((is_begin, label, length)) = boundary_at(part, at) else { continue };
                let start = offset + at;
                let end = start + length;
                found.push(Boundary { is_begin, label, line: index + 1, is_commented, start, end });
            }
            offset += part.len();
        }
    }
    found
}

/// If a boundary's keyword starts here: whether it is `BEGIN`, the label, and their joint length.
fn boundary_at(line: &str, at: usize) -> Option<(bool, &str, usize)> {
    let (before, rest) = line.split_at_checked(at)?;
    let keyword = ["BEGIN ", "END "].into_iter().find(|keyword| rest.starts_with(keyword))?;
    let rest = &rest[keyword.len()..];
    let is_label = |byte: &u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || *byte == b' ';
    let length = rest.bytes().take(MAX_LABEL_BYTES).take_while(is_label).count();
    let (label, after) = rest.split_at_checked(length)?;
    (before.ends_with(is_dash) && after.starts_with(is_dash))
        .then(|| (keyword == "BEGIN ", label.trim(), keyword.len() + length))
}

fn decode_body(body: &str) -> Result<Vec<u8>, Defect> {
    // The header of a traditional encrypted key (RFC 1421 §4.6.1.1).
    if body.contains(",ENCRYPTED") {
        return Err(Defect::Encrypted);
    }
    // Line breaks stay escaped in text that was copied from JSON.
    let mut digits = body.trim_matches(is_dash).replace("\\n", "").replace("\\r", "");
    digits.retain(|c| !c.is_whitespace());
    BASE64_NOPAD.decode(digits.trim_end_matches('=').as_bytes()).map_err(|_| Defect::NotBase64)
}

/// A format that must be converted first.
#[derive(Clone, Copy)]
enum Format {
    DerCertificate,
    DerCrl,
    DerPrivateKey,
    DerOther,
    Pkcs7Der,
    Pkcs7Pem,
    Pkcs12,
    JavaKeyStore,
    TrustedCertificate,
    OpenSsh,
}

impl Format {
    fn error(self) -> PemError {
        let (name, command) = match self {
            Self::DerCertificate => ("a certificate in DER format", "x509 -inform der"),
            Self::DerCrl => ("a revocation list in DER format", "crl -inform der"),
            Self::DerPrivateKey => ("a private key in DER format", "pkey -inform der"),
            Self::DerOther => ("in DER format, perhaps a public key", "pkey -pubin -inform der"),
            Self::Pkcs7Der => ("a PKCS#7 bundle (.p7b)", "pkcs7 -print_certs -inform der"),
            Self::Pkcs7Pem => ("a PKCS#7 bundle (.p7b)", "pkcs7 -print_certs"),
            Self::Pkcs12 => ("a PKCS#12 archive (.pfx, .p12)", "pkcs12 -nodes"),
            Self::TrustedCertificate => ("a certificate with OpenSSL trust settings", "x509"),
            Self::JavaKeyStore => {
                return PemError("it is a Java key store; export its content as PEM".to_owned());
            }
            Self::OpenSsh => {
                let advice = "convert it to PEM: ssh-keygen -p -m pkcs8 -f FILE";
                return PemError(format!("it is an OpenSSH key; {advice}"));
            }
        };
        PemError(format!("it is {name}; convert it to PEM: openssl {command} -in OLD -out NEW"))
    }
}

fn binary_format(bytes: &[u8]) -> Option<Format> {
    // The content of the outer SEQUENCE. A short one could be text that starts with "0".
    let content = match bytes {
        [0xfe, 0xed, 0xfe, 0xed, ..] => return Some(Format::JavaKeyStore),
        [0x30, length @ 0x80..=0x84, rest @ ..] => rest.get(usize::from(length & 0x7f)..)?,
        [0x30, length, rest @ ..] if usize::from(*length) == rest.len() && rest.contains(&6) => {
            rest
        }
        _ => return None,
    };
    Some(match content {
        // Version 3.
        [2, 1, 3, ..] => Format::Pkcs12,
        // An object identifier.
        [6, ..] => Format::Pkcs7Der,
        _ if parse_x509_certificate(bytes).is_ok() => Format::DerCertificate,
        _ if parse_x509_crl(bytes).is_ok() => Format::DerCrl,
        _ if PrivateKeyDer::try_from(bytes).is_ok() => Format::DerPrivateKey,
        _ => Format::DerOther,
    })
}

#[cfg(test)]
mod tests;
