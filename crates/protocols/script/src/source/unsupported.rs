//! Finds what a script uses of Envoy that we lack, before a request reaches that line.

use super::tokens::{Kind, Token, tokens};
use crate::message::SERVICE_TIME_HEADER;
use crate::program::Program;
use crate::request::JWT_NAMESPACE;

/// The methods that raise an error, by their object in `lua/envoy.lua`.
pub(crate) const METHODS: [(&str, &str); 3] = [
    (
        "handle",
        "clearRouteCache connectionStreamInfo route setUpstreamOverrideHost stats virtualHost",
    ),
    (
        "stream_info",
        "drainConnectionUponCompletion dynamicTypedMetadata filterState virtualClusterName",
    ),
    (
        "ssl",
        "ciphersuiteId ciphersuiteString dnsSansLocalCertificate expirationPeerCertificate \
         issuerPeerCertificate oidsLocalCertificate oidsPeerCertificate parsedSubjectPeerCertificate \
         serialNumberPeerCertificateIssuer sha256PeerCertificateIssuerDigest \
         serialNumberPeerCertificate sessionId subjectLocalCertificate uriSanLocalCertificate \
         urlEncodedPemEncodedPeerCertificate urlEncodedPemEncodedPeerCertificateChain \
         validFromPeerCertificate",
    ),
];
const FUNCTIONS: &str = "dofile getfenv load loadfile loadstring setfenv";
const LIBRARIES: &str = "coroutine ffi io";
const OS_FUNCTIONS: &str = "execute exit remove rename setlocale tmpname";

const RAISES_ERROR: &str = "the script fails when it reaches that call";

/// Something that works in Envoy, but not here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsupportedUse {
    /// `FILE:LINE` of the first use.
    pub place: String,
    /// What is used.
    pub subject: String,
    /// What happens instead, or what to do.
    pub advice: &'static str,
}

/// Judges by names alone, so a use may be in code that never runs.
pub fn unsupported_uses(program: &Program) -> Vec<UnsupportedUse> {
    let files: Vec<_> = program.files().map(|file| (file, tokens(&file.text))).collect();
    let own: Vec<_> =
        files.iter().flat_map(|(_, all)| suffixes(all).filter_map(definition)).collect();

    let mut found: Vec<UnsupportedUse> = Vec::new();
    for (file, all) in &files {
        for rest in suffixes(all) {
            let finding = missing_function(rest, &own).map(|name| (name, RAISES_ERROR));
            let Some((subject, advice)) = finding.or_else(|| missing_value(rest, program, &own))
            else {
                continue;
            };

            if found.iter().all(|earlier| earlier.subject != subject) {
                let line = 1 + file.text[..rest[1].start].matches('\n').count();
                found.push(UnsupportedUse {
                    place: format!("{}:{line}", file.path),
                    subject,
                    advice,
                });
            }
        }
    }
    found
}

/// Each token with all that follow it, as long as there are two.
fn suffixes<'t, 'c>(tokens: &'t [Token<'c>]) -> impl Iterator<Item = &'t [Token<'c>]> {
    (1..tokens.len()).map(|second| &tokens[second - 1..])
}

fn first_texts<'c>(tokens: &[Token<'c>]) -> [&'c str; 4] {
    [0, 1, 2, 3].map(|index| tokens.get(index).map_or("", |token| token.text))
}

/// The function, or the namespace of the metadata, that these tokens begin to define.
fn definition<'c>(tokens: &[Token<'c>]) -> Option<&'c str> {
    match first_texts(tokens) {
        ["function", _, "." | ":", name] | ["function", name, ..] | [name, "=", "function", _] => {
            Some(name)
        }
        [":", "set", "(", namespace] => Some(unquoted(namespace)),
        _ => None,
    }
}

fn missing_function(tokens: &[Token<'_>], own: &[&str]) -> Option<String> {
    let is_in =
        |names: &str, name: &str| names.split(' ').any(|one| one == name) && !own.contains(&name);

    match first_texts(tokens) {
        [":", name, "(", _] if METHODS.iter().any(|(_, names)| is_in(names, name)) => {
            Some(format!("{name}()"))
        }
        ["." | ":", ..] => None,
        [_, name, "(", _] if is_in(FUNCTIONS, name) => Some(format!("{name}()")),
        [_, "os", ".", name] if is_in(OS_FUNCTIONS, name) => Some(format!("os.{name}()")),
        [_, library, ".", name] if is_in(LIBRARIES, library) => Some(format!("{library}.{name}()")),
        _ => None,
    }
}

/// A header or a namespace that the second token names, and that only Envoy fills or obeys.
fn missing_value(
    tokens: &[Token<'_>],
    program: &Program,
    own: &[&str],
) -> Option<(String, &'static str)> {
    let token = tokens.get(1).filter(|token| token.kind == Kind::String)?;
    let name = unquoted(token.text).to_ascii_lowercase();

    if name == JWT_NAMESPACE {
        let key = &program.settings.payload_key;
        let advice =
            "set `payload_in_metadata` to the key under which the script expects the claims";
        return (!program.mentions(key))
            .then(|| (format!("another key of jwt_authn than {key}"), advice));
    }
    if name == "envoy.lb" {
        return Some((format!("the metadata {name}"), "use setLabel(), setPool() or setHashKey()"));
    }
    if name.starts_with("envoy.filters.")
        && !own.contains(&name.as_str())
        && !name.ends_with(".lua")
    {
        return Some((format!("the metadata {name}"), "it is nil unless a script sets it"));
    }
    if name.starts_with("x-envoy-") && !SERVICE_TIME_HEADER.starts_with(&name) {
        let advice = "Evenkeel neither sets nor obeys this header, and any client can send it";
        return Some((format!("the header {name}"), advice));
    }
    None
}

fn unquoted(text: &str) -> &str {
    text.trim_matches(['"', '\''])
}
