//! Columns, and how they are fitted into the available width.

use clap::builder::styling::Style;
use comfy_table::{CellAlignment, ColumnConstraint, Table, presets};

use super::{PLAIN, TableStyle, wrap};
use crate::output::sanitize;

/// A column's heading, alignment and importance.
#[derive(Debug, Clone, Copy)]
pub(super) struct Column {
    heading: &'static str,
    is_number: bool,
    /// The order in which columns are left out, starting with 1; 0 always stays.
    drop_order: u8,
    /// It is left out only on a terminal, which the user can widen.
    is_kept_when_piped: bool,
    /// Whole sentences, which are shortened before any column is left out.
    is_elastic: bool,
    /// Whether it wraps when it does not fit and there is no terminal. At most one column of a
    /// table.
    wraps: bool,
}

/// The columns of a table, each with the function that formats its cell of a row.
pub(super) type Columns<Row, const N: usize> = [(Column, fn(&Row) -> String); N];

pub(super) const fn text(heading: &'static str) -> Column {
    Column {
        heading,
        is_number: false,
        drop_order: 0,
        is_kept_when_piped: false,
        is_elastic: false,
        wraps: false,
    }
}

pub(super) const fn number(heading: &'static str) -> Column {
    Column { is_number: true, ..text(heading) }
}

impl Column {
    pub(super) const fn drop_order(self, order: u8) -> Self {
        Self { drop_order: order, ..self }
    }

    pub(super) const fn kept_when_piped(self) -> Self {
        Self { is_kept_when_piped: true, ..self }
    }

    pub(super) const fn elastic(self) -> Self {
        Self { is_elastic: true, wraps: true, ..self }
    }

    pub(super) const fn wrapping(self) -> Self {
        Self { wraps: true, ..self }
    }
}

/// Formats a table: headings first, and no spaces at the ends of lines.
pub(super) fn render<Row, const N: usize>(
    table_style: TableStyle,
    columns: Columns<Row, N>,
    rows: &[Row],
    style_of: impl Fn(&Row) -> Style,
) -> String {
    let cells = columns.map(|(_, cell)| cell);
    let columns = columns.map(|(column, _)| {
        if column.is_kept_when_piped && !table_style.is_terminal {
            column.drop_order(0)
        } else {
            column
        }
    });
    let mut styles = vec![PLAIN];
    let mut all = vec![columns.map(|column| column.heading.to_owned())];
    for row in rows {
        styles.push(style_of(row));
        all.push(cells.map(|cell| sanitize(&cell(row))));
    }
    let mut widths = widths(&all);
    let mut needed = widths;
    for (width, _) in needed.iter_mut().zip(columns).filter(|(_, column)| column.is_elastic) {
        *width = (*width).min(MIN_ELASTIC_WIDTH);
    }
    let is_shown = visible_columns(&needed, columns, table_style.width);
    if table_style.is_terminal {
        shorten(&mut widths, columns, is_shown, table_style.width);
        all.iter_mut().for_each(|cells| {
            cells.iter_mut().zip(widths).for_each(|(cell, width)| truncate(cell, width));
        });
    } else if let Some(column) = columns.iter().position(|column| column.wraps) {
        let excess = total_width(&widths, is_shown).saturating_sub(usize::from(table_style.width));
        let room = widths[column].saturating_sub(excess).max(MIN_ELASTIC_WIDTH);
        for (style, cells) in std::mem::take(&mut styles).into_iter().zip(std::mem::take(&mut all))
        {
            all.extend(wrap::rows(cells, column, room));
            styles.resize(all.len(), style);
        }
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.add_rows(all);
    for ((shown, column), is_shown) in table.column_iter_mut().zip(columns).zip(is_shown) {
        shown.set_padding((0, GAP as u16));
        if column.is_number {
            shown.set_cell_alignment(CellAlignment::Right);
        }
        if !is_shown {
            shown.set_constraint(ColumnConstraint::Hidden);
        }
    }
    table
        .lines()
        .zip(styles)
        .map(|(line, style)| table_style.line(line.trim_end(), style))
        .collect()
}

/// The space between two columns.
const GAP: usize = 2;

/// The minimum width of a sentence column, as long as other columns can be left out.
const MIN_ELASTIC_WIDTH: usize = 20;

/// Texts are not truncated below this width, as they would be unrecognisable.
const MIN_TEXT_WIDTH: usize = 8;

/// The columns' widths, in characters.
fn widths<const N: usize>(rows: &[[String; N]]) -> [usize; N] {
    std::array::from_fn(|column| {
        rows.iter().map(|cells| cells[column].chars().count()).max().unwrap_or(0)
    })
}

/// The total width of the visible columns, including gaps.
fn total_width<const N: usize>(widths: &[usize; N], is_shown: [bool; N]) -> usize {
    let shown = widths.iter().zip(is_shown).filter(|(_, is_shown)| *is_shown);
    shown.map(|(width, _)| width + GAP).sum::<usize>().saturating_sub(GAP)
}

/// Shortens the widest texts until everything fits.
fn shorten<const N: usize>(
    widths: &mut [usize; N],
    columns: [Column; N],
    is_shown: [bool; N],
    room: u16,
) {
    while total_width(widths, is_shown) > usize::from(room) {
        let texts = (0..N).filter(|index| is_shown[*index] && !columns[*index].is_number);
        let Some(widest) = texts
            .max_by_key(|index| widths[*index])
            .filter(|index| widths[*index] > MIN_TEXT_WIDTH)
        else {
            return;
        };
        widths[widest] -= 1;
    }
}

fn truncate(cell: &mut String, width: usize) {
    if cell.chars().count() > width {
        *cell = cell.chars().take(width.saturating_sub(1)).chain(['…']).collect();
    }
}

/// Which columns are visible: leaves out less important ones, one by one, until the rest fits.
fn visible_columns<const N: usize>(
    widths: &[usize; N],
    columns: [Column; N],
    room: u16,
) -> [bool; N] {
    let mut is_shown = [true; N];
    let mut drop_order: Vec<usize> =
        (0..N).filter(|index| columns[*index].drop_order > 0).collect();
    drop_order.sort_by_key(|index| columns[*index].drop_order);
    for index in drop_order {
        if total_width(widths, is_shown) <= usize::from(room) {
            break;
        }
        is_shown[index] = false;
    }
    is_shown
}
