//! Prints blocks as TOML.

use std::fmt::{self, Display, Write as _};

use evenkeel_config::{Data, Value};

use crate::table::{Block, Header, Item, Key, NAME};
use crate::values::list;
use crate::values::toml::{key_part, pairs, printed, quoted};

impl Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f)?;
        for comment in &self.comments {
            writeln!(f, "# {comment}")?;
        }
        f.write_str(&self.head())?;

        for item in &self.items {
            f.write_str(&commented(&item.to_string(), item.comment.as_deref()))?;
        }
        if !self.snippets.is_empty() {
            writeln!(f, "{}", Item::new(key!("snippets"), list(&self.snippets)))?;
        }
        Ok(())
    }
}

impl Block {
    /// The lines of the header and of the leading keys.
    pub(crate) fn head(&self) -> String {
        let mut out = match &self.header {
            Header::None => String::new(),
            Header::Table(key) => format!("[{key}]\n"),
            Header::Route(listener) => format!("[[listener.{listener}.route]]\n"),
            Header::Site(host) => format!("[site.{}]\n", quoted(host)),
            Header::SiteRoute(host) => format!("[[site.{}.route]]\n", quoted(host)),
        };
        for item in &self.leading {
            let _ = match &item.comment {
                Some(comment) => writeln!(out, "{item}  # {comment}"),
                None => writeln!(out, "{item}"),
            };
        }
        out
    }
}

/// Without the comment at the end.
impl Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.key, self.printed_value())
    }
}

impl Item {
    /// How much text the key and the value take.
    pub(super) fn bytes(&self) -> usize {
        self.key.to_string().len() + self.printed_value().len()
    }

    fn printed_value(&self) -> String {
        match (&self.value.data, self.row_comments.as_deref()) {
            (Data::Array(steps), _) if self.key.path == key!("health.script") => rows(steps, &[]),
            (Data::Array(elements), Some(comments)) if comments != [None] => {
                rows(elements, comments)
            }
            (Data::Table(types), _) if self.key.path == key!("files.types") => {
                format!("{{{}}}", pairs(types).join(", "))
            }
            _ => printed(&self.value),
        }
    }
}

impl Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.path.split('.').map(|part| if part == NAME { &self.name } else { part });
        f.write_str(&Vec::from_iter(parts.map(key_part)).join("."))
    }
}

/// A list with a line for each element.
fn rows(elements: &[Value], comments: &[Option<String>]) -> String {
    let mut out = "[\n".to_owned();
    for (at, element) in elements.iter().enumerate() {
        let comment = comments.get(at).and_then(Option::as_deref);
        out += &commented(&format!("  {},", printed(element)), comment);
    }
    out + "]"
}

fn commented(toml: &str, comment: Option<&str>) -> String {
    match comment {
        Some(comment) => format!("{toml:<46}  # {comment}\n"),
        None => format!("{toml}\n"),
    }
}
