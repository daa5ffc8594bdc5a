//! Lines, words and sections.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::rc::Rc;

use crate::draft::Names;
use crate::statement::{AddressFile, Error, IncludeReader, Line, Source, Statement, Status};

const SECTIONS: &str = "global, defaults, frontend, backend, listen, userlist, peers, resolvers, mailers, cache, program, \
    http-errors, ring, log-forward, fcgi-app, crt-store, traces, acme";

/// The sections, each with its lines.
pub(crate) fn read(
    reader: &mut IncludeReader<'_>,
    name: &str,
    text: &str,
) -> Result<Vec<Line>, Error> {
    let mut sections: Vec<(Line, Vec<Line>)> = Vec::new();
    let mut address_files = HashMap::<String, Rc<AddressFile>>::new();
    let mut list_names = Names::default();
    for (index, line) in text.lines().enumerate() {
        let location = format!("{name}:{}", index + 1);
        let failed = |why: String| Error::at(&location, &why);
        let mut words = match split(line, reader.source) {
            Ok(words) => words,
            Err(why) => {
                reader.report(failed(why));
                continue;
            }
        };
        // In addresses, variables need no quotes.
        let at =
            words.first().and_then(|first| ["bind", "server"].iter().position(|own| own == first));
        if let Some(address) =
            at.and_then(|at| words.get_mut(at + 1)).filter(|word| word.contains('$'))
        {
            *address = split(&format!("\"{address}\""), reader.source).map_err(failed)?.concat();
        }
        if words.first().is_some_and(|first| first.starts_with("http-")) {
            words = words.iter().map(|word| with_fetched_variables(word, reader.source)).collect();
        }
        let path = address_file(&words).map(|path| reader.source.absolute(path));
        let mut copied = Vec::new();
        let words = with_lists(reader, &location, words, &mut copied)?;
        let line = Statement::new(&location, &words, None);
        if let Some(path) = path {
            let file = address_files.entry(path.clone()).or_insert_with(|| {
                let stem = Path::new(&path).file_stem().unwrap_or_default().to_string_lossy();
                let list_name = list_names.unique(&stem);
                Rc::new(AddressFile { path, list_name })
            });
            line.address_file.get_or_init(|| Rc::clone(file));
        } else {
            copied.iter().for_each(|file| note_copied(&line, file));
        }
        match sections.last_mut() {
            _ if line.words().is_empty() => {}
            _ if line.is(".*") => {
                return Err(line.error(
                    "conditional blocks are not supported; keep only the lines that apply",
                ));
            }
            _ if line.is(SECTIONS) => sections.push((line, Vec::new())),
            Some((_, lines)) => lines.push(line),
            None => {
                return Err(line.error(
                    "this is in no section, such as `global` or `frontend`; is it a file of HAProxy?",
                ));
            }
        }
    }
    Ok(sections
        .into_iter()
        .map(|(head, lines)| Statement::new(&head.location, &head.words(), Some(lines)))
        .collect())
}

pub(super) fn note_copied(line: &Line, file: &str) {
    let why =
        format!("the entries of {file} are copied, and later changes of that file have no effect");
    line.note(Status::Changed, &why);
}

/// The `FILE` of a line whose only `src` and only `-f` are in a test `src -f FILE`.
fn address_file(words: &[String]) -> Option<&str> {
    let count = |wanted: &str| words.iter().filter(|word| *word == wanted).count();
    if count("src") != 1 || count("-f") != 1 {
        return None;
    }

    let from_fetch = words.iter().map(String::as_str).skip_while(|word| *word != "src");
    match from_fetch.take_while(|word| *word != "}").collect::<Vec<_>>()[..] {
        ["src", "-f", file] | ["src", "-m", "ip", "-f", file] => Some(file),
        _ => None,
    }
}

/// Replaces each `%[env(NAME)]` whose variable is set. Any other stays, and so needs a decision.
fn with_fetched_variables(word: &str, source: &dyn Source) -> String {
    const FETCH: &str = "%[env(";
    let mut parts = word.split(FETCH);
    let mut text = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        match part.split_once(")]") {
            Some((name, rest)) if let Some(value) = source.env(name) => {
                text.extend([&value.replace('%', "%%"), rest]);
            }
            _ => text.extend([FETCH, part]),
        }
    }
    text
}

/// Puts the values of each `-f FILE` behind the flags of its condition, and adds FILE to `copied`.
fn with_lists(
    reader: &mut IncludeReader<'_>,
    location: &str,
    mut words: Vec<String>,
    copied: &mut Vec<String>,
) -> Result<Vec<String>, Error> {
    let has_conditions = words.iter().any(|word| matches!(&**word, "acl" | "{"));
    for at in (0..words.len().saturating_sub(1)).rev() {
        if !has_conditions || words[at] != "-f" || at + 1 == words.len() {
            continue;
        }
        let files = reader.include(location, &words[at + 1], 0)?;
        let values = files.iter().flat_map(|(_, text)| text.lines()).map(str::trim);
        let values: Vec<_> = values
            .filter(|value| !value.is_empty() && !value.starts_with('#'))
            .map(str::to_owned)
            .collect();
        copied.extend(words.drain(at..at + 2).skip(1));
        let end =
            words.iter().skip(at).position(|word| word == "}").map_or(words.len(), |end| at + end);
        words.splice(end..end, values);
    }
    Ok(words)
}

fn split(line: &str, source: &dyn Source) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None, '#') => break,
            (None, ' ' | '\t' | '\r') => words.extend(word.take()),
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (Some(open), _) if open == c => quote = None,
            (None | Some('"'), '\\') => {
                let escaped =
                    chars.next_if(|c| " #\\'\"nrtx".contains(*c) || (*c == '$' && quote.is_some()));
                word.get_or_insert_default().push(match escaped {
                    Some('n') => '\n',
                    Some('r') => '\r',
                    Some('t') => '\t',
                    Some('x') => {
                        u8::from_str_radix(&chars.by_ref().take(2).collect::<String>(), 16)
                            .map_err(|_| "`\\x` needs two hexadecimal digits")?
                            .into()
                    }
                    other => other.unwrap_or('\\'),
                });
            }
            (Some('"'), '$')
                if chars.peek().is_some_and(|c| c.is_ascii_alphabetic() || "{_".contains(*c)) =>
            {
                let name: String = match chars.next_if_eq(&'{') {
                    Some(_) => chars.by_ref().take_while(|c| *c != '}').collect(),
                    None => std::iter::from_fn(|| {
                        chars.next_if(|c| c.is_ascii_alphanumeric() || *c == '_')
                    })
                    .collect(),
                };
                let (name, default) = name
                    .split_once('-')
                    .map_or((&*name, None), |(name, value)| (name, Some(value.to_owned())));
                let value = source
                    .env(name)
                    .or(default)
                    // Logs are not translated, and HAProxy defines some of their variables itself.
                    .or_else(|| {
                        let is_log = words.first().is_some_and(|first: &String| {
                            first == "log"
                                || first.starts_with("log-")
                                || first.ends_with("-format")
                        });
                        is_log.then(|| format!("${{{name}}}"))
                    })
                    .ok_or(format!("the variable {name} is not set; set it as for HAProxy"))?;
                word.get_or_insert_default().push_str(&value);
            }
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    quote.map_or(Ok(words), |open| Err(format!("a {open} is not closed")))
}

/// The options of a `bind` or `server` with their values. All but the listed ones have one.
pub(crate) fn options<'w>(words: &[&'w str]) -> Vec<(&'w str, &'w str)> {
    const FLAGS: &str = "ssl check backup disabled enabled send-proxy send-proxy-v2 send-proxy-v2-ssl send-proxy-v2-ssl-cn \
        check-ssl check-send-proxy check-via-socks4 agent-check accept-proxy defer-accept v4v6 v6only tfo transparent \
        strict-sni allow-0rtt prefer-client-ciphers non-stick stick ssl-reuse tls-tickets generate-certificates";
    let mut words = words.iter().copied();
    let next = || {
        let name = words.next()?;
        let is_flag = name.starts_with("no-")
            || name.starts_with("force-")
            || FLAGS.split(' ').any(|flag| flag == name);
        Some((name, if is_flag { "" } else { words.next().unwrap_or_default() }))
    };
    std::iter::from_fn(next).collect()
}

/// An address in our syntax; `None` for port ranges, relative ports and other families.
pub(super) fn address(word: &str) -> Option<String> {
    let (family, word) = word.split_once('@').unwrap_or(("", word));
    if word.starts_with('/') && matches!(family, "" | "unix") {
        return Some(format!("unix:{word}"));
    }
    let (host, port) = word
        .rsplit_once(':')
        .filter(|(_, port)| matches!(family, "" | "ipv4" | "ipv6") && !port.starts_with('+'))?;
    let port = port.parse::<u16>().ok()?;
    Some(match host.trim_matches(['[', ']']) {
        "" | "*" if family == "ipv6" => format!("[::]:{port}"),
        "" | "*" => format!("0.0.0.0:{port}"),
        host if host.contains(':') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    })
}

/// Our name for what a sample fetch reads, such as `cookie:id` for `req.cook(id)`.
pub(super) fn request_part(fetch: &str) -> Option<String> {
    if fetch == "src" {
        return Some("client-ip".to_owned());
    }

    let (function, name) = fetch.strip_suffix(')')?.split_once('(')?;
    match function.trim_start_matches("req.").trim_start_matches("res.") {
        _ if name.is_empty() || name.contains(',') => None,
        "hdr" | "fhdr" | "shdr" => Some(format!("header:{}", name.to_ascii_lowercase())),
        "cook" | "cookie" | "scook" | "set-cookie" => Some(format!("cookie:{name}")),
        "url_param" | "urlp" => Some(format!("query:{name}")),
        _ => None,
    }
}

/// The position of the first option of a `server`, `server-template` or `default-server`.
pub(super) fn first_option(line: &Line) -> usize {
    match line.word(0) {
        "default-server" => 1,
        "server-template" => 4,
        _ => 3,
    }
}

/// Like [`address`], but the port may be a range.
pub(super) fn bind_address(word: &str) -> Option<String> {
    address(word).or_else(|| {
        let (first, last) = word.rsplit_once('-')?;
        Some(format!("{}-{}", address(first)?, last.parse::<u16>().ok()?))
    })
}

/// The ports of a result of [`bind_address`].
pub(super) fn ports(address: &str) -> Option<RangeInclusive<u16>> {
    let (_, ports) = address.rsplit_once(':')?;
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    Some(first.parse().ok()?..=last.parse().ok()?)
}
