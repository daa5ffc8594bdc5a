//! A sandboxed copy for a comparison. It has only the directives listed here, so that it reaches no
//! real server, document or log.

use std::collections::BTreeSet;

use super::content::files::is_page;
use super::syntax::{address, url, without_path};
use crate::comparison::{Aspect, Invocation, Sandbox, SandboxedConfig, delays_requests};
use crate::statement::{Error, Line, Statement, flattened};

const ALLOWED_DIRECTIVES: &str = "server_name, return, rewrite, break, set, internal, satisfy, auth_basic*, auth_request*, valid_referers, \
    add_header, proxy_set_header, proxy_hide_header, proxy_http_version, proxy_protocol, proxy_responses, proxy_ssl, ssl_certificate*, \
    ssl_protocols, ssl_verify_client, ssl_client_certificate, ssl_crl, ssl_preread, ssl_reject_handshake, real_ip_header, least_conn, \
    ip_hash, hash, random, map, geo, split_clients, server_names_hash_*, map_hash_*, absolute_redirect, merge_slashes, \
    variables_hash_*, real_ip_recursive, proxy_next_upstream, proxy_next_upstream_tries";

const CACHE_DIRECTIVES: &str = "proxy_cache, proxy_cache_valid, proxy_cache_key, proxy_cache_bypass, \
    proxy_no_cache, proxy_ignore_headers, proxy_buffering";

const PAGE_DIRECTIVES: &str = "try_files, index, error_page, proxy_intercept_errors";

/// Directives that the copy lacks, and how a report names them.
const OMITTED: [(&str, &str); 5] = [
    ("proxy_cache", "sizes and lifetimes in the cache"),
    ("root, alias", "the folders of files"),
    ("fastcgi_pass", "scripts"),
    ("grpc_pass", "gRPC"),
    ("stub_status", "the status page"),
];

const STREAM_MODULE: &str = "ngx_stream_module.so";

const MAIN: &str =
    "daemon off;\nmaster_process off;\npid nginx.pid;\nerror_log stderr;\nevents {}\n";
const HTTP: &str = "access_log off; client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; \
    uwsgi_temp_path temp; scgi_temp_path temp;\n";

pub(crate) fn sandboxed_copy(
    lines: &[Line],
    to: &mut Sandbox<'_>,
) -> Result<SandboxedConfig, Error> {
    let mut text = String::new();
    let is_loader = |line: &&Line| line.is("load_module") && line.word(1).ends_with(STREAM_MODULE);
    write(lines.iter().filter(is_loader), &mut text);
    let lacks_module = text.is_empty() && lines.iter().any(|line| line.is("stream"));
    text.push_str(MAIN);
    for line in flattened(lines) {
        let omitted = OMITTED.iter().filter(|(phrases, _)| line.is(phrases));
        to.omitted.extend(omitted.map(|(_, what)| *what));
        if line.is("listen [::]*") && line.words().contains(&"ipv6only=off") {
            to.dual_stack.insert(address(line.word(1), 80), line.clone());
        }
    }
    let mut copy = Vec::new();
    for top in lines.iter().filter(|line| line.is("http, stream")) {
        let upstreams = top.all("upstream").into_iter();
        let upstreams = upstreams.map(|block| block.word(1).to_ascii_lowercase()).collect();
        let passes = flattened(top.children()).into_iter().filter(|line| line.is("fastcgi_pass"));
        let script_upstreams = passes.map(|line| line.word(1).to_owned()).collect();
        let mut copier =
            Copier { to, is_http: top.is("http"), upstreams, script_upstreams, maps: Vec::new() };
        let mut lines = copier.children(top)?;
        lines.append(&mut copier.maps);
        if let Some(folder) = to.documents.as_deref().filter(|_| top.is("http")) {
            lines.push(Statement::new(&top.location, &["root", folder], None));
        }
        copy.push(Statement::new(&top.location, &top.words(), Some(lines)));
    }
    write(copy.iter(), &mut text);
    let arguments = ["-p", "{folder}", "-e", "stderr", "-c", "{file}"].map(str::to_owned).into();
    Ok((copy, vec![Invocation { arguments, text, module: lacks_module.then_some(STREAM_MODULE) }]))
}

/// The HTML pages that directives name. `None` if no directive selects a page.
pub(crate) fn pages(lines: &[Line]) -> Option<Vec<String>> {
    let mut selecting = flattened(lines);
    selecting.retain(|line| line.is("try_files, error_page"));

    let is_plain = |path: &&str| path.starts_with('/') && is_page(path) && !path.contains("/.");
    let named = selecting.iter().flat_map(|line| line.rest(1)).filter(is_plain);
    let all: BTreeSet<_> = named.chain(["/index.html"]).map(str::to_owned).collect();
    (!selecting.is_empty()).then(|| Vec::from_iter(all))
}

/// Whether an `error_page` only leads from a `return` to a named location, which needs no document.
fn is_jump(line: &Line) -> bool {
    let is_real_error =
        |status: &str| matches!(status, "401" | "403" | "404") || status.starts_with('5');
    matches!(line.rest(1)[..], [status, "=", place] if place.starts_with('@') && !is_real_error(status))
}

/// Moves a `proxy_cache_path` into the folder of the copy.
fn cache_path(line: &Line) -> Option<Line> {
    let zone = line.words().into_iter().find_map(|word| word.strip_prefix("keys_zone="))?;
    let (name, _) = zone.split_once(':')?;
    let folder = format!("cache-{}", data_encoding::HEXLOWER.encode(name.as_bytes()));
    let words = [line.word(0), &folder, &format!("keys_zone={name}:1m")];
    Some(Statement::new(&line.location, &words, None))
}

/// Copies an `http` or `stream` block.
struct Copier<'s, 'a> {
    to: &'s mut Sandbox<'a>,
    is_http: bool,
    /// In lower case.
    upstreams: BTreeSet<String>,
    /// Those of `fastcgi_pass`, which no request of the copy reaches.
    script_upstreams: BTreeSet<String>,
    /// One for each destination with variables.
    maps: Vec<Line>,
}

impl Copier<'_, '_> {
    fn children(&mut self, outer: &Line) -> Result<Vec<Line>, Error> {
        let mut lines = Vec::new();
        if outer.is("server") && outer.all("listen").is_empty() {
            let address = self.to.listener("0.0.0.0:80", outer)?;
            lines.push(Statement::new(&outer.location, &["listen", &address], None));
        }
        for line in outer.children() {
            lines.extend(self.line(outer, line)?);
        }
        Ok(lines)
    }

    fn line(&mut self, outer: &Line, line: &Line) -> Result<Vec<Line>, Error> {
        let first = line.word(1);
        let options = line.rest(2);
        let with = |first: &str, kept: &[&str]| {
            let options =
                options.iter().filter(|option| kept.iter().any(|kept| option.starts_with(kept)));
            let words: Vec<_> = [line.word(0), first].into_iter().chain(options.copied()).collect();
            Statement::new(&line.location, &words, None)
        };
        if line.is("proxy_set_header") {
            self.to.request_headers.insert(first.to_ascii_lowercase());
        } else if line.is("add_header, proxy_hide_header") {
            self.to.response_headers.insert(first.to_ascii_lowercase());
        }
        let copy = match line.word(0) {
            word if outer.is("geo") => match self.to.network(word) {
                Some(moved) => Statement::new(&line.location, &[&moved.to_string(), first], None),
                None => line.clone(),
            },
            "server" if outer.is("upstream") => {
                let role = options.iter().find(|word| matches!(**word, "backup" | "down"));
                let name = format!("{} {}", outer.word(1), role.unwrap_or(&""));
                self.server(name.trim(), line)?
            }
            "upstream" if self.script_upstreams.contains(first) => return Ok(Vec::new()),
            "server" | "upstream" | "location" | "limit_except" | "if" | "geo" => {
                Statement::new(&line.location, &line.words(), Some(self.children(line)?))
            }
            "listen" if !options.contains(&"quic") => {
                let address = address(first, 80);
                let name =
                    format!("{address}{}", if options.contains(&"udp") { " (UDP)" } else { "" });
                let moved = self.to.listeners(&name, &address, line)?;
                let kept = ["default", "ssl", "udp", "proxy_protocol"];
                return Ok(moved.iter().map(|address| with(address, &kept)).collect());
            }
            "proxy_pass" if without_path(first).contains('$') => {
                with(&format!("${{{}}}{}", self.map(line)?, url(first).2), &[])
            }
            "proxy_pass" => with(&self.destination(first, line)?, &[]),
            "allow" | "deny" => self
                .to
                .network(first)
                .map_or(line.clone(), |network| with(&network.to_string(), &[])),
            // The comparison's client also acts as the proxy in front.
            "set_real_ip_from" => return Ok(vec![with("127.0.0.0/8", &[]), with("::1", &[])]),
            _ if self.to.documents.is_some() && line.is(PAGE_DIRECTIVES) => line.clone(),
            // The copy has no documents, so every request goes on to the named location.
            "try_files" if options.last().is_some_and(|last| last.starts_with('@')) => line.clone(),
            "error_page" if is_jump(line) => line.clone(),
            _ if line.is(ALLOWED_DIRECTIVES) => line.clone(),
            _ => return Ok(Vec::from_iter(self.aspect_line(line))),
        };
        Ok(vec![copy])
    }

    /// A `server` of an `upstream`.
    fn server(&mut self, name: &str, line: &Line) -> Result<Line, Error> {
        let address = self.to.target(name, line)?.to_string();
        let mut words = vec!["server", &address];
        for option in line.rest(2) {
            match (option.split_once('=').unwrap_or((option, "")), self.to.aspect) {
                (("backup" | "down", _), _) | (("weight", _), None) => words.push(option),
                (("max_conns", count), Some(Aspect::ServerLimits)) if count != "0" => {
                    words.push("max_conns=1");
                }
                _ => {}
            }
        }
        Ok(Statement::new(&line.location, &words, None))
    }

    /// A line that only the copy for an aspect has.
    fn aspect_line(&self, line: &Line) -> Option<Line> {
        let name = line.word(0);
        let zone = line.words().into_iter().find(|word| word.starts_with("zone="));
        let words = match (self.to.aspect?, name) {
            (Aspect::RateLimits, "limit_req_zone") => vec![name, line.word(1), zone?, "rate=1r/m"],
            (Aspect::RateLimits, "limit_req") => vec![name, zone?, "burst=2", "nodelay"],
            (Aspect::Bursts, "limit_req_zone") => vec![name, line.word(1), zone?, "rate=5r/s"],
            (Aspect::Bursts, _) if delays_requests(line) => line.words(),
            (Aspect::Bodies, "client_max_body_size" | "proxy_request_buffering") => line.words(),
            (Aspect::Caching, "proxy_cache_path") => return cache_path(line),
            (Aspect::Caching, _) if line.is(CACHE_DIRECTIVES) => line.words(),
            (Aspect::Timeouts, "proxy_read_timeout") => vec![name, self.to.scaled_timeout(line)],
            _ => return None,
        };
        Some(Statement::new(&line.location, &words, None))
    }

    /// Moves a destination whose host is fixed.
    fn destination(&mut self, word: &str, line: &Line) -> Result<String, Error> {
        let (scheme, host, path) = url(word);
        let host = match self.upstreams.contains(&host.to_ascii_lowercase()) {
            true => host.to_owned(),
            false => self.to.target(host, line)?.to_string(),
        };
        Ok(format!("{}{host}{path}", self.scheme(scheme)))
    }

    fn scheme(&self, original: &str) -> &'static str {
        match original {
            _ if !self.is_http => "",
            "https" => "https://",
            _ => "http://",
        }
    }

    /// Adds a variable that moves the destinations which the translation expects, so that nginx
    /// still computes them itself. Any other gets no host. Returns the variable's name.
    fn map(&mut self, pass: &Line) -> Result<String, Error> {
        let entry = |key: &str, value: &str| Statement::new(&pass.location, &[key, value], None);
        let mut entries = vec![entry("default", self.scheme(""))];
        for known in pass.destinations.borrow().iter().filter(|known| !known.contains('$')) {
            let key = format!("~^{}$", regex_syntax::escape(known));
            entries.push(entry(&key, &self.destination(known, pass)?));
        }
        let name = format!("evenkeel_{}", self.maps.len());
        let words = ["map", without_path(pass.word(1)), &format!("${name}")];
        self.maps.push(Statement::new(&pass.location, &words, Some(entries)));
        Ok(name)
    }
}

fn write<'l>(lines: impl Iterator<Item = &'l Line>, out: &mut String) {
    for line in lines {
        out.extend(
            line.words()
                .iter()
                .map(|word| format!("\"{}\" ", word.replace('\\', "\\\\").replace('"', "\\\""))),
        );
        if line.block.is_none() {
            out.push_str(";\n");
            continue;
        }
        out.push_str("{\n");
        if line.is("http") {
            out.push_str(HTTP);
            out.extend(line.all("root").is_empty().then_some("root empty;\n"));
        }
        write(line.children().iter(), out);
        out.push_str("}\n");
    }
}
