//! Local responses of rules, and templates with variables.

use super::conditions::RuleContext;
use super::sections::{Proxy, Sections};
use crate::request_set::Field;
use crate::statement::{Line, Status};
use crate::table::{HeaderChange, Side, Table};
use crate::values::{number, verbatim};

const ERROR_FILE_NOTE: &str = "this must be an HTTP response with at most 16 KiB of text";

/// The response of `deny` or `return`.
pub(super) fn response(status: u64, mut options: &[&str], line: &Line) -> Option<Table> {
    let mut table = Table::response(status, line);
    loop {
        match options {
            [] => return Some(table),
            ["status" | "deny_status", status, ..] => {
                table.set(key!("respond.status"), number(status)?, line);
            }
            ["string", body, ..] => table.set(key!("respond.body"), *body, line),
            ["content-type", "text/plain", ..] => {}
            ["content-type", name, ..] => {
                let change = HeaderChange::Set(verbatim(name));
                table.header(Side::Response, "content-type", change, line);
            }
            ["hdr", name, value, ..] if !value.contains('%') => {
                table.header(Side::Response, name, HeaderChange::Add(verbatim(value)), line);
                options = &options[1..];
            }
            _ => return None,
        }
        options = &options[2..];
    }
}

/// The response of `monitor-uri`.
pub(super) fn monitor_page(line: &Line) -> Table {
    let mut table = Table::response(200, line);
    let body = "<html><body><h1>200 OK</h1>\nService ready.\n</body></html>\n";
    table.set(key!("respond.body"), body, line);
    table.header(Side::Response, "content-type", HeaderChange::Set("text/html".to_owned()), line);
    table
}

/// The response of a backend without servers: its `errorfile 503`.
pub(super) fn error_file(sections: &Sections<'_>, back: &Proxy) -> Option<Table> {
    let line =
        back.last("errorfile 503").filter(|_| back.all("server, server-template").is_empty())?;
    Some(read_error_file(sections, line).unwrap_or_else(|| {
        line.note(Status::Required, ERROR_FILE_NOTE);
        Table::response(503, line)
    }))
}

/// Replaces the response of a `deny` by the `errorfile` for its status, if there is one.
pub(super) fn with_error_file(sections: &Sections<'_>, proxy: &Proxy, mut denial: Table) -> Table {
    let Some(status) = denial.status() else { return denial };
    let Some(line) = proxy.last(&format!("errorfile {status}")) else { return denial };
    match read_error_file(sections, line) {
        Some(page) => {
            let rule = std::mem::replace(&mut denial, page);
            denial.cite_all(&rule);
        }
        None => line.note(Status::Missing, ERROR_FILE_NOTE),
    }
    denial
}

/// An `errorfile` is a whole HTTP message.
fn read_error_file(sections: &Sections<'_>, line: &Line) -> Option<Table> {
    const MAX_BODY_BYTES: usize = 16 << 10;
    let (_, message) = sections.source.files(line.word(2)).ok()?.pop()?;
    let ends = ["\r\n\r\n", "\n\n"].iter().filter_map(|end| message.split_once(end));
    let (head, body) = ends.min_by_key(|(head, _)| head.len())?;
    let mut head = head.lines();
    let mut table = Table::response(number(head.next()?.split(' ').nth(1)?)?, line);
    table.set(key!("respond.body"), body, line);
    for (name, value) in head.filter_map(|field| field.split_once(':')) {
        if !matches!(&*name.to_ascii_lowercase(), "connection" | "content-length") {
            table.header(Side::Response, name, HeaderChange::Set(verbatim(value.trim())), line);
        }
    }
    (body.len() <= MAX_BODY_BYTES && !body.contains(char::REPLACEMENT_CHARACTER)).then_some(table)
}

pub(super) fn redirect(view: &RuleContext, mut options: &[&str], line: &Line) -> Option<Table> {
    let mut status = 302;
    let mut query = "{query}";
    let mut destination = None;
    loop {
        match options {
            [kind @ ("location" | "prefix" | "scheme"), to, rest @ ..] => {
                (destination, options) = (Some((*kind, *to)), rest);
            }
            ["code", code, rest @ ..] => (status, options) = (number(code)?, rest),
            ["drop-query", rest @ ..] => (query, options) = ("", rest),
            [] => break,
            _ => return None,
        }
    }

    let (kind, to) = destination?;
    let to = if line.is("redirect") { verbatim(to) } else { template(view, to)? };
    let to = match kind {
        "location" => to,
        "prefix" => {
            format!("{}{}{query}", if to == "/" { "" } else { &to }, template(view, "%[path]")?)
        }
        "scheme" => format!("{to}://{}{query}", template(view, "%[hdr(host)]%[path]")?),
        _ => return None,
    };
    Some(Table::redirect(&to, status, line))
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
            "dst_port" => view.port?.to_string(),
            _ if let Some(choices) = name.strip_prefix("ssl_fc,iif(") => {
                let (secure, plain) = choices.strip_suffix(')')?.split_once(',')?;
                let is_literal = !choices.contains(['"', '\'', '(']);
                is_literal.then(|| verbatim(if view.is_tls { secure } else { plain }))?
            }
            "ssl_fc_sni" => "{tls_server_name}".to_owned(),
            "path" => unchanged(Field::Path, "{path}")?,
            "pathq" | "url" | "capture.req.uri" => unchanged(Field::Path, "{path}{query}")?,
            _ => {
                let header = name
                    .trim_start_matches("req.")
                    .strip_prefix("hdr(")?
                    .strip_suffix(')')?
                    .to_ascii_lowercase();
                // HAProxy takes the last address, and we would take those from the client too.
                unchanged(Field::Header(header.clone()), &format!("{{header:{header}}}"))
                    .filter(|_| !header.contains(',') && header != "x-forwarded-for")?
            }
        });
    }
    Some(out + &verbatim(format))
}
