//! HAProxy: a frontend becomes a listener for each kind of `bind`, a backend a pool, and the rules
//! of both routes.

mod address_files;
mod affinity;
mod backend;
mod bandwidth;
mod cache;
mod client_limit;
mod conditions;
mod frontend;
mod probes;
mod responses;
mod retries;
mod rules;
mod sandbox;
mod sections;
mod server;
mod syntax;
mod users;

pub(crate) use sandbox::{Checks, sandboxed_copy};
pub(crate) use syntax::{options, read};

use crate::draft::DraftConfig;
use crate::process;
use crate::statement::{Error, Line, Source, Status};
use crate::values::{duration, milliseconds, number};
use sections::{GLOBAL_NOTES, Sections};

/// The enabled sections that accept clients, and whether each is for HTTP.
pub(crate) fn frontends(lines: &[Line], source: &dyn Source) -> Result<Vec<(Line, bool)>, Error> {
    let mut proxies = Sections::new(lines, source)?.proxies;
    proxies.retain(|proxy| proxy.head.is("frontend, listen"));
    Ok(proxies.iter().map(|proxy| (proxy.head.clone(), proxy.is_http())).collect())
}

pub(crate) fn translate(lines: &[Line], source: &dyn Source) -> Result<DraftConfig, Error> {
    let sections = Sections::new(lines, source)?;
    let mut draft = DraftConfig::default();
    for line in &sections.global {
        match line.words()[..] {
            ["nbthread", count] if let Some(count) = number(count) => {
                draft.top.set(key!("workers.count"), count, line);
            }
            ["hard-stop-after", time] if let Some(ms) = milliseconds(time, 1) => {
                draft.top.set(key!("grace"), duration(ms), line);
            }
            ["user" | "uid", name] => process::identity(&mut draft, key!("privileges.user"), name, line),
            ["group" | "gid", name] => process::identity(&mut draft, key!("privileges.group"), name, line),
            _ if line
                .is("chroot, tune.bufsize, maxconn, ca-base, crt-base, ssl-default-bind-options, ssl-server-verify") => {}
            _ if line.remark(GLOBAL_NOTES).is_some() => {}
            _ => line.note(Status::Missing, "there is no such setting"),
        }
    }
    for proxy in sections.proxies.iter().filter(|proxy| proxy.head.is("frontend, listen")) {
        frontend::translate(&sections, proxy, &mut draft)?;
    }
    draft.add_address_lists(lines);
    cache::translate_sections(&sections.caches, &mut draft);
    process::resolver(&mut draft);
    if let Some(line) = sections.global("chroot") {
        process::chroot(&mut draft, line.word(1), line);
    }
    Ok(draft)
}
