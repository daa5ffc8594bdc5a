//! Directives, blocks and `include`.

use std::iter::Peekable;
use std::str::Chars;

use evenkeel_translation::syntax::split_variable;

use crate::statement::{Error, IncludeReader, Line, MAX_DEPTH, Statement, Status, flattened};

/// The directives that name a file, relative to the configuration.
const WITH_PATH: &str = "ssl_certificate, ssl_certificate_key, ssl_client_certificate, ssl_crl, auth_basic_user_file, \
    proxy_ssl_certificate, proxy_ssl_certificate_key, proxy_ssl_trusted_certificate";

/// The folder of the configuration, as in the official image, and the prefixes of common packages.
const PREFIXES: [&str; 5] =
    ["", "/usr/share/nginx/", "/var/lib/nginx/", "/usr/local/nginx/", "../"];

/// The variables that begin a path.
const PATH_VARIABLES: [&str; 4] = ["$request_uri", "${request_uri}", "$uri", "${uri}"];

/// The directives of a whole configuration. The file of a single site is taken for the content of
/// `http`.
pub(crate) fn read(
    reader: &mut IncludeReader<'_>,
    name: &str,
    text: &str,
    may_stay: fn(&Line) -> bool,
) -> Result<Vec<Line>, Error> {
    let lines = Parser::new(name, text, may_stay).block(reader, 0, false)?;
    if lines.iter().any(|line| line.is("server")) {
        let http = Statement::new(name, &["http"], Some(lines));
        return Ok(vec![http]);
    }
    Ok(lines)
}

/// Whether [`read`] has put this block around a single site. It then has no line number.
pub(crate) fn is_implied(http: &Line) -> bool {
    http.location.rsplit_once(':').is_none_or(|(_, line)| line.parse::<usize>().is_err())
}

/// nginx reads a relative path from the folder of `nginx.conf`, where the file of a single site is not.
fn include_path(reader: &IncludeReader<'_>, path: &str) -> String {
    let exists = |path: &String| {
        reader.source.files(&path.replace("[.]", ".")).is_ok_and(|found| !found.is_empty())
    };
    let is_own = path.starts_with('/') || path.contains('*');
    let mut places = ["", "../", "/etc/nginx/"]
        .into_iter()
        .filter(|_| !is_own)
        .map(|folder| format!("{folder}{path}"));
    places.find(exists).unwrap_or_else(|| path.to_owned())
}

/// A relative `root` or `alias` begins at the prefix with which nginx was built.
fn below_prefix(line: &Line, reader: &IncludeReader<'_>) -> Line {
    let source = reader.source;
    let first = line.word(1).trim_start_matches("./").split(['/', '$']).next().unwrap_or_default();
    let exists = |prefix: &&str| source.is_folder(&format!("{prefix}{first}"));

    let Some(prefix) = PREFIXES.into_iter().find(exists) else { return line.clone() };
    let path = source.absolute(&format!("{prefix}{}", line.word(1).trim_start_matches("./")));

    let absolute = Statement::new(&line.location, &[line.word(0), &path], None);
    absolute.note(Status::Changed, "this path was relative; check that `nginx -V` has this prefix");
    absolute
}

struct Parser<'t> {
    name: &'t str,
    chars: Peekable<Chars<'t>>,
    line: usize,
    /// Whether a line may stay in its included file.
    may_stay: fn(&Line) -> bool,
    /// The text has a path that depends on the folder of the main file.
    has_relative_path: bool,
}

impl<'t> Parser<'t> {
    fn new(name: &'t str, text: &'t str, may_stay: fn(&Line) -> bool) -> Self {
        Self { name, chars: text.chars().peekable(), line: 1, may_stay, has_relative_path: false }
    }

    fn block(
        &mut self,
        reader: &mut IncludeReader<'_>,
        depth: usize,
        is_inner: bool,
    ) -> Result<Vec<Line>, Error> {
        let mut lines = Vec::new();
        let mut words = Vec::<String>::new();
        let mut location = String::new();
        loop {
            self.skip_blanks();
            if words.is_empty() {
                location = format!("{}:{}", self.name, self.line);
            }
            let failed = |why| Err(Error::at(&location, why));
            let block = match (self.next_if(|_| true), words.is_empty()) {
                (None, true) if !is_inner => return Ok(lines),
                (Some('}'), true) if is_inner => return Ok(lines),
                (None, true) => return failed("a `}` is missing"),
                (None | Some('}'), false) => return failed("a `;` is missing"),
                (Some(';' | '{' | '}'), true) => return failed("a directive is expected here"),
                (Some('{'), false) if depth >= MAX_DEPTH => {
                    return failed("blocks are nested too deeply");
                }
                (Some('{'), false) if words[0].ends_with("_lua_block") => {
                    return failed("Lua cannot be imported; see docs/guides/external-services.md");
                }
                (Some('{'), false) => Some(self.block(reader, depth + 1, true)?),
                (Some(';'), false) => None,
                (Some(first), _) => {
                    words.push(
                        self.word(first)
                            .ok_or_else(|| Error::at(&location, "a quote is not closed"))?,
                    );
                    continue;
                }
            };
            let line = Statement::new(&location, &std::mem::take(&mut words), block);
            let names_file = line.is("include") || line.is(WITH_PATH);
            self.has_relative_path |= names_file && !line.word(1).starts_with('/');
            if line.is("include") {
                lines.extend(self.include(line, reader, depth)?);
            } else if line.is("root, alias") && !line.word(1).starts_with(['/', '$']) {
                lines.push(below_prefix(&line, reader));
            } else if line.is(WITH_PATH) {
                lines.push(Statement::new(
                    &location,
                    &[line.word(0), &reader.source.absolute(line.word(1))],
                    None,
                ));
            } else {
                lines.push(line);
            }
        }
    }

    /// The lines that take the place of an `include`.
    fn include(
        &self,
        line: Line,
        reader: &mut IncludeReader<'_>,
        depth: usize,
    ) -> Result<Vec<Line>, Error> {
        let pattern = include_path(reader, line.word(1));
        let files = reader.include(&line.location, &pattern, depth)?;
        if files.is_empty() {
            // The line stays for a note: the files may be on another machine.
            return Ok(vec![line]);
        }

        let source = reader.source;
        let include =
            |path: &str| Statement::new(&line.location, &["include", &source.absolute(path)], None);
        let mut lines = Vec::new();
        let mut may_all_stay = true;
        for (name, text) in files {
            let mut parser = Parser::new(&name, &text, self.may_stay);
            let content = parser.block(reader, depth + 1, false)?;
            let is_unchanged =
                !parser.has_relative_path && flattened(&content).into_iter().all(self.may_stay);

            if (self.may_stay)(&line) && is_unchanged {
                // As a pattern, it lets nginx start after the file has been removed.
                let optional = name.rsplit_once('.').map(|(stem, end)| format!("{stem}[.]{end}"));
                lines.push(include(&optional.unwrap_or(name)));
            } else {
                may_all_stay = false;
                lines.extend(content);
            }
        }

        // The pattern also matches the files that are added later.
        Ok(if may_all_stay { vec![include(&pattern)] } else { lines })
    }

    fn next_if(&mut self, fits: impl FnOnce(&char) -> bool) -> Option<char> {
        self.chars.next_if(fits).inspect(|c| self.line += usize::from(*c == '\n'))
    }

    fn skip_blanks(&mut self) {
        while let Some(c) = self.next_if(|c| c.is_ascii_whitespace() || *c == '#') {
            while c == '#' && self.next_if(|c| *c != '\n').is_some() {}
        }
    }

    fn word(&mut self, first: char) -> Option<String> {
        let quote = Some(first).filter(|c| matches!(c, '"' | '\''));
        let mut word = String::new();
        let mut first = quote.is_none().then_some(first);
        loop {
            let ends = |c: &char| {
                c.is_ascii_whitespace() || *c == ';' || (*c == '{' && !word.ends_with('$'))
            };
            match first.take().or_else(|| self.next_if(|c| quote.is_some() || !ends(c))) {
                end if end == quote => return Some(word),
                Some('\\') => match self.next_if(|_| true)? {
                    'n' => word.push('\n'),
                    'r' => word.push('\r'),
                    't' => word.push('\t'),
                    c @ ('"' | '\'' | '\\') => word.push(c),
                    c => word.extend(['\\', c]),
                },
                c => word.push(c?),
            }
        }
    }
}

/// An address of `listen` or of a server as we write it.
pub(super) fn address(word: &str, default_port: u16) -> String {
    if word.splitn(2, '-').all(|port| port.parse::<u16>().is_ok()) {
        format!("0.0.0.0:{word}")
    } else if word.contains(':') && !word.ends_with(']') {
        word.replace('*', "0.0.0.0")
    } else {
        format!("{}:{default_port}", word.replace('*', "0.0.0.0"))
    }
}

/// The address of a `listen`, or of a server that has none.
pub(crate) fn listen_address(line: &Line) -> String {
    let word = if line.is("listen") { line.word(1) } else { "80" };
    address(word, 80).replace("localhost:", "127.0.0.1:")
}

/// The scheme, host and path of a `proxy_pass`; the first and the last may be empty.
pub(super) fn url(word: &str) -> (&str, &str, &str) {
    let (scheme, rest) = word.split_once("://").unwrap_or(("", word));
    let end = match rest.strip_prefix("unix:") {
        Some(socket) => socket.find(':').map(|end| end + "unix:".len()),
        None => rest
            .find('/')
            .into_iter()
            .chain(PATH_VARIABLES.iter().filter_map(|name| rest.find(name)))
            .min(),
    };
    let (host, path) = rest.split_at(end.unwrap_or(rest.len()));
    (scheme, host, path.trim_start_matches(':'))
}

/// The scheme and host of a `proxy_pass`, as they are written.
pub(super) fn without_path(word: &str) -> &str {
    word.strip_suffix(url(word).2).unwrap_or(word)
}

/// The words of an `if` without their parentheses.
pub(super) fn condition_words(line: &Line) -> Option<Vec<&str>> {
    let mut words = line.rest(1);
    *words.first_mut()? = words.first()?.strip_prefix('(')?;
    *words.last_mut()? = words.last()?.strip_suffix(')')?;
    words.retain(|word| !word.is_empty());
    Some(words)
}

/// Splits what follows a `$` into the name of the variable, and the rest.
pub(super) fn variable(part: &str) -> Option<(&str, &str)> {
    // The name of a group is one digit.
    let is_group = part.starts_with(|c: char| c.is_ascii_digit());
    if is_group { Some(part.split_at(1)) } else { split_variable(part) }
}
