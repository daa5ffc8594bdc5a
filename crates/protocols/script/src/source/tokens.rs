//! Splits Lua code into tokens. Lua itself checks the syntax, so any text is accepted here.

const KEYWORDS: &str = "and break do else elseif end for function goto if in local not or repeat return then until while";
const LONG_SYMBOLS: [&str; 10] = ["...", "..", "::", "==", "~=", "<=", ">=", "<<", ">>", "//"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Includes `nil`, `true` and `false`.
    Name,
    Number,
    String,
    /// An operator, a bracket or a keyword.
    Symbol,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'c> {
    pub(super) kind: Kind,
    pub(super) text: &'c str,
    /// The offset in the code.
    pub(super) start: usize,
}

/// All tokens, without comments.
pub(super) fn tokens(code: &str) -> Vec<Token<'_>> {
    let mut all = Vec::new();
    let mut rest = code.trim_start();

    while !rest.is_empty() {
        if let Some(comment) = rest.strip_prefix("--") {
            let length = long_bracket(comment).or_else(|| comment.find(['\n', '\r']));
            rest = &comment[length.unwrap_or(comment.len())..];
        } else {
            let (kind, length) = first_token(rest);
            all.push(Token { kind, text: &rest[..length], start: code.len() - rest.len() });
            rest = &rest[length..];
        }
        rest = rest.trim_start();
    }
    all
}

/// The kind and the length.
fn first_token(code: &str) -> (Kind, usize) {
    if let Some(length) = long_bracket(code) {
        return (Kind::String, length);
    }

    match code.as_bytes() {
        [quote @ (b'"' | b'\''), ..] => (Kind::String, quoted_length(code.as_bytes(), *quote)),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            (Kind::Number, number_length(code.as_bytes()))
        }
        [b'a'..=b'z' | b'A'..=b'Z' | b'_', ..] => {
            let length = code
                .bytes()
                .take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
                .count();
            let is_keyword = KEYWORDS.split(' ').any(|keyword| keyword == &code[..length]);
            (if is_keyword { Kind::Symbol } else { Kind::Name }, length)
        }
        _ => {
            let long = LONG_SYMBOLS.into_iter().find(|symbol| code.starts_with(symbol));
            (Kind::Symbol, long.map_or(code.ceil_char_boundary(1), str::len))
        }
    }
}

/// The length of a text such as `[==[ … ]==]`, if the code begins with one.
fn long_bracket(code: &str) -> Option<usize> {
    let content = code.strip_prefix('[')?.trim_start_matches('=').strip_prefix('[')?;
    let closing = code[..code.len() - content.len()].replace('[', "]");
    Some(content.find(&closing).map_or(code.len(), |at| at + 2 * closing.len()))
}

fn quoted_length(code: &[u8], quote: u8) -> usize {
    let mut at = 1;
    while let Some(&byte) = code.get(at) {
        at += if byte == b'\\' { 2 } else { 1 };
        if byte == quote {
            return at;
        }
    }
    code.len()
}

fn number_length(code: &[u8]) -> usize {
    let exponent = if matches!(code, [b'0', b'x' | b'X', ..]) { b'p' } else { b'e' };
    let further = code.windows(2).take_while(|pair| match pair[1] {
        b'+' | b'-' => pair[0].eq_ignore_ascii_case(&exponent),
        byte => byte.is_ascii_alphanumeric() || byte == b'.',
    });
    1 + further.count()
}
