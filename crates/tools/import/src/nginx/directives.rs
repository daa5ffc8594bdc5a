//! Which directives are known, and which of them apply to a block.

use crate::networks::{AccessRules, network};
use crate::statement::LineStatus::{Changed, Closed, Missing, Required, Unneeded};
use crate::statement::{Line, NoteRule, UNKNOWN_DIRECTIVE_NOTE};
use crate::table::Table;
use crate::values::milliseconds;

const TRANSLATED: &str = "server, upstream, location, limit_except, if, listen, server_name, return, rewrite, break, internal, allow, \
    deny, auth_basic, auth_basic_user_file, auth_request, limit_req, limit_req_zone, client_max_body_size, add_header, gzip, gzip_types, \
    gzip_min_length, proxy_pass, grpc_pass, proxy_set_header, proxy_hide_header, proxy_connect_timeout, proxy_read_timeout, \
    proxy_timeout, proxy_responses, proxy_protocol, proxy_bind, proxy_next_upstream, proxy_next_upstream_tries, proxy_ssl, \
    proxy_ssl_verify, proxy_ssl_name, proxy_ssl_trusted_certificate, proxy_ssl_certificate, proxy_ssl_certificate_key, \
    ssl_certificate, ssl_certificate_key, ssl_protocols, ssl_verify_client, ssl_client_certificate, ssl_crl, keepalive_timeout, \
    client_header_timeout, client_body_timeout, send_timeout, set_real_ip_from, real_ip_header, root, alias, index, try_files, proxy_redirect";

pub(super) const SCRIPTS: &str = "fastcgi_pass, uwsgi_pass, scgi_pass";

pub(super) const REMARKS: &[NoteRule] = &[
    (Missing, "user", "process privileges are not imported; see packaging/evenkeel.service"),
    (
        Unneeded,
        "pid, daemon, master_process, error_log, worker_rlimit_*",
        "this is left to the service manager",
    ),
    (
        Changed,
        "access_log, log_format",
        "there is one access log for all requests, or none; it goes to standard output",
    ),
    (
        Unneeded,
        "proxy_http_version, autoindex off, proxy_buffering off, proxy_request_buffering off, server_tokens, tcp_nodelay, http2 on, \
         gzip_vary, satisfy all, proxy_ssl_server_name, underscores_in_headers on, limit_req_status 429, ssl_preread, proxy_pass_header, \
         proxy_pass_request_* on, map $http_upgrade $connection_upgrade",
        "Evenkeel does this automatically",
    ),
    (
        Unneeded,
        "events, load_module, worker_*, pcre_jit, sendfile*, tcp_nopush, aio, types*, server_names_hash_*, variables_hash_*, map_hash_*, \
         proxy_headers_hash_*, proxy_buffer*, proxy_busy_*, proxy_temp_*, proxy_max_temp_*, client_body_buffer_size, \
         client_body_temp_path, client_header_buffer_size, keepalive_requests, reset_timedout_connection, lingering_*, log_*, \
         open_file_cache*, ssl_session_*, ssl_buffer_size, gzip_*, http2_*, aio_write, slice, directio*, output_buffers, postpone_output, \
         read_ahead, thread_pool, keepalive_time, keepalive_disable, client_body_in_single_buffer, proxy_ssl_session_reuse",
        "it tunes nginx",
    ),
    (
        Changed,
        "ssl_ciphers, ssl_prefer_server_ciphers, ssl_conf_command, ssl_dhparam, ssl_ecdh_curve, proxy_ssl_protocols, proxy_ssl_ciphers",
        "TLS 1.2 and 1.3 are used, with all ciphers that are secure",
    ),
    (Changed, "default_type", "the responses of `return` are plain text"),
    (Changed, "limit_req_status", "the status is 429"),
    (Closed, "satisfy any", "clients need both an allowed address and a password"),
    (Required, SCRIPTS, "targets must speak HTTP; put a web server in front of this one"),
    (Missing, "fastcgi_*, uwsgi_*, scgi_*", "Evenkeel runs no scripts"),
    (Missing, "autoindex*", "folders are never listed"),
    (Unneeded, "ssl", "it is a part of `listen` now"),
    (
        Required,
        "error_page * = @*, error_page * @*",
        "an error cannot pass a request to another route",
    ),
    (Missing, "include", "no file matches; if there are some where nginx runs, import there"),
    (Missing, "stub_status", "see `/metrics` of the admin API"),
    (Missing, "error_page, proxy_intercept_errors", "see docs/guides/error-pages.md"),
    (
        Missing,
        "map, geo, split_clients, set, auth_request_set",
        "variables are not translated, except constants in `proxy_pass`",
    ),
    (
        Missing,
        "limit_conn*, limit_rate*",
        "there is no such limit for each client; see docs/guides/access-control.md",
    ),
    (
        Missing,
        "proxy_cache*, proxy_no_cache, expires, etag",
        "there is no cache; `headers` can set `cache-control`",
    ),
    (Missing, "resolver*", "see `[resolver]`"),
    (
        Missing,
        "proxy_cookie_*, proxy_send_timeout, proxy_next_upstream_timeout, proxy_ignore_*, proxy_socket_keepalive, \
         proxy_request_buffering, grpc_read_timeout, grpc_send_timeout, charset*, sub_filter*, ssl_stapling*, ssl_trusted_certificate, \
         ssl_early_data, http2, http3*, brotli*, mirror*, large_client_header_buffers, absolute_redirect, port_in_redirect, \
         server_name_in_redirect, chunked_transfer_encoding, real_ip_recursive, limit_req_log_level, ignore_invalid_headers, \
         proxy_force_ranges, max_ranges, if_modified_since, recursive_error_pages, quic_*",
        "this is not translated",
    ),
];

/// Adds notes for all untranslated directives in a block, whether or not a request reaches them.
pub(super) fn note_untranslated(block: &Line) {
    for line in block.children() {
        if line.is("server, location, limit_except, if") {
            note_untranslated(line);
        } else if is_unknown(line) {
            line.note(Closed, UNKNOWN_DIRECTIVE_NOTE);
        }
    }
}

fn is_unknown(line: &Line) -> bool {
    !line.is(TRANSLATED) && line.remark(REMARKS).is_none()
}

/// `Err` is a local response that ends processing.
pub(super) type RuleResult<T = ()> = Result<T, Table>;

/// Nested blocks, beginning with `http` or `stream`.
#[derive(Clone)]
pub(super) struct Scope<'l>(Vec<&'l Line>);

impl<'l> Scope<'l> {
    pub(super) fn new(top: &'l Line, server: &'l Line) -> Self {
        Self(vec![top, server])
    }

    pub(super) fn top(&self) -> &'l Line {
        self.0[0]
    }

    pub(super) fn innermost(&self) -> &'l Line {
        self.0[self.0.len() - 1]
    }

    pub(super) fn enter(&mut self, block: &'l Line) {
        self.0.push(block);
    }

    /// These directives in the innermost block that has any of them.
    pub(super) fn all(&self, phrases: &str) -> Vec<&'l Line> {
        self.0
            .iter()
            .rev()
            .map(|block| block.all(phrases))
            .find(|lines| !lines.is_empty())
            .unwrap_or_default()
    }

    pub(super) fn last(&self, name: &str) -> Option<&'l Line> {
        self.all(name).pop()
    }

    /// The directive, unless it says `off`.
    pub(super) fn on(&self, name: &str) -> Option<&'l Line> {
        self.last(name).filter(|line| line.word(1) != "off")
    }

    pub(super) fn time_ms(&self, name: &str) -> Option<(u64, Line)> {
        let line = self.last(name)?;
        let ms = milliseconds(line.word(1), 1_000).filter(|ms| *ms > 0);
        if ms.is_none() {
            line.note(Missing, "this time cannot be expressed; the default applies");
        }
        Some((ms?, line.clone()))
    }

    /// Returns a rejection if any directive in scope is not understood.
    pub(super) fn check_known(&self) -> RuleResult {
        let unknown =
            self.0.iter().flat_map(|block| block.children()).find(|line| is_unknown(line));
        unknown.map_or(Ok(()), |line| Err(Table::closed(line, UNKNOWN_DIRECTIVE_NOTE)))
    }

    /// The directive by which nginx takes the addresses of clients from a header.
    pub(super) fn real_ip(&self) -> Option<&'l Line> {
        let header = self.last("real_ip_header");
        let is_header =
            self.top().is("http") && header.is_none_or(|line| line.word(1) != "proxy_protocol");
        self.last("set_real_ip_from").filter(|_| is_header).map(|from| header.unwrap_or(from))
    }

    pub(super) fn access(&self) -> RuleResult<AccessRules> {
        let mut access = AccessRules::default();
        for line in self.all("allow, deny") {
            match (line.word(1), network(line.word(1))) {
                ("all", _) => access.push(line.is("allow"), None, line),
                _ if self.real_ip().is_some() => {
                    return Err(Table::closed(
                        line,
                        "it is about an address in a header; see `http.trust_forwarded`",
                    ));
                }
                (_, Some(network)) => access.push(line.is("allow"), Some(&[network]), line),
                (_, None) => return Err(Table::closed(line, "this is not a network")),
            }
        }
        Ok(access)
    }
}
