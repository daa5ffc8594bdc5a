//! Finds the part of a file that has one site, without parsing the other sites.
//!
//! Editing parses its text several times, which with thousands of sites takes longer than a reload.

use std::borrow::Cow;
use std::ops::Range;

use evenkeel_policy::route_keys::ROUTE;
use evenkeel_schema::tree::Table;
use toml_parser::lexer::TokenKind;
use toml_parser::{ParseError, Source};

use super::WrittenSite;
use crate::sections::site::names;
use crate::sections::top_level::TOP;

/// A part of a file that is TOML by itself, and can be read and edited in place of the whole file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excerpt(Range<usize>);

/// A header, such as `[site."a.test"]`, whose section ends at the next one.
struct Section<'t> {
    /// The start of the header's line.
    start: usize,
    keys: Vec<Cow<'t, str>>,
    /// One of its keys is, or may be, `name`.
    has_name: bool,
}

impl Excerpt {
    /// All of a text.
    pub fn whole(text: &str) -> Self {
        Self(0..text.len())
    }

    /// The site with this name in a valid file, with its sections and one more on each side, since
    /// comments and blank lines belong to either neighbour. `None` if the site is not there, is
    /// written without a header, or has other tables between its sections.
    pub fn of_site(text: &str, name: &str) -> Option<(Self, WrittenSite)> {
        let sections = sections(text);
        let start_of = |index: usize| sections.get(index).map_or(text.len(), |one| one.start);

        for (first, section) in sections.iter().enumerate() {
            let (Some(header), 2) = (section.site(), section.keys.len()) else { continue };
            let own_text = &text[section.start..start_of(first + 1)];
            if !section.may_have_name(header, own_text, name) {
                continue;
            }

            let is_own = |section: &&Section<'_>| section.site() == Some(header);
            let count = sections[first..].iter().take_while(is_own).count();
            let start = first.checked_sub(1).map_or(0, start_of);
            let excerpt = Self(start..start_of(first + count + 1));

            if let Some(site) = WrittenSite::by_name(excerpt.text(text), name)
                && site.header == header
            {
                let is_complete = sections.iter().filter(is_own).count() == count;
                return is_complete.then_some((excerpt, site));
            }
        }
        None
    }

    /// The last section of a valid file, which a new site follows.
    pub fn of_end(text: &str) -> Self {
        // After a header of a site, `site` cannot be an inline table.
        match sections(text).last() {
            Some(last) if last.site().is_some() => Self(last.start..text.len()),
            _ => Self::whole(text),
        }
    }

    /// Returns the excerpt's text. `file` must be the text in which the excerpt was found.
    pub fn text<'t>(&self, file: &'t str) -> &'t str {
        &file[self.0.clone()]
    }

    /// Returns `file` with `text` in place of the excerpt.
    pub fn replace(&self, file: &str, text: &str) -> String {
        [&file[..self.0.start], text, &file[self.0.end..]].concat()
    }
}

impl Section<'_> {
    /// The header of the site that it belongs to.
    fn site(&self) -> Option<&str> {
        match &self.keys[..] {
            [kind, header, ..] if kind == TOP.site.name() => Some(header),
            _ => None,
        }
    }

    /// A quick test, which a name with escapes fails.
    fn may_have_name(&self, header: &str, text: &str, name: &str) -> bool {
        if self.has_name && text.contains(name) {
            return true;
        }
        names::of_site(header, &Table::new()).is_some_and(|own| own == name)
    }
}

fn sections(text: &str) -> Vec<Section<'_>> {
    let source = Source::new(text);
    let mut sections: Vec<Section<'_>> = Vec::new();
    let mut depth = 0_usize;
    // The start of the line, as long as it has had only white space.
    let mut line_start = Some(0);
    let mut is_in_header = false;

    for token in source.lex() {
        let at_line_start = line_start.take();
        match token.kind() {
            TokenKind::Whitespace => line_start = at_line_start,
            TokenKind::Newline => {
                line_start = Some(token.span().end());
                is_in_header = false;
            }
            TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket => {
                if let (0, Some(start)) = (depth, at_line_start) {
                    sections.push(Section { start, keys: Vec::new(), has_name: false });
                    is_in_header = true;
                }
                depth += 1;
            }
            TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket => {
                depth = depth.saturating_sub(1);
            }
            TokenKind::Atom | TokenKind::BasicString | TokenKind::LiteralString => {
                let (Some(section), Some(raw)) = (sections.last_mut(), source.get(token)) else {
                    continue;
                };
                if is_in_header {
                    let mut key = Cow::Borrowed("");
                    raw.decode_key(&mut key, &mut None::<ParseError>);
                    section.keys.push(key);
                } else if depth == 0 && at_line_start.is_some() {
                    section.has_name |= raw.as_str().contains(ROUTE.name.name());
                }
            }
            _ => {}
        }
    }
    sections
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "grace = '1s'
[site.'a.test']
respond.body = '''
[site.'b.test']
'''
[pool.p]
targets = [
  ['[site.c]'],
]
  [ site . \"b.test\" ] # The shop.
name = 'shop'
[[site.'b.test'.route]]
name = 'api'
[site.'c.test']
[site.'d.test']
[site.'a.test'.headers]
";

    #[test]
    fn an_excerpt_has_the_site_and_the_sections_beside_it() {
        let (excerpt, site) = Excerpt::of_site(FILE, "shop").unwrap();

        assert_eq!(Some(site), WrittenSite::by_name(FILE, "shop"));
        assert!(excerpt.text(FILE).starts_with("[pool.p]\n"));
        assert!(excerpt.text(FILE).ends_with("'api'\n[site.'c.test']\n"));
        assert_eq!(excerpt.replace(FILE, excerpt.text(FILE)), FILE);
    }

    #[test]
    fn a_route_a_renamed_site_and_a_divided_site_have_no_excerpt() {
        for name in ["api", "b.test", "a.test", "e.test"] {
            assert_eq!(Excerpt::of_site(FILE, name), None, "{name}");
        }
        assert!(Excerpt::of_site(FILE, "d.test").is_some());
    }

    #[test]
    fn the_end_is_the_last_section_only_if_that_belongs_to_a_site() {
        assert_eq!(Excerpt::of_end(FILE).text(FILE), "[site.'a.test'.headers]\n");
        for text in ["site = {}\n[pool.p]", ""] {
            assert_eq!(Excerpt::of_end(text), Excerpt::whole(text));
        }
    }
}
