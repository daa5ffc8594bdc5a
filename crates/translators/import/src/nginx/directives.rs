//! Which directives are known.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::statement::Status::{Changed, Closed, Missing, Required, Unneeded};
use crate::statement::{Line, NoteRule, UNKNOWN_DIRECTIVE_NOTE};

const TRANSLATED: &str = "server, upstream, location, limit_except, if, listen, server_name, return, rewrite, break, internal, allow, \
    deny, auth_basic, auth_basic_user_file, auth_request, limit_req, limit_req_zone, client_max_body_size, add_header, gzip, gzip_types, \
    gzip_min_length, proxy_pass, grpc_pass, proxy_set_header, proxy_hide_header, proxy_connect_timeout, proxy_read_timeout, \
    proxy_timeout, proxy_responses, proxy_protocol, proxy_bind, proxy_next_upstream, proxy_next_upstream_tries, proxy_ssl, \
    proxy_ssl_verify, proxy_ssl_name, proxy_ssl_trusted_certificate, proxy_ssl_certificate, proxy_ssl_certificate_key, \
    ssl_certificate, ssl_certificate_key, ssl_protocols, ssl_verify_client, ssl_client_certificate, ssl_crl, keepalive_timeout, \
    client_header_timeout, client_body_timeout, send_timeout, set_real_ip_from, real_ip_header, root, alias, index, try_files, proxy_redirect, \
    set, map, geo, auth_request_set, error_page, proxy_intercept_errors, resolver, real_ip_recursive, ssl_reject_handshake, default_type, \
    large_client_header_buffers, http2 on, proxy_send_timeout, grpc_set_header, grpc_hide_header, grpc_read_timeout, grpc_send_timeout, \
    proxy_pass_request_body, gzip_static, expires, autoindex, client_header_buffer_size, proxy_buffering, \
    proxy_request_buffering, proxy_buffer_size, proxy_max_temp_file_size, proxy_cookie_*, fastcgi_pass, fastcgi_param, fastcgi_index, \
    fastcgi_split_path_info, fastcgi_intercept_errors, fastcgi_hide_header, fastcgi_connect_timeout, fastcgi_read_timeout, \
    fastcgi_send_timeout, fastcgi_buffering, fastcgi_request_buffering, fastcgi_buffer_size, fastcgi_max_temp_file_size, \
    fastcgi_next_upstream, fastcgi_next_upstream_tries, absolute_redirect off, proxy_cache, proxy_cache_key, \
    proxy_cache_valid, proxy_cache_use_stale, proxy_cache_bypass, proxy_no_cache, fastcgi_cache, fastcgi_cache_key, \
    fastcgi_cache_valid, fastcgi_cache_use_stale, fastcgi_cache_bypass, fastcgi_no_cache, valid_referers, limit_rate, \
    limit_rate_after";

pub(super) const SCRIPTS: &str = "fastcgi_pass, uwsgi_pass, scgi_pass";

/// The first that matches applies. A phrase that is "not needed" must be so with every value.
pub(super) const REMARKS: &[NoteRule] = &[
    (
        Required,
        "client_body_in_file_only on, client_body_in_file_only clean",
        "targets get the body, and no file",
    ),
    (Required, "proxy_http_version 2", "set `protocol = \"http2\"` for the pool"),
    (Changed, "proxy_http_version 1.0", "targets get HTTP/1.1"),
    (Changed, "proxy_ssl_server_name off", "targets get a server name"),
    (Changed, "disable_symlinks off", "links that leave the root need `files.allow_links_to`"),
    (
        Changed,
        "gzip_vary off, gzip_disable, gzip_http_version, gzip_proxied",
        "every client that accepts it gets compression, with `Vary`",
    ),
    (
        Changed,
        "ssl_session_tickets, ssl_session_ticket_key, ssl_session_timeout, ssl_session_cache off",
        "sessions resume with tickets of Evenkeel's own; see docs/guides/https.md",
    ),
    (
        Changed,
        "keepalive_requests, keepalive_time, keepalive_disable",
        "see `http.max_connection_requests` and `http.max_connection_age`",
    ),
    (Changed, "http2_max_*", "Evenkeel's own limits apply; see docs/guides/http-versions.md"),
    (Missing, "http2_push*, msie_refresh on, log_by_*", "this is not translated"),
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
        "proxy_http_version 1.1, fastcgi_pass_header, server_tokens, tcp_nodelay, \
         gzip_vary, satisfy all, proxy_ssl_server_name, underscores_in_headers on, limit_req_status 429, ssl_preread, proxy_pass_header, \
         proxy_pass_request_headers on, merge_slashes on, limit_req_dry_run off, ssl_ocsp off, proxy_half_close on",
        "Evenkeel does this automatically",
    ),
    (
        Unneeded,
        "events, load_module, worker_*, pcre_jit, sendfile*, tcp_nopush, aio, types_hash_*, server_names_hash_*, variables_hash_*, map_hash_*, \
         proxy_headers_hash_*, proxy_buffers, proxy_busy_*, proxy_temp_*, fastcgi_buffers, fastcgi_busy_*, fastcgi_temp_*, fastcgi_keep_conn, client_body_buffer_size, \
         client_body_temp_path, reset_timedout_connection, lingering_*, log_*, \
         open_file_cache*, ssl_session_*, ssl_buffer_size, gzip_*, http2_*, aio_write, directio*, output_buffers, postpone_output, \
         read_ahead, thread_pool, client_body_in_single_buffer, proxy_ssl_session_reuse, \
         connection_pool_size, request_pool_size, msie_*, send_lowat, proxy_send_lowat, subrequest_output_buffer_size, rewrite_log, \
         uninitialized_variable_warn, open_log_file_cache, keepalive_min_timeout, preread_*, ssl_dyn_rec_*, grpc_buffer_size, \
         limit_conn_log_level, client_body_in_file_only",
        "it tunes nginx",
    ),
    (
        Changed,
        "ssl_ciphers, ssl_prefer_server_ciphers, ssl_conf_command, ssl_dhparam, ssl_ecdh_curve, proxy_ssl_protocols, proxy_ssl_ciphers, \
         proxy_ssl_conf_command",
        "TLS 1.2 and 1.3 are used, with all ciphers that are secure",
    ),
    (
        Changed,
        "ssl_verify_depth, proxy_ssl_verify_depth",
        "longer chains of authorities are accepted",
    ),
    (Changed, "merge_slashes off", "routes treat repeated slashes as one"),
    (Changed, "underscores_in_headers off", "headers with `_` in their names are forwarded"),
    (Changed, "limit_req_status", "the status is 429"),
    (Closed, "satisfy any", "clients need both an allowed address and a password"),
    (
        Required,
        "uwsgi_pass",
        "start uWSGI with `--fastcgi-socket ADDRESS`, add `[pool.app]` with `protocol = \"fastcgi\"` \
         and `targets = [\"ADDRESS\"]`, and give this route `pool = \"app\"` in place of `respond`",
    ),
    (
        Required,
        "scgi_pass",
        "targets must speak HTTP or FastCGI; put a web server in front of this application",
    ),
    (Missing, "uwsgi_*, scgi_*", "Evenkeel does not speak this protocol"),
    (Changed, "autoindex_*", "a listing has one format"),
    (Unneeded, "ssl", "it is a part of `listen` now"),
    (Missing, "include", "no file matches; if there are some where nginx runs, import there"),
    (Changed, "stub_status", "nginx's own page gets 404; `/metrics` of the admin API replaces it"),
    (Missing, "geoip*, split_clients", "its variables cannot be computed"),
    (
        Required,
        "limit_conn",
        "there is no such limit for each client; see docs/guides/access-control.md",
    ),
    (
        Changed,
        "proxy_cache_path, fastcgi_cache_path",
        "all zones share one folder, which starts empty",
    ),
    (Unneeded, "slice", "a cache on disk always stores large files in blocks"),
    (
        Unneeded,
        "proxy_cache_lock on, proxy_cache_revalidate on, proxy_cache_background_update on, fastcgi_cache_lock on, \
         fastcgi_cache_revalidate on, fastcgi_cache_background_update on",
        "the cache always does this",
    ),
    (
        Changed,
        "proxy_ignore_headers, fastcgi_ignore_headers",
        "only `X-Accel-Redirect`, `Set-Cookie`, and `Cache-Control` together with `Expires` are translated",
    ),
    (
        Missing,
        "proxy_cache*, fastcgi_cache*",
        "the cache has no such setting; see docs/reference/cache.md",
    ),
    (
        Unneeded,
        "limit_conn_*, sub_filter_*, userid_*, mirror_*, mirror off, userid off, proxy_store off, charset off, \
                proxy_ignore_client_abort off, http3 on",
        "it has no effect by itself",
    ),
    (
        Changed,
        "charset utf-8, charset UTF-8, charset utf8",
        "only text files are declared as UTF-8, and not the responses of targets",
    ),
    (Required, "charset", "see `files.charset`"),
    (Required, "sub_filter", "the body is not changed; see docs/guides/scripts.md"),
    (Required, "mirror", "see `mirror` in docs/guides/external-services.md"),
    (Required, "add_trailer, userid, proxy_store", "this is not translated"),
    (Missing, "resolver_timeout", "see `[resolver]`"),
    (
        Missing,
        "etag, fastcgi_ignore_*, fastcgi_socket_keepalive, proxy_next_upstream_timeout, proxy_ignore_*, proxy_socket_keepalive, \
         grpc_connect_timeout, grpc_socket_keepalive, charset_*, ssl_stapling*, ssl_trusted_certificate, \
         ssl_early_data, http2, http3*, brotli*, absolute_redirect, port_in_redirect, \
         server_name_in_redirect, chunked_transfer_encoding, limit_req_log_level, ignore_invalid_headers, \
         proxy_force_ranges, max_ranges, if_modified_since, recursive_error_pages, quic_*, gunzip*, proxy_store_*, proxy_limit_rate, \
         proxy_upload_rate, proxy_download_rate, ssl_handshake_timeout, proxy_protocol_timeout, source_charset, \
         override_charset, vhost_traffic_status_zone, zstd*",
        "this is not translated",
    ),
];

/// Adds notes for all untranslated directives in a block, whether or not a request reaches them.
/// Collects the first unknown directive of each block, by the block's address.
pub(super) fn note_untranslated(block: &Line, unknown: &mut BTreeMap<usize, Line>) {
    for line in block.children() {
        if line.is("server, location, limit_except, if") {
            note_untranslated(line, unknown);
        } else if line.is("types") {
            // Its hundred entries need no note each.
            line.children().iter().for_each(|entry| drop(entry.cite()));
        } else if line.is("ssl_protocols, proxy_ssl_protocols")
            && !line.rest(1).iter().any(|version| matches!(*version, "TLSv1.2" | "TLSv1.3"))
        {
            line.note(Required, "the peers must support TLS 1.2 or 1.3");
        } else if is_unknown(line) {
            line.note(Closed, UNKNOWN_DIRECTIVE_NOTE);
            unknown.entry(Rc::as_ptr(block).addr()).or_insert_with(|| line.clone());
        }
    }
}

fn is_unknown(line: &Line) -> bool {
    !line.is(TRANSLATED) && line.remark(REMARKS).is_none() && !line.remark_timeout()
}
