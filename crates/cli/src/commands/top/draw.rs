//! Draws the screen. Everything fits into 80 × 24, and nothing is said by colour alone.

use evenkeel_admin_api::{self as api, Problem, Traffic};
use evenkeel_telemetry::humanize::{age, count, latency, plural};
use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::Line;
use ratatui::widgets::{
    Block, Borders, Clear, Padding, Paragraph, RenderDirection, Row, Sparkline, Table, Tabs, Wrap,
};

use super::list::{List, Severity};
use super::state::{InputMode, UiState};
use super::views::VIEWS;
use crate::commands::config::reload::unconfirmed;
use crate::commands::status::standby;
use crate::output::sanitize;

/// The minimum width of a column, so that changing numbers do not move their neighbours.
const MIN_COLUMN_WIDTH: usize = 7;

pub(super) fn screen(frame: &mut Frame<'_>, state: &mut UiState, is_colored: bool) {
    let sixth = frame.area().height / 6;
    let problem = worst_problem(&state.page.overview.problems).filter(|_| state.fault.is_none());
    let lines: Vec<Line<'_>> = problem.into_iter().chain([headline(state)]).collect();
    let head = Length(lines.len() as u16);
    let parts = [head, Length(sixth), Length(2), Fill(1), Length(sixth + 2), Length(1)];
    let [top, plotted, tabs, listed, below, bottom] = Layout::vertical(parts).areas(frame.area());
    frame.render_widget(Paragraph::new(lines), top);
    plots(frame, plotted, &state.page.seconds);
    let names = Tabs::new(VIEWS.iter().map(|(name, _)| *name))
        .select(state.query.view)
        .padding("", "")
        .divider(" ");
    frame.render_widget(
        names.block(Block::new().borders(Borders::BOTTOM).title_bottom(title(state))),
        tabs,
    );
    table(frame, listed, state);
    let of_row = state.selected().into_iter().flat_map(|row| &row.details);
    let details =
        state.fault.iter().chain(of_row).chain(&state.page.list.notes).take(below.height.into());
    frame.render_widget(paragraph(details).block(Block::new().borders(Borders::TOP)), below);
    frame.render_widget(Line::from(sanitize(&last_line(state))), bottom);
    match &state.mode {
        InputMode::Confirm(action) => {
            let call = format!(
                "{} {} {}",
                action.method,
                action.path,
                action.body.as_deref().unwrap_or_default()
            );
            let same = [format!("evenkeel {}", action.command), call, String::new()];
            dialog(
                frame,
                action.question,
                "y: yes, any other key: no",
                [&same, &action.effect[..]].concat(),
            );
        }
        InputMode::Notice { title, text } => {
            dialog(frame, title, "any key", text.lines().map(str::to_owned).collect());
        }
        InputMode::List | InputMode::Filter | InputMode::Prompt { .. } => {}
    }
    if !is_colored {
        frame.buffer_mut().content.iter_mut().for_each(|cell| cell.fg = Color::Reset);
    }
}

fn worst_problem(problems: &[Problem]) -> Option<Line<'static>> {
    let (worst, others) = problems.split_first()?;
    // In front, since a long message is cut off.
    let more =
        if others.is_empty() { String::new() } else { format!(" (1 of {})", problems.len()) };
    let color = match worst.severity {
        api::Severity::Critical => Color::Red,
        api::Severity::Warning => Color::Yellow,
        api::Severity::Notice => Color::Reset,
    };
    let text = sanitize(&format!("{}{more}: {}", worst.severity, worst.message));
    Some(Line::from(text).fg(color).bold())
}

fn headline(state: &UiState) -> Line<'static> {
    let status = &state.page.overview.status;
    if state.fault.is_some() {
        return Line::from("The data shown is stale; retrying").red().bold();
    }
    if let Some(left_s) = status.rollback_in_s {
        return Line::from(unconfirmed(left_s)).yellow().bold();
    }
    let life = if status.draining {
        "stopping".to_owned()
    } else {
        format!("up for {}", age(status.uptime_s))
    };
    let targets = plural(status.targets_total, "target");
    let open = plural(status.connections, "connection");
    let version = sanitize(&status.version);
    let up = format!("{} of {targets} up{}", status.targets_up, standby(status));
    Line::from(format!("evenkeel {version}, {life}, {up}, {open}")).bold()
}

/// One column per second, the newest on the right.
fn plots(frame: &mut Frame<'_>, area: Rect, seconds: &[Traffic]) {
    let [left, middle, right] = Layout::horizontal([Fill(1); 3]).spacing(2).areas(area);
    let mut plot = |area: Rect,
                    name: &str,
                    color: Color,
                    of: fn(&Traffic) -> u64,
                    shown: fn(u64) -> String| {
        let values: Vec<u64> = seconds.iter().rev().take(area.width.into()).map(of).collect();
        let [now, max] =
            [values.first(), values.iter().max()].map(|value| shown(value.copied().unwrap_or(0)));
        let bars =
            Sparkline::default().data(&values).direction(RenderDirection::RightToLeft).fg(color);
        frame.render_widget(
            bars.block(Block::new().title(format!("{name} {now}, max {max}"))),
            area,
        );
    };
    plot(left, "req/s", Color::Cyan, |second| second.requests, count);
    plot(middle, "failed/s", Color::Red, |second| second.errors, count);
    plot(right, "p99", Color::Magenta, |second| second.p99_us, |us| latency(us, us));
}

/// What the list is a list of.
fn title(state: &UiState) -> String {
    let query = &state.query;
    let what = query
        .pool
        .as_ref()
        .map_or_else(|| VIEWS[query.view].0.to_owned(), |pool| format!("Pool {pool}"));
    let filter = (!query.filter.is_empty()).then(|| format!("only {:?}", query.filter));
    let order = query
        .column
        .and_then(|column| state.page.list.headings.get(column))
        .map(|name| format!("by {name}"));
    let words = [Some(what), filter, order, query.is_reversed.then(|| "reversed".to_owned())];
    sanitize(&words.into_iter().flatten().collect::<Vec<_>>().join(", ")) + " "
}

fn table(frame: &mut Frame<'_>, area: Rect, state: &mut UiState) {
    let list = &state.page.list;
    let Some(first) = list.rows.first() else {
        return frame
            .render_widget(if list.headings.is_empty() { "loading" } else { "none" }, area);
    };
    let widths = widths(list, area.width.into());
    let row = |texts: Vec<&str>| {
        Row::new(texts.into_iter().zip(&widths).zip(&first.cells).map(|((text, width), like)| {
            let is_long = text.chars().count() > *width;
            let text = if is_long {
                text.chars().take(width - 1).chain(['…']).collect()
            } else {
                text.to_owned()
            };
            if like.value.is_some() { Line::from(text).right_aligned() } else { Line::from(text) }
        }))
    };
    let rows = list.rows.iter().map(|one| {
        row(one.cells.iter().map(|cell| cell.text.as_str()).collect()).fg(match one.severity {
            Severity::Plain => Color::Reset,
            Severity::Warning => Color::Yellow,
            Severity::Bad => Color::Red,
        })
    });
    let table = Table::new(rows, widths.iter().map(|width| Length(*width as u16)));
    let table = table.header(row(list.headings.to_vec()).bold()).highlight_symbol(">");
    frame.render_stateful_widget(
        table.row_highlight_style(Style::new().reversed()),
        area,
        &mut state.table,
    );
}

/// Column widths that fit their texts, with padding if there is room; otherwise the widest columns
/// shrink.
fn widths(list: &List, room: usize) -> Vec<usize> {
    let needed = |(column, heading): (usize, &&str)| {
        let texts = list.rows.iter().map(|row| row.cells[column].text.chars().count());
        texts.fold(heading.len(), usize::max).min(room).max(MIN_COLUMN_WIDTH)
    };
    let mut widths: Vec<usize> = list.headings.iter().enumerate().map(needed).collect();
    // Each column has a gap, or the mark of the selected row, before it.
    let used = widths.iter().sum::<usize>() + widths.len();
    for _ in room..used {
        widths
            .iter_mut()
            .filter(|width| **width > MIN_COLUMN_WIDTH)
            .max()
            .into_iter()
            .for_each(|widest| *widest -= 1);
    }
    let padding = (room.saturating_sub(used) / widths.len()).min(4);
    widths.iter().map(|width| width + padding).collect()
}

fn last_line(state: &UiState) -> String {
    match (&state.mode, &state.message) {
        (InputMode::Filter, _) => format!("filter: {}_", state.query.filter),
        (InputMode::Prompt { subject, key, typed }, _) => {
            format!("{}: {typed}_", subject.prompt(*key).unwrap_or_default())
        }
        (_, Some(message)) => message.clone(),
        (_, None) => {
            let own = state.selected().map_or("", |row| row.subject.keys());
            let away = if state.query.pool.is_some() { "esc back" } else { "tab views" };
            format!("{own}{away}  s sort  / filter  ? keys  q quit")
        }
    }
}

fn dialog(frame: &mut Frame<'_>, title: &str, keys: &str, mut lines: Vec<String>) {
    let whole = frame.area();
    let width = whole.width.saturating_sub(4).clamp(20, 110);
    // Lines break between words, so they may take more rows than their length says.
    let rows = |line: &String| 1 + line.chars().count() / usize::from(width - 14);
    let mut room = usize::from(whole.height.saturating_sub(3));
    let fitting =
        lines.iter().map_while(|line| room.checked_sub(rows(line)).map(|left| room = left)).count();
    let more = lines.split_off(fitting).len();
    lines.extend((more > 0).then(|| format!("and {}", plural(more, "more line"))));
    let area =
        whole.centered(Length(width), Length(2 + lines.iter().map(rows).sum::<usize>() as u16));
    let frame_of = Block::bordered().title(format!(" {title} ")).title_bottom(format!(" {keys} "));
    frame.render_widget(Clear, area);
    frame.render_widget(
        paragraph(lines.iter()).block(frame_of.padding(Padding::horizontal(1))),
        area,
    );
}

fn paragraph<'l>(lines: impl Iterator<Item = &'l String>) -> Paragraph<'static> {
    Paragraph::new(lines.map(|line| Line::from(sanitize(line))).collect::<Vec<_>>())
        .wrap(Wrap { trim: false })
}
