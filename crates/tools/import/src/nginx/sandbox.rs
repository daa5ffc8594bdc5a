//! A sandboxed copy for a comparison. It has only the directives listed here, so that it reaches no
//! real server, document or log.

use super::syntax::{address, url};
use crate::comparison::{Invocation, Sandbox, SandboxedConfig};
use crate::statement::{Error, Line, Statement};

const ALLOWED_DIRECTIVES: &str = "server_name, return, rewrite, break, set, internal, satisfy, auth_basic*, auth_request*, valid_referers, \
    add_header, proxy_set_header, proxy_hide_header, proxy_http_version, proxy_protocol, proxy_responses, proxy_ssl, ssl_certificate*, \
    ssl_protocols, ssl_verify_client, ssl_client_certificate, ssl_crl, ssl_preread, ssl_reject_handshake, real_ip_header, least_conn, \
    ip_hash, hash, random, map, geo, split_clients, server_names_hash_*, map_hash_*, absolute_redirect, merge_slashes";

const MAIN: &str =
    "daemon off;\nmaster_process off;\npid nginx.pid;\nerror_log stderr;\nevents {}\n";
const HTTP: &str = "access_log off; root empty; client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; \
    uwsgi_temp_path temp; scgi_temp_path temp;\n";

pub(crate) fn sandboxed_copy(
    lines: &[Line],
    to: &mut Sandbox<'_>,
) -> Result<SandboxedConfig, Error> {
    let mut text = String::new();
    write(
        lines.iter().filter(|line| {
            line.is("load_module") && line.word(1).ends_with("ngx_stream_module.so")
        }),
        &mut text,
    );
    text.push_str(MAIN);
    let copy = lines
        .iter()
        .filter(|line| line.is("http, stream"))
        .map(|top| block(top, top, to))
        .collect::<Result<Vec<_>, _>>()?;
    write(copy.iter(), &mut text);
    let arguments = ["-p", "{folder}", "-e", "stderr", "-c", "{file}"].map(str::to_owned).into();
    Ok((copy, vec![Invocation { arguments, text }]))
}

fn block(top: &Line, outer: &Line, to: &mut Sandbox<'_>) -> Result<Line, Error> {
    let mut lines = Vec::new();
    if outer.is("server") && outer.all("listen").is_empty() {
        lines.push(Statement::new(
            &outer.location,
            &["listen", &to.listener("0.0.0.0:80", outer)?],
            None,
        ));
    }
    for line in outer.children() {
        let with = |first: &str, kept: &[&str]| {
            let options = line
                .rest(2)
                .into_iter()
                .filter(|option| kept.iter().any(|kept| option.starts_with(kept)));
            Statement::new(
                &line.location,
                &[line.word(0), first].into_iter().chain(options).collect::<Vec<_>>(),
                None,
            )
        };
        let first = line.word(1);
        let options = line.rest(2);
        match line.word(0) {
            "proxy_set_header" => drop(to.request_headers.insert(first.to_ascii_lowercase())),
            "add_header" | "proxy_hide_header" => {
                to.response_headers.insert(first.to_ascii_lowercase());
            }
            _ => {}
        }
        lines.push(match line.word(0) {
            "server" if outer.is("upstream") => {
                let role =
                    options.iter().find(|word| matches!(**word, "backup" | "down")).unwrap_or(&"");
                with(
                    &to.target(format!("{} {role}", outer.word(1)).trim(), line)?.to_string(),
                    &["weight", "backup", "down"],
                )
            }
            "server" | "upstream" | "location" | "limit_except" | "if" => block(top, line, to)?,
            "listen" if !options.contains(&"quic") => {
                let name = format!(
                    "{}{}",
                    address(first, 80),
                    if options.contains(&"udp") { " (UDP)" } else { "" }
                );
                with(&to.listener(&name, line)?, &["default", "ssl", "udp", "proxy_protocol"])
            }
            "proxy_pass" => {
                let (scheme, host, path) = url(first);
                let is_upstream = top
                    .all("upstream")
                    .iter()
                    .any(|block| block.word(1).eq_ignore_ascii_case(host));
                let moved =
                    if is_upstream { host.to_owned() } else { to.target(host, line)?.to_string() };
                let scheme = if top.is("stream") {
                    ""
                } else if scheme == "https" {
                    "https://"
                } else {
                    "http://"
                };
                // Add a variable that is empty, so that the directive stays untranslatable.
                let variable = if host.contains('$') || first.starts_with('$') {
                    "$ssl_client_serial"
                } else {
                    ""
                };
                with(&format!("{scheme}{moved}{variable}{path}"), &[])
            }
            "allow" | "deny" => {
                to.network(first).map_or(line.clone(), |network| with(&network.to_string(), &[]))
            }
            // The comparison's client also acts as the proxy in front.
            "set_real_ip_from" => with("127.0.0.0/8", &[]),
            // The copy has no documents, so every request goes on to the named location.
            "try_files" if options.last().is_some_and(|last| last.starts_with('@')) => line.clone(),
            _ if line.is(ALLOWED_DIRECTIVES) => line.clone(),
            _ => continue,
        });
    }
    Ok(Statement::new(&outer.location, &outer.words(), Some(lines)))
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
        out.extend(line.is("http").then_some(HTTP));
        write(line.children().iter(), out);
        out.push_str("}\n");
    }
}
