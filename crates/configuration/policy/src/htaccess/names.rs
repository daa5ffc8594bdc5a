//! Compares the names and paths of files with the patterns of an `.htaccess`, without regard to case.

use evenkeel_types::{Regex, find_at_top_level};

/// A requested file.
#[derive(Debug, Clone, Copy)]
pub struct HtaccessPath<'p> {
    /// Its path from the root, without a leading slash.
    pub in_root: &'p str,
    /// Its path from the folder of the `.htaccess`.
    pub in_folder: &'p str,
}

/// An expression that denies scripts, by what it is compared with.
#[derive(Debug)]
pub(super) enum ScriptRule {
    /// `<Files>` and `<FilesMatch>`
    Name(String),
    /// `RewriteRule`, whose expression may be negated with `!`.
    Path(String),
    /// `RedirectMatch`
    Url(String),
}

impl HtaccessPath<'_> {
    pub(super) fn name(&self) -> &str {
        self.in_folder.rsplit('/').next().unwrap_or_default()
    }
}

impl ScriptRule {
    /// In case of doubt, the script is denied.
    pub(super) fn denies(&self, path: HtaccessPath<'_>) -> bool {
        match self {
            Self::Name(pattern) => may_match(pattern, path.name()),
            Self::Path(pattern) => match pattern.strip_prefix('!') {
                Some(negated) => !surely_matches(negated, path.in_folder),
                None => may_match(pattern, path.in_folder),
            },
            Self::Url(pattern) => may_match(pattern, &format!("/{}", path.in_root)),
        }
    }
}

/// The text in lower case, except for escapes such as `\S`.
pub(super) fn lower_case_pattern(text: &str) -> String {
    let mut is_escaped = false;
    let mut lower = String::with_capacity(text.len());
    for own in text.chars() {
        lower.push(if is_escaped { own } else { own.to_ascii_lowercase() });
        is_escaped = own == '\\' && !is_escaped;
    }
    lower
}

/// Characters other than `*`, `?` and classes stand for themselves.
pub(super) fn regex_of_glob(glob: &str) -> String {
    let mut regex = String::from("^");
    let mut is_in_class = false;
    for byte in glob.bytes() {
        match (byte, is_in_class) {
            (b'[', false) | (b']', true) => {
                regex.push(byte.into());
                is_in_class = !is_in_class;
            }
            (b'!' | b'^', true) if regex.ends_with('[') => regex.push('^'),
            (b'-', true) => regex.push('-'),
            (b'*', false) => regex.push_str(".*"),
            (b'?', false) => regex.push('.'),
            _ => regex.push_str(&format!(r"\x{byte:02x}")),
        }
    }
    regex + "$"
}

/// Whether an expression in lower case is sure to match.
pub(super) fn surely_matches(pattern: &str, text: &str) -> bool {
    compile(pattern).is_some_and(|regex| regex.matches(text.to_ascii_lowercase().as_bytes()))
}

/// An expression that cannot be evaluated counts as a match if it seems to be about PHP.
fn may_match(pattern: &str, text: &str) -> bool {
    let wider = || without_groups(&without_groups(pattern, "(?!"), "(?<!");
    match compile(pattern).or_else(|| compile(&wider())) {
        Some(regex) => regex.matches(text.to_ascii_lowercase().as_bytes()),
        None => pattern.contains("ph"),
    }
}

/// `None` if the expression is invalid, or has a look-ahead after its beginning.
fn compile(pattern: &str) -> Option<Regex> {
    match pattern.strip_prefix("^(?!") {
        Some(rest) => Regex::whole(&format!("(?!{rest}.*")).ok(),
        None => Regex::anywhere(pattern).ok(),
    }
}

/// Removes the groups that begin with `opening`. Without a negative look-around, an expression matches more.
fn without_groups(mut pattern: &str, opening: &str) -> String {
    let mut kept = String::new();
    while let Some((before, inner)) = pattern.split_once(opening)
        && let Some(end) = find_at_top_level(inner, ')')
    {
        kept.push_str(before);
        pattern = &inner[end + 1..];
    }
    kept + pattern
}
