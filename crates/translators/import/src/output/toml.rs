//! Prints blocks as TOML. Notes also quote values in that syntax.

use std::fmt::{self, Display, Write as _};

use evenkeel_config::{Data, Table, Value};
use evenkeel_types::is_unsafe_char;

use crate::table::{Block, Header, Item, Key, NAME};
use crate::values::{is_bare, list};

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

/// A value on one line.
pub(crate) fn printed(value: &Value) -> String {
    match &value.data {
        Data::String(text) => quoted(text),
        Data::Other(kind) => quoted(kind),
        Data::Integer(number) => number.to_string(),
        Data::Boolean(flag) => flag.to_string(),
        Data::Array(all) => format!("[{}]", Vec::from_iter(all.iter().map(printed)).join(", ")),
        Data::Table(table) => format!("{{ {} }}", pairs(table).join(", ")),
    }
}

/// Each `key = value`, in the order in which they were set. Inner tables become dotted keys.
fn pairs(table: &Table) -> Vec<String> {
    let mut members = Vec::from_iter(table.members());
    members.sort_by_key(|member| member.span.start);

    let mut all = Vec::new();
    for member in members {
        let name = key_part(&member.name);
        match member.value.data.as_table() {
            Some(inner) => all.extend(pairs(inner).iter().map(|pair| format!("{name}.{pair}"))),
            None => all.push(format!("{name} = {}", printed(&member.value))),
        }
    }
    all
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

fn key_part(name: &str) -> String {
    if !name.is_empty() && name.chars().all(is_bare) { name.to_owned() } else { quoted(name) }
}

/// A string; a literal one if that saves doubled backslashes.
fn quoted(text: &str) -> String {
    if text.contains(['\\', '"']) && !text.contains(|c| c == '\'' || is_unsafe_char(c)) {
        return format!("'{text}'");
    }
    let escaped = |c| match c {
        '"' | '\\' => format!("\\{c}"),
        '\n' => "\\n".to_owned(),
        '\r' => "\\r".to_owned(),
        c if is_unsafe_char(c) => format!("\\U{:08X}", u32::from(c)),
        c => c.to_string(),
    };
    format!("\"{}\"", text.chars().map(escaped).collect::<String>())
}
