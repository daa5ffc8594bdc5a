//! Problems that only show on the machine, after a configuration was loaded: files that cannot be
//! written.

use super::{Hints, PendingDiagnostic, Position, Problems, locate};
use crate::tree::{Data, Table};
use crate::values::unsafe_chars::escape_unsafe_chars;

impl Problems {
    /// Problems with the values of these keys, such as `access_log.path`, each with its message.
    /// `files` are the names and texts of all files of the configuration.
    pub fn of_values(files: &[(&str, &str)], found: &[(&str, String)]) -> Self {
        let diagnostics = found
            .iter()
            .map(|(key, message)| PendingDiagnostic::new(&position(files, key), message.as_str()));
        Self { list: locate(diagnostics.collect(), files), omitted: 0 }
    }
}

impl Hints {
    /// Adds a hint about the value of this key. For `files`, see [`Problems::of_values`].
    pub fn add_for_value(
        &mut self,
        files: &[(&str, &str)],
        key: &str,
        message: &str,
        advice: &str,
    ) {
        let hint = PendingDiagnostic::new(&position(files, key), escape_unsafe_chars(message))
            .with_advice(escape_unsafe_chars(advice));
        self.list.extend(locate(vec![hint], files));
        self.list
            .sort_by_key(|hint| (files.iter().position(|(name, _)| *name == hint.file), hint.line));
    }
}

/// Where the value is. It may also stand alone instead of its table: `access_log = "a.log"`.
fn position(files: &[(&str, &str)], key: &str) -> Position {
    let in_file = |(file, (_, text)): (usize, &(&str, &str))| {
        let main = Table::parse(text).ok()?;
        let mut parts = key.split('.');
        let mut value = main.get(parts.next()?)?;
        for part in parts {
            let Data::Table(table) = &value.data else { break };
            value = table.get(part)?;
        }
        Some(Position { file, span: value.span.clone() })
    };
    files.iter().enumerate().find_map(in_file).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_found_in_whatever_file_and_form_it_has() {
        let files = [
            ("a.toml", "x = 1\n"),
            ("b.toml", "pid_file = \"p\"\naccess_log = \"a.log\"\n[admin]\naudit_log = \"b\"\n"),
        ];
        let found = ["pid_file", "access_log.path", "admin.audit_log"]
            .map(|key| (key, format!("cannot write {key}")));
        let problems = Problems::of_values(&files, &found);
        let lines: Vec<_> =
            problems.list.iter().map(|one| (one.file.as_str(), one.line, one.column)).collect();
        assert_eq!(lines, [("b.toml", 1, 12), ("b.toml", 2, 14), ("b.toml", 4, 13)]);
        assert!(problems.render(false).ends_with("3 problems\n"));
    }
}
