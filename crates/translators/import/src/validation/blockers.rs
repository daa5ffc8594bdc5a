//! Finds the lines that need a decision behind a `closed` one.
//!
//! A closed line rejects its requests, so the rules that follow it never run. The operator would learn
//! of their problems only one import at a time. So copies without the closed lines are translated too.

use crate::statement::{Line, Statement, Status, flattened};

/// How often closed lines are taken out. Each round takes as long as the import itself.
const MAX_ROUNDS: usize = 3;

/// `lines` have been translated. Adds the notes that `translate` leaves on the copies.
pub(crate) fn note_hidden(lines: &[Line], translate: &dyn Fn(&[Line])) {
    let mut closed_before = 0;

    for _ in 0..MAX_ROUNDS {
        let closed = flattened(lines).into_iter().filter(|line| is_removable(line)).count();
        if closed == closed_before {
            return;
        }
        closed_before = closed;

        let copy = without_closed(lines);
        translate(&copy);
        take_decisions(lines, &copy);
    }
}

/// Other blocks stay, because their requests would otherwise reach rules that are not meant for them.
fn is_removable(line: &Line) -> bool {
    line.has_note(Status::Closed)
        && (line.block.is_none() || line.is("if, access_by*, rewrite_by*"))
}

fn without_closed(lines: &[Line]) -> Vec<Line> {
    let kept = lines.iter().filter(|line| !is_removable(line));
    kept.map(|line| match &line.block {
        Some(inner) => Line::new(line.with_lines(without_closed(inner))),
        None => Statement::new(&line.location, &line.words(), None),
    })
    .collect()
}

fn take_decisions(lines: &[Line], copy: &[Line]) {
    let kept: Vec<_> = lines.iter().filter(|line| !is_removable(line)).collect();
    for (line, copy) in kept.into_iter().zip(copy) {
        take_decisions(line.children(), copy.children());
        line.add_decisions_of(copy);
    }
}
