//! Rejections by `src -f FILE`, which become `allow` or `deny` with a list that follows that file.

use std::rc::Rc;

use crate::statement::{AddressFile, Line};
use crate::table::Table;
use crate::values::list;

/// The lists that guard the requests of one route, or the connections of a listener.
#[derive(Debug, Default)]
pub(super) struct AddressGuards {
    allowed: Option<(Rc<AddressFile>, Line)>,
    denied: Vec<(Rc<AddressFile>, Line)>,
}

/// What a rule does with the addresses in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ListUse {
    /// The rule rejects every address that is not in the file.
    Allow,
    Deny,
}

impl AddressGuards {
    /// A client must be in each of several files that allow, but in only one list of `allow`.
    pub(super) fn can_add(&self, file: &AddressFile, list_use: ListUse) -> bool {
        list_use == ListUse::Deny || self.allowed.iter().all(|(own, _)| own.path == file.path)
    }

    pub(super) fn add(&mut self, file: &Rc<AddressFile>, list_use: ListUse, line: &Line) {
        let entry = (Rc::clone(file), line.clone());
        match list_use {
            ListUse::Allow => self.allowed = Some(entry),
            ListUse::Deny if self.denied.iter().any(|(own, _)| own.path == file.path) => {}
            ListUse::Deny => self.denied.push(entry),
        }
    }

    pub(super) fn write(&self, table: &mut Table) {
        let entry = |(file, _): &(Rc<AddressFile>, Line)| format!("list:{}", file.list_name);
        if let Some(allowed) = &self.allowed {
            table.set(key!("allow"), list([entry(allowed)]), &allowed.1);
        }
        if let Some((_, last)) = self.denied.last() {
            self.denied.iter().for_each(|(_, line)| table.cite(line));
            table.set(key!("deny"), list(self.denied.iter().map(entry)), last);
        }
    }
}
