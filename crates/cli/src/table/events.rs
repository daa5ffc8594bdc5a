//! The list of `status events`.

use evenkeel_admin_api::{Event, TargetState};

use super::{BAD, PLAIN, TableStyle};

/// The indentation of an event's details.
const INDENT: usize = 4;

/// One line for each event, followed by its details. There are no columns, so that each line can be
/// searched by itself.
pub(crate) fn events(events: &[Event], table_style: TableStyle) -> String {
    if events.is_empty() {
        return "no events\n".to_owned();
    }
    let unwrapped = TableStyle { width: u16::MAX, ..table_style };
    let mut text = String::new();
    for event in events {
        let is_bad = event.adopted == Some(false)
            || event.to.is_some_and(|to| TargetState::UNHEALTHY.contains(&to));
        let line = unwrapped.wrapped(&headline(event));
        text += &table_style.line(line.trim_end(), if is_bad { BAD } else { PLAIN });
        for detail in &event.lines {
            text += &table_style.hanging(&format!("{:INDENT$}{detail}", ""), INDENT + 2);
        }
    }
    text
}

/// Such as `2026-01-31T23:59:59Z target 10.0.0.1:80 in app: up → down (probe-refused)`.
fn headline(event: &Event) -> String {
    // RFC 3339 up to the seconds has 19 characters.
    let time = event.time.get(..19).unwrap_or(&event.time);
    let names = [&event.target_name, &event.target, &event.file, &event.router, &event.node];
    let name: String = names.into_iter().flatten().map(|name| format!(" {name}")).collect();
    let pool = event.pool.as_ref().map(|pool| format!(" in {pool}")).unwrap_or_default();
    let change = match (event.from, event.to, &event.role) {
        (Some(from), Some(to), _) if from != to => format!("{from} → {to} ({})", event.reason),
        (Some(_), Some(to), _) => format!("stays {to} ({})", event.reason),
        (_, _, Some(role)) => format!("{role} ({})", event.reason),
        _ => event.reason.clone(),
    };
    format!("{time}Z {}{name}{pool}: {change}", event.kind)
}
