//! Expands environment variables in the values of files.
//!
//! `${NAME}` is ordinary text for many keys, and a valid file must keep its meaning. So without
//! `expand_env`, a trial read finds the values that are invalid as written, and only those are
//! expanded. A printed configuration is valid, and is therefore never expanded a second time.

use std::collections::BTreeSet;

use crate::sections::top_level::{TOP, TopKeys};
use evenkeel_schema::definition::{Table as _, ValueKind};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::ReadContext;
use evenkeel_schema::tree::{Data, Table, Value};
use evenkeel_schema::values::variables::{expand, group_names, references};

/// A reader may give up on a table at its first problem, so one trial does not find all values.
const MAX_TRIAL_READS: usize = 16;

/// The keys with commands, by their table. A shell may expand these itself.
const COMMAND_KEYS: [(&str, &str); 3] =
    [("pool.NAME.health", "command"), ("vrrp.NAME", "check"), ("vrrp.NAME", "on_change")];

/// The tables of files, each with its number.
type Files = [(usize, Table)];

/// Whether the main file has `expand_env = true`.
pub fn expands_all(main: &Table) -> bool {
    main.get(TOP.expand_env.name()).is_some_and(|value| value.data == Data::Boolean(true))
}

/// Expands the values under the top-level keys that are `wanted`, which `read` checks. Returns
/// whether that succeeded; problems go to `cx`.
pub(super) fn expand_files(
    cx: &ReadContext<'_>,
    files: &mut Files,
    wanted: impl Fn(&str) -> bool,
    read: impl Fn(&ReadContext<'_>, &Files),
) -> bool {
    let problems = cx.count();
    let is_forced = files.first().is_some_and(|(_, main)| expands_all(main));
    let mut pass = Pass {
        cx,
        is_forced,
        invalid: BTreeSet::new(),
        done: BTreeSet::new(),
        literal: Vec::new(),
    };
    pass.visit_files(files, &wanted);
    for _ in 0..MAX_TRIAL_READS {
        let left = pass.literal.len();
        if left == 0 {
            break;
        }
        let trial = ReadContext::with_all_problems(cx.source(), crate::all_sections);
        read(&trial, files);
        let found = trial.take_problems().into_iter().map(|problem| problem.position);
        pass.invalid = found.map(|at| (at.file, at.span.start)).collect();
        pass.visit_files(files, &wanted);
        if pass.literal.len() == left {
            break;
        }
    }
    for position in &pass.literal {
        let message = "this value is valid as it is written, so its variable is not expanded";
        cx.hint(position, message, "to expand it, begin the main file with expand_env = true");
    }
    cx.count() == problems
}

/// Keys and values are identified by their file and offset.
struct Pass<'p> {
    cx: &'p ReadContext<'p>,
    is_forced: bool,
    /// Where the last trial read found problems.
    invalid: BTreeSet<(usize, usize)>,
    done: BTreeSet<(usize, usize)>,
    /// The values that still have references.
    literal: Vec<Position>,
}

/// What surrounds a value.
#[derive(Clone, Copy)]
struct Scope<'s> {
    file: usize,
    key_offset: usize,
    kind: &'s ValueKind,
    /// The named groups of its route.
    groups: &'s [String],
}

impl Pass<'_> {
    fn visit_files(&mut self, files: &mut Files, wanted: &dyn Fn(&str) -> bool) {
        self.literal.clear();
        for (file, top) in files {
            for member in top.members_mut() {
                if let Some(key) = TopKeys::SECTION.key(&member.name)
                    && wanted(key.name)
                    && key.name != TOP.expand_env.name()
                {
                    let scope = Scope {
                        file: *file,
                        key_offset: member.span.start,
                        kind: &key.kind,
                        groups: &[],
                    };
                    self.visit(&mut member.value, scope);
                }
            }
        }
    }

    fn visit(&mut self, value: &mut Value, scope: Scope<'_>) {
        if !has_dollar_sign(value) {
            return;
        }

        match &mut value.data {
            Data::Table(table) => self.visit_table(table, scope),
            Data::Array(entries) if matches!(scope.kind, ValueKind::Tables(_)) => {
                for entry in entries {
                    let groups = &[scope.groups, &groups_in(entry)].concat();
                    self.visit(entry, Scope { groups, ..scope });
                }
            }
            Data::Array(entries) => entries.iter_mut().for_each(|entry| self.visit(entry, scope)),
            _ => self.visit_text(value, scope),
        }
    }

    fn visit_table(&mut self, table: &mut Table, scope: Scope<'_>) {
        for member in table.members_mut() {
            let kind = match (scope.kind, scope.kind.section()) {
                (ValueKind::Named(section), _) => &ValueKind::Table(section),
                (_, Some(section)) => match section.key(&member.name) {
                    Some(key) if !COMMAND_KEYS.contains(&(section.path, key.name)) => &key.kind,
                    _ => continue,
                },
                (map, None) => map,
            };
            self.visit(&mut member.value, Scope { kind, key_offset: member.span.start, ..scope });
        }
    }

    fn visit_text(&mut self, value: &mut Value, scope: Scope<'_>) {
        let Data::String(text) = &value.data else { return };
        let id = (scope.file, value.span.start);
        if references(text).all(|found| found.is_among(scope.groups)) || self.done.contains(&id) {
            return;
        }
        let position = Position { file: scope.file, span: value.span.clone() };
        let is_invalid = takes_no_free_text(scope.kind)
            || self.invalid.contains(&id)
            || self.invalid.contains(&(scope.file, scope.key_offset));
        if !self.is_forced && !is_invalid {
            return self.literal.push(position);
        }
        self.done.insert(id);
        match expand(text, scope.groups, |name| self.cx.source().env(name)) {
            Ok(text) => value.data = typed(text, scope.kind),
            Err(error) => self.cx.problem(&position, error.message, error.advice),
        }
    }
}

/// Every reference begins with `$`, so a value without one needs no look-up of its keys.
fn has_dollar_sign(value: &Value) -> bool {
    match &value.data {
        Data::String(text) => text.contains('$'),
        Data::Array(entries) => entries.iter().any(has_dollar_sign),
        Data::Table(table) => table.members().iter().any(|key| has_dollar_sign(&key.value)),
        _ => false,
    }
}

fn groups_in(value: &Value) -> Vec<String> {
    match &value.data {
        Data::String(text) => group_names(text).collect(),
        Data::Array(entries) => entries.iter().flat_map(groups_in).collect(),
        Data::Table(table) => {
            table.members().iter().flat_map(|key| groups_in(&key.value)).collect()
        }
        _ => Vec::new(),
    }
}

/// Such values need no trial. They often decide whether other keys are allowed.
fn takes_no_free_text(kind: &ValueKind) -> bool {
    use ValueKind::{Duration, Flag, Keyword, Switch};
    takes_number(kind)
        || matches!(kind, Flag | Duration { .. } | Keyword { .. } | Switch { or: None, .. })
}

fn takes_number(kind: &ValueKind) -> bool {
    use ValueKind::{Count, CountOr, Counts, Size, SizeOr};
    matches!(kind, Count { .. } | CountOr { .. } | Counts { .. } | Size { .. } | SizeOr { .. })
}

/// The text as a number or a boolean, if the key takes one.
fn typed(text: String, kind: &ValueKind) -> Data {
    match kind {
        ValueKind::List { of, .. } => typed(text, of),
        ValueKind::Flag | ValueKind::FlagOr(_) | ValueKind::Switch { .. } => {
            text.parse().map_or(Data::String(text), Data::Boolean)
        }
        kind if takes_number(kind) => text.parse().map_or(Data::String(text), Data::Integer),
        _ => Data::String(text),
    }
}
