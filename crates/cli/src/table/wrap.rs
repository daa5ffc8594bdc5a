//! Wraps text that is too long for its line or column.

use super::TableStyle;
use crate::output::sanitize;

/// Shows that a line continues the one before.
const INDENT: usize = 2;

impl TableStyle {
    /// Sanitizes and wraps a sentence. Words stay whole, so that paths and URLs can be copied.
    pub(crate) fn wrapped(self, text: &str) -> String {
        self.hanging(text, INDENT)
    }

    /// [`TableStyle::wrapped`], with so many spaces before further lines.
    pub(crate) fn hanging(self, text: &str, indent: usize) -> String {
        let text = sanitize(text);
        let width = usize::from(self.width);
        let between = format!("\n{}", " ".repeat(indent));
        lines(&text, width, width.saturating_sub(indent)).join(between.as_str()) + "\n"
    }
}

/// A row, followed by rows with what does not fit into `room` characters (at least 1) of this
/// column. A word that is longer is split, or it would widen all rows.
pub(super) fn rows<const N: usize>(
    cells: [String; N],
    column: usize,
    room: usize,
) -> Vec<[String; N]> {
    let mut pieces: Vec<String> = Vec::new();
    for line in lines(&cells[column], room, room) {
        let characters: Vec<char> = line.chars().collect();
        pieces.extend(characters.chunks(room).map(|piece| piece.iter().collect::<String>()));
    }
    let mut rows = vec![cells];
    rows.resize(pieces.len().max(1), std::array::from_fn(|_| String::new()));
    for (row, piece) in rows.iter_mut().zip(pieces) {
        row[column] = piece;
    }
    rows
}

/// Splits at spaces: `room` characters for the first line, `later` for the others. A longer word
/// has a line of its own.
fn lines(text: &str, mut room: usize, later: usize) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut rest = text.trim_end();
    while let Some((limit, _)) = rest.char_indices().nth(room) {
        let begin = rest.len() - rest.trim_start().len();
        let mut spaces = rest.match_indices(' ').map(|(at, _)| at).filter(|at| *at > begin);
        let Some(first) = spaces.next() else { break };
        let end = spaces.take_while(|at| *at <= limit).last().unwrap_or(first);
        lines.push(rest[..end].trim_end());
        rest = rest[end..].trim_start();
        room = later;
    }
    lines.push(rest);
    lines
}

#[cfg(test)]
mod tests {
    use evenkeel_admin_api::{Discovery, Endpoint};

    use super::*;
    use crate::table::{cluster, discovery_line};

    const PIPED: TableStyle = TableStyle { width: 80, is_colored: false, is_terminal: false };

    #[test]
    fn lines_end_between_words() {
        for (text, expected) in [
            ("", "\n"),
            ("äää ööö üü", "äää ööö üü\n"),
            ("äää ööö üü a", "äää ööö üü\n  a\n"),
            ("one two three four five", "one two\n  three\n  four\n  five\n"),
            ("a /a/very/long/path b", "a\n  /a/very/long/path\n  b\n"),
            ("   /a/very/long/path", "   /a/very/long/path\n"),
        ] {
            assert_eq!(TableStyle { width: 10, ..PIPED }.wrapped(text), expected);
        }
    }

    #[test]
    fn wrapped_cell_loses_nothing() {
        let of = |text: &str| rows(["web".to_owned(), text.to_owned()], 1, 6);
        assert_eq!(of(""), [["web", ""]]);
        assert_eq!(of("a=b path=/shop"), [["web", "a=b"], ["", "path=/"], ["", "shop"]]);
    }

    #[test]
    fn discovery_error_fits_80_columns() {
        let source = "http https://registry.internal/app.json".to_owned();
        let error = Some("registry.internal does not resolve: no name server answers".to_owned());
        let expected = "\
app: 2 targets from http https://registry.internal/app.json: registry.internal
  does not resolve: no name server answers
";
        assert_eq!(
            discovery_line(
                "app",
                &Discovery { source, targets: 2, adopted: None, fault: error },
                PIPED
            ),
            expected
        );
    }

    #[test]
    fn long_names_of_nodes_fit_80_columns() {
        let nodes =
            ["a", "b", "c"].map(|zone| format!("balancer-{zone}.example.internal")).to_vec();
        let shop = Endpoint { name: "shop".into(), agents: 3, local_agents: 1, nodes };
        let expected = "\
ENDPOINT  AGENTS  HERE  NODES
shop           3     1  balancer-a.example.internal balancer-b.example.internal
                        balancer-c.example.internal
";
        assert_eq!(cluster::endpoints(&[shop], PIPED), expected);
    }
}
