//! Blocks, snippets, named routes and imports.

use std::collections::BTreeMap;
use std::path::Path;

use super::tokens::{self, Token, TokenLine};
use crate::statement::{Error, IncludeReader, Line, MAX_DEPTH, Statement};

/// The most text after imports, since snippets that import others multiply.
const MAX_EXPANDED_BYTES: usize = 16 << 20;
const PRIVATE_RANGES: [&str; 6] =
    ["192.168.0.0/16", "172.16.0.0/12", "10.0.0.0/8", "127.0.0.1/8", "fd00::/8", "::1"];

/// The global options, which have no words; the sites, whose words are their addresses; and a
/// statement without a block for each environment variable.
pub(crate) fn read(
    reader: &mut IncludeReader<'_>,
    name: &str,
    text: &str,
) -> Result<Vec<Line>, Error> {
    let mut expander =
        Expander { reader, definitions: BTreeMap::new(), variables: Vec::new(), bytes: 0 };
    let written = expander.parse(name, text)?;
    let mut lines = expander.expand(&written, None, 0)?.into_iter().peekable();

    let mut blocks = Vec::new();
    while let Some(first) = lines.next() {
        let mut addresses = first.words().join(" ");
        let mut last = first.clone();
        while last.block.is_none()
            && let Some(next) =
                lines.next_if(|next| addresses.ends_with(',') || next.words().is_empty())
        {
            addresses = format!("{addresses} {}", next.words().join(" "));
            last = next;
        }

        // A single site needs no braces.
        let directives = last.block.clone().unwrap_or_else(|| lines.by_ref().collect());
        let addresses: Vec<_> =
            addresses.split([' ', ',']).filter(|word| !word.is_empty()).collect();
        if addresses.is_empty() && !blocks.is_empty() {
            return Err(first
                .error("this block has no address; if that is a variable, set it as for Caddy"));
        }
        blocks.push(Statement::new(&first.location, &addresses, Some(directives)));
    }

    if sites(&blocks).next().is_none() {
        return Err(Error::at(
            name,
            "there is no site; is it a Caddyfile, and are its variables set?",
        ));
    }
    Ok([blocks, expander.variables].concat())
}

pub(crate) fn sites(lines: &[Line]) -> impl Iterator<Item = &Line> {
    lines.iter().filter(|line| line.block.is_some() && !line.words().is_empty())
}

/// The matcher of a directive, and its other arguments.
pub(super) fn arguments(line: &Line) -> (Option<&str>, Vec<&str>) {
    let first = line.word(1);
    let takes_none = line.is("try_files") || (line.is("root, rewrite") && line.words().len() == 2);

    if takes_none || !(first == "*" || first.starts_with(['/', '@'])) {
        return (None, line.rest(1));
    }
    (Some(first).filter(|first| *first != "*"), line.rest(2))
}

/// The name of the file that has this statement.
pub(super) fn file_of(line: &Line) -> &str {
    line.location.rsplit_once(':').map_or("", |(file, _)| file)
}

struct Expander<'r, 'a> {
    reader: &'r mut IncludeReader<'a>,
    /// Snippets as `(name)`, and named routes as `&(name)`.
    definitions: BTreeMap<String, Line>,
    variables: Vec<Line>,
    bytes: usize,
}

impl Expander<'_, '_> {
    fn parse(&mut self, name: &str, text: &str) -> Result<Vec<Line>, Error> {
        let text = tokens::with_environment(name, text, self.reader.source, &mut self.variables);
        let mut lines = block(&mut tokens::split(name, &text)?.into_iter(), None, 0)?;

        for definition in lines.extract_if(.., |line| line.is("(*, &(*") && line.block.is_some()) {
            self.definitions.insert(definition.word(0).to_owned(), definition);
        }
        Ok(lines)
    }

    /// `call` is the `import` whose arguments and block these lines may use.
    fn expand(
        &mut self,
        lines: &[Line],
        call: Option<&Line>,
        depth: usize,
    ) -> Result<Vec<Line>, Error> {
        let mut result = Vec::new();

        for line in lines {
            let words = words_of(line, call)?;
            self.bytes +=
                line.location.len() + words.iter().map(|word| word.len() + 1).sum::<usize>();
            if depth > MAX_DEPTH || self.bytes > MAX_EXPANDED_BYTES {
                return Err(line.error("too much is imported; does a snippet import itself?"));
            }

            if let Some(passed) = call.and_then(|call| passed_block(line, call)) {
                result.extend(self.expand(&passed, None, depth + 1)?);
                continue;
            }

            let invoked = words.last().filter(|_| line.is("invoke"));
            let invoked =
                invoked.and_then(|name| self.definitions.get(&format!("&({name})"))).cloned();
            let inner = invoked.as_ref().unwrap_or(line).block.as_ref();
            let inner = inner.map(|inner| self.expand(inner, call, depth + 1)).transpose()?;

            let line = Statement::new(&line.location, &words, inner);
            if line.is("import") {
                result.extend(self.import(&line, depth + 1)?);
            } else {
                result.push(line);
            }
        }

        Ok(result)
    }

    fn import(&mut self, call: &Line, depth: usize) -> Result<Vec<Line>, Error> {
        if let Some(snippet) = self.definitions.get(&format!("({})", call.word(1))).cloned() {
            return self.expand(snippet.children(), Some(call), depth);
        }

        let pattern = Path::new(file_of(call)).with_file_name(call.word(1));
        let mut result = Vec::new();
        for (name, text) in
            self.reader.include(&call.location, &pattern.to_string_lossy(), depth)?
        {
            let lines = self.parse(&name, &text)?;
            result.extend(self.expand(&lines, Some(call), depth)?);
        }
        Ok(result)
    }
}

/// Reads up to the brace that closes the block which begins at `opening`.
fn block(
    lines: &mut impl Iterator<Item = TokenLine>,
    opening: Option<&str>,
    depth: usize,
) -> Result<Vec<Line>, Error> {
    let mut result = Vec::new();

    while let Some(TokenLine { location, mut tokens }) = lines.next() {
        if opening.is_some() && matches!(&tokens[..], [only] if only.is("}")) {
            return Ok(result);
        }

        let opens = tokens.pop_if(|last| last.is("{")).is_some();
        if tokens.iter().any(|token| token.is("{") || token.is("}")) || depth > MAX_DEPTH {
            return Err(Error::at(
                &location,
                "this brace is misplaced; check the file with `caddy adapt`",
            ));
        }
        if matches!(&tokens[..], [name, only] if name.text.starts_with('@') && only.is_quoted) {
            tokens.insert(1, Token { text: "expression".to_owned(), is_quoted: false });
        }

        let inner = opens.then(|| block(lines, Some(&location), depth + 1)).transpose()?;
        result.push(Statement::new(&location, &texts(tokens), inner));
    }

    opening.map_or(Ok(result), |location| Err(Error::at(location, "this block is not closed")))
}

/// In an expression of several words, the quotes belong to its strings.
fn texts(tokens: Vec<Token>) -> Vec<String> {
    let keyword = tokens.iter().take(3).position(|token| token.is("expression"));
    let keeps_quotes = keyword.is_some_and(|at| tokens.len() > at + 2);

    let text = |token: Token| {
        if keeps_quotes && token.is_quoted { format!("'{}'", token.text) } else { token.text }
    };
    tokens.into_iter().map(text).collect()
}

/// What `{block}` or `{blocks.NAME}` stands for.
fn passed_block(line: &Line, call: &Line) -> Option<Vec<Line>> {
    if line.is("{block}") {
        return Some(call.children().to_vec());
    }

    let name = line.word(0).strip_prefix("{blocks.")?.strip_suffix('}')?;
    Some(match call.all(name).pop() {
        Some(passed) if passed.words().len() == 1 => passed.children().to_vec(),
        Some(passed) => {
            vec![Statement::new(&passed.location, &passed.rest(1), passed.block.clone())]
        }
        None => Vec::new(),
    })
}

/// The words of a line, with the arguments of its import, and with the networks of `private_ranges`.
fn words_of(line: &Line, call: Option<&Line>) -> Result<Vec<String>, Error> {
    let arguments = call.map(|call| call.rest(2)).unwrap_or_default();
    let mut words = Vec::new();

    for word in line.words() {
        if word == "private_ranges" {
            words.extend(PRIVATE_RANGES.map(str::to_owned));
        } else if let Some(several) = argument_range(word, &arguments) {
            words.extend(several.iter().map(|word| (*word).to_owned()));
        } else {
            words.push(
                with_arguments(word, &arguments).ok_or_else(|| {
                    line.error("an import lacks this argument, or it is too long")
                })?,
            );
        }
    }

    Ok(words)
}

/// `{args[1:]}`.
fn argument_range<'a>(word: &str, arguments: &'a [&'a str]) -> Option<&'a [&'a str]> {
    let (start, end) = word.strip_prefix("{args[")?.strip_suffix("]}")?.split_once(':')?;
    let start = if start.is_empty() { 0 } else { start.parse().ok()? };
    let end = if end.is_empty() { arguments.len() } else { end.parse().ok()? };
    arguments.get(start..end)
}

/// Replaces `{args[0]}` and the older `{args.0}`.
fn with_arguments(mut word: &str, arguments: &[&str]) -> Option<String> {
    let mut result = String::new();

    while let Some((before, after)) = word.split_once("{args") {
        let (index, after) = after.split_once('}').filter(|_| result.len() < MAX_EXPANDED_BYTES)?;
        let index: usize = index.trim_matches(['[', ']', '.']).parse().ok()?;
        result.extend([before, arguments.get(index)?]);
        word = after;
    }

    Some(result + word)
}
