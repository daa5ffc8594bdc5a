//! Positions in a tree that has no text.

use std::fmt;

use super::{Data, Table, Value};

/// The way from the top of a value tree to a key or a list entry. Displayed as
/// `listener.web.route[0].when.path`; empty for the top itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyPath(pub Vec<PathStep>);

/// One step of a [`KeyPath`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathStep {
    /// To a key of a table.
    Key(String),
    /// To an entry of a list, counted from 0.
    Index(usize),
}

impl fmt::Display for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().enumerate().try_for_each(|(depth, step)| match step {
            PathStep::Key(name) if depth == 0 => write!(f, "{}", name.escape_debug()),
            PathStep::Key(name) => write!(f, ".{}", name.escape_debug()),
            PathStep::Index(index) => write!(f, "[{index}]"),
        })
    }
}

impl Table {
    /// Gives the keys and values nested spans, in the order in which they were written. Offset 0
    /// stays free for the top.
    #[doc(hidden)]
    pub fn number(&mut self) {
        self.number_from(&mut 1);
    }

    /// The path of the key or value whose span starts at this offset, after [`Table::number`].
    pub(crate) fn path_at(&self, offset: usize) -> KeyPath {
        let mut steps = Vec::new();
        let mut next = self.step_to(offset);
        while let Some((step, value)) = next {
            steps.push(step);
            next = match &value.data {
                Data::Table(table) => table.step_to(offset),
                Data::Array(entries) => (entries.iter().enumerate())
                    .find(|(_, entry)| entry.span.contains(&offset))
                    .map(|(index, entry)| (PathStep::Index(index), entry)),
                _ => None,
            };
        }
        KeyPath(steps)
    }

    fn step_to(&self, offset: usize) -> Option<(PathStep, &Value)> {
        let mut members = self.members.iter();
        let member = members.find(|one| (one.span.start..one.value.span.end).contains(&offset))?;
        Some((PathStep::Key(member.name.clone()), &member.value))
    }

    fn number_from(&mut self, next: &mut usize) {
        // A numbered table is complete, and thousands of them are kept.
        self.members.shrink_to_fit();
        let mut members: Vec<_> = self.members.iter_mut().collect();
        members.sort_by_key(|member| member.span.start);
        for member in members {
            member.span = *next..*next + 1;
            *next += 1;
            member.value.number_from(next);
        }
    }
}

impl Value {
    fn number_from(&mut self, next: &mut usize) {
        let start = *next;
        *next += 1;
        match &mut self.data {
            Data::Table(table) => table.number_from(next),
            Data::Array(entries) => entries.iter_mut().for_each(|entry| entry.number_from(next)),
            _ => {}
        }
        self.span = start..*next;
    }
}
