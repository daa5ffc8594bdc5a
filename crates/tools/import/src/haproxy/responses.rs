//! Local responses of rules, and templates with variables.

use super::conditions::RuleContext;
use super::sections::{Proxy, Sections};
use crate::conditions::Field;
use crate::draft::{DraftConfig, Pool};
use crate::statement::{Line, LineStatus};
use crate::table::{HeaderChange, Table};
use crate::values::{number, replacement, text, verbatim};

/// Our default `admin.bind`.
const ADMIN_ADDRESS: &str = "127.0.0.1:9900";

/// The response of `deny` or `return`.
pub(super) fn response(status: u64, mut options: &[&str], line: &Line) -> Option<Table> {
    let mut table = Table::response(status, line);
    loop {
        match options {
            [] => return Some(table),
            ["status" | "deny_status", status, ..] => {
                table.set("respond.status", number(status)?, line);
            }
            ["string", body, ..] => table.set("respond.body", text(body), line),
            ["content-type", "text/plain", ..] => {}
            ["content-type", name, ..] => {
                table.header("response", "content-type", HeaderChange::Set(verbatim(name)), line);
            }
            ["hdr", name, value, ..] if !value.contains('%') => {
                table.header("response", name, HeaderChange::Add(verbatim(value)), line);
                options = &options[1..];
            }
            _ => return None,
        }
        options = &options[2..];
    }
}

/// A route to the metrics of the admin API. Its path is fixed, so clients reach nothing else there.
pub(super) fn metrics(line: &Line, draft: &mut DraftConfig) -> Table {
    let mut target = Table::default();
    target.set("address", text(ADMIN_ADDRESS), line);
    let pool = Pool { name: "metrics".to_owned(), targets: vec![target], ..Pool::default() };
    let mut route = Table::default();
    route.set("pool", draft.pool(pool), line);
    route.set("rewrite.regex", replacement("^.*$", "/metrics"), line);
    route.set("rewrite.host", text(ADMIN_ADDRESS), line);
    line.note(LineStatus::Changed, "this path serves Evenkeel's metrics, in the Prometheus format");
    route
}

/// The response of a backend without servers: its `errorfile 503`, which is a whole HTTP message.
pub(super) fn error_file(sections: &Sections<'_>, back: &Proxy) -> Option<Table> {
    const MAX_BODY_BYTES: usize = 16 << 10;
    let line =
        back.last("errorfile 503").filter(|_| back.all("server, server-template").is_empty())?;
    let read = || {
        let (_, message) = sections.source.files(line.word(2)).ok()?.pop()?;
        let (head, body) = ["\r\n\r\n", "\n\n"]
            .iter()
            .filter_map(|end| message.split_once(end))
            .min_by_key(|(head, _)| head.len())?;
        let mut head = head.lines();
        let mut table = Table::response(number(head.next()?.split(' ').nth(1)?)?, line);
        table.set("respond.body", text(body), line);
        for (name, value) in head.filter_map(|field| field.split_once(':')) {
            if !matches!(&*name.to_ascii_lowercase(), "connection" | "content-length") {
                table.header("response", name, HeaderChange::Set(verbatim(value.trim())), line);
            }
        }
        (body.len() <= MAX_BODY_BYTES && !body.contains(char::REPLACEMENT_CHARACTER))
            .then_some(table)
    };
    Some(read().unwrap_or_else(|| {
        line.note(
            LineStatus::Required,
            "this must be an HTTP response with at most 16 KiB of text",
        );
        Table::response(503, line)
    }))
}

pub(super) fn redirect(
    view: &RuleContext,
    kind: &str,
    to: &str,
    mut options: &[&str],
    line: &Line,
) -> Option<Table> {
    let mut status = 302;
    let mut query = "{query}";
    loop {
        match options {
            ["code", code, rest @ ..] => (status, options) = (number(code)?, rest),
            ["drop-query", rest @ ..] => (query, options) = ("", rest),
            [] => break,
            _ => return None,
        }
    }
    let to = if line.is("redirect") { verbatim(to) } else { template(view, to)? };
    let to = match kind {
        "location" => to,
        "prefix" => {
            format!("{}{}{query}", if to == "/" { "" } else { &to }, template(view, "%[path]")?)
        }
        "scheme" => format!("{to}://{}{query}", template(view, "%[hdr(host)]%[path]")?),
        _ => return None,
    };
    let mut table = Table::default();
    table.set("redirect", format!("{{ to = {}, status = {status} }}", text(to)), line);
    Some(table)
}

/// Converts a HAProxy log-format string to one of our templates.
pub(super) fn template(view: &RuleContext, mut format: &str) -> Option<String> {
    let mut out = String::new();
    let unchanged =
        |field, variable: &str| (!view.changed.contains(&field)).then(|| variable.to_owned());
    while let Some((plain, rest)) = format.split_once('%') {
        let name;
        (name, format) = match rest.strip_prefix('[') {
            Some(fetch) => fetch.split_once(']')?,
            None => rest.split_at_checked(if rest.starts_with('%') { 1 } else { 2 })?,
        };
        out.push_str(&verbatim(plain));
        out.push_str(&match name {
            "%" => "%".to_owned(),
            "src" | "ci" => "{client_ip}".to_owned(),
            "src_port" | "cp" => "{client_port}".to_owned(),
            "method" | "HM" => "{method}".to_owned(),
            "ssl_fc" => u8::from(view.is_tls).to_string(),
            "ssl_fc_sni" => "{tls_server_name}".to_owned(),
            "path" => unchanged(Field::Path, "{path}")?,
            "pathq" | "url" | "capture.req.uri" => unchanged(Field::Path, "{path}{query}")?,
            _ => {
                let header = name
                    .trim_start_matches("req.")
                    .strip_prefix("hdr(")?
                    .strip_suffix(')')?
                    .to_ascii_lowercase();
                unchanged(Field::Header(header.clone()), &format!("{{header:{header}}}"))
                    .filter(|_| !header.contains(','))?
            }
        });
    }
    Some(out + &verbatim(format))
}
