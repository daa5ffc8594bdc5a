//! `root`, `vars`, `map`, `encode` and `request_body`.

use crate::caddy::matchers::conditions;
use crate::caddy::options::bytes;
use crate::caddy::request::{Flow, Request, unsupported};
use crate::statement::{Line, Status};
use crate::values::{list, number};

pub(in crate::caddy) fn variables(
    arguments: &[&str],
    line: &Line,
    request: &mut Request<'_>,
) -> Flow {
    let words = if line.is("root") { [&["root"], arguments].concat() } else { arguments.to_vec() };

    for (words, line) in conditions(words, line) {
        let [name, value] = words[..] else { return Err(unsupported(line).into()) };
        assign(format!("vars.{name}"), value, line, request);
    }
    Ok(())
}

/// The placeholders of a map that depends on the request stay unknown, which is noted where they are used.
pub(in crate::caddy) fn map(arguments: &[&str], line: &Line, request: &mut Request<'_>) -> Flow {
    let [input, outputs @ ..] = arguments else { return Err(unsupported(line).into()) };
    let Some(input) = request.constant(input, line).filter(|_| line.all("~*").is_empty()) else {
        line.note(
            Status::Missing,
            "only a map without expressions, of a value such as the site's host, is translated",
        );
        return Ok(());
    };

    let entry = line.all(&input).into_iter().find(|entry| entry.word(0) == input);
    for (output, at) in outputs.iter().zip(1..) {
        let entry =
            entry.filter(|entry| !matches!(entry.word(at), "" | "-")).or(line.all("default").pop());
        let value = entry.map_or("", |entry| entry.word(at));
        assign(output.trim_matches(['{', '}']).to_owned(), value, entry.unwrap_or(line), request);
    }
    Ok(())
}

fn assign(name: String, value: &str, line: &Line, request: &mut Request<'_>) {
    drop(line.cite());

    // A later strip of a prefix would change the meaning of `{rest}`.
    match request.expand(value, line).filter(|template| !template.contains("{rest}")) {
        Some(template) => request.variables.insert(name, template),
        None => request.variables.remove(&name),
    };
}

pub(in crate::caddy) fn encode(arguments: &[&str], line: &Line, request: &mut Request<'_>) -> Flow {
    let mut names = arguments.to_vec();

    for option in line.children() {
        match option.words()[..] {
            [name @ ("gzip" | "zstd" | "br"), ref level @ ..] => {
                names.push(name);
                drop(option.cite());
                if !level.is_empty() {
                    option.note(Status::Missing, "see `compress.level`");
                }
            }
            ["minimum_length", length] => {
                let length = number(length).ok_or_else(|| unsupported(option))?;
                request.forwarding.set(key!("compress.min_bytes"), length, option);
            }
            _ => option.note(Status::Changed, "all text is compressed; see `compress.types`"),
        }
    }

    if names.is_empty() {
        names = vec!["zstd", "gzip"];
    }
    names.dedup();
    request.forwarding.set(key!("compress.algorithms"), list(names), line);
    Ok(())
}

pub(in crate::caddy) fn request_body(line: &Line, request: &mut Request<'_>) -> Flow {
    for option in line.children() {
        match option.words()[..] {
            ["max_size", "0"] => {}
            ["max_size", size] if let Some(size) = bytes(size) => {
                let earlier = request.forwarding.number(key!("max_body_bytes"));
                let smallest = size.min(earlier.unwrap_or(size));
                request.forwarding.set(key!("max_body_bytes"), smallest, option);
            }
            ["read_timeout" | "write_timeout", _] => {
                option.note(Status::Missing, "see docs/guides/timeouts.md");
            }
            _ => return Err(unsupported(option).into()),
        }
    }
    Ok(())
}
