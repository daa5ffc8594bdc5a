//! Compares the names and paths of files with the patterns of an `.htaccess`.

use evenkeel_types::{Regex, find_at_top_level};

/// An expression that matches nowhere.
const NO_MATCH: &str = r"\b\B";

/// A requested file.
#[derive(Debug, Clone, Copy)]
pub struct HtaccessPath<'p> {
    /// The path by which clients ask for it.
    pub url: &'p str,
    /// Its path from the folder of the `.htaccess`.
    pub in_folder: &'p str,
}

/// What a pattern is compared with.
#[derive(Debug, Clone, Copy)]
pub(super) enum Subject {
    /// `<Files>` and `<FilesMatch>`
    Name,
    /// `RewriteRule`
    Path,
    /// `RedirectMatch` and `RewriteCond`
    Url,
}

/// A regular expression that selects files.
#[derive(Debug, Clone)]
pub(super) struct Pattern {
    subject: Subject,
    regex: String,
    is_negated: bool,
    ignores_case: bool,
}

impl<'p> HtaccessPath<'p> {
    fn text_of(self, subject: Subject) -> &'p str {
        match subject {
            Subject::Name => self.in_folder.rsplit('/').next().unwrap_or_default(),
            Subject::Path => self.in_folder,
            Subject::Url => self.url,
        }
    }
}

impl Pattern {
    pub(super) fn new(subject: Subject, regex: &str) -> Self {
        Self { subject, regex: regex.to_owned(), is_negated: false, ignores_case: false }
    }

    /// A pattern of `mod_rewrite`, which a leading `!` negates.
    pub(super) fn of_rewrite(subject: Subject, text: &str, flags: &str) -> Self {
        let negated = text.strip_prefix('!');
        Self {
            is_negated: negated.is_some(),
            ignores_case: has_flag(flags, &["nc", "nocase"]),
            ..Self::new(subject, negated.unwrap_or(text))
        }
    }

    /// Whether it is one of the usual ways to write "any file", such as `^(.*)$`.
    pub(super) fn selects_all(&self) -> bool {
        let names_nothing = self.regex.chars().all(|own| "^$.*+()/".contains(own));
        let sample = HtaccessPath { url: "/folder/file", in_folder: "file" };
        // With an invalid expression, Apache serves nothing.
        let may_match = || matches(&self.regex, sample.text_of(self.subject), false) != Some(false);
        names_nothing && !self.is_negated && may_match()
    }

    /// Whether Apache would select the file.
    pub(super) fn surely_selects(&self, path: HtaccessPath<'_>) -> bool {
        let text = path.text_of(self.subject);
        let by_other_alternatives = || {
            let narrower = replace_look_arounds(&self.regex, NO_MATCH);
            matches(&narrower, text, self.ignores_case).filter(|is_match| *is_match)
        };
        let result = matches(&self.regex, text, self.ignores_case).or_else(by_other_alternatives);
        result == Some(!self.is_negated)
    }

    /// Whether it would select the file as it is spelled, or if letter case is ignored.
    pub(super) fn selects_in_any_case(&self, path: HtaccessPath<'_>) -> bool {
        self.surely_selects(path)
            || Self { ignores_case: true, ..self.clone() }.surely_selects(path)
    }

    /// Also true in case of doubt. An expression that cannot be evaluated counts if it seems to be about PHP.
    pub(super) fn may_select(&self, path: HtaccessPath<'_>) -> bool {
        let text = path.text_of(self.subject);
        if self.is_negated {
            return matches(&self.regex, text, self.ignores_case) != Some(true);
        }

        let wider = replace_look_arounds(&self.regex, "");
        [self.ignores_case, true].into_iter().any(|ignores_case| {
            matches(&self.regex, text, ignores_case)
                .or_else(|| matches(&wider, text, ignores_case))
                .unwrap_or_else(|| self.regex.to_ascii_lowercase().contains("ph"))
        })
    }
}

/// Whether flags such as `[NC,L]` have one of these names, which are in lower case.
pub(super) fn has_flag(flags: &str, names: &[&str]) -> bool {
    flags.to_ascii_lowercase().split(['[', ',', ']']).any(|flag| names.contains(&flag))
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

/// `None` if the expression is invalid, or has a look-ahead after its beginning.
fn matches(pattern: &str, text: &str, ignores_case: bool) -> Option<bool> {
    let regex = match (pattern.strip_prefix("^(?!"), ignores_case) {
        (Some(rest), false) => Regex::whole(&format!("(?!{rest}.*")),
        (Some(rest), true) => Regex::whole_ignore_case(&format!("(?!{rest}.*")),
        (None, false) => Regex::anywhere(pattern),
        (None, true) => Regex::anywhere(&format!("(?i){pattern}")),
    };
    Some(regex.ok()?.matches(text.as_bytes()))
}

/// Replaces the negative look-arounds, which cannot be evaluated.
fn replace_look_arounds(pattern: &str, replacement: &str) -> String {
    replace_groups(&replace_groups(pattern, "(?!", replacement), "(?<!", replacement)
}

/// Replaces the groups that begin with `opening`.
fn replace_groups(mut pattern: &str, opening: &str, replacement: &str) -> String {
    let mut kept = String::new();
    while let Some((before, inner)) = pattern.split_once(opening)
        && let Some(end) = find_at_top_level(inner, ')')
    {
        kept.extend([before, replacement]);
        pattern = &inner[end + 1..];
    }
    kept + pattern
}
