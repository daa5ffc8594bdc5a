//! nginx: the servers on an address become a listener, their locations routes, and upstreams pools.

mod accel;
mod auth;
mod bandwidth;
mod cache;
mod content;
mod directives;
mod listeners;
mod locations;
mod map;
mod proxy;
mod request;
mod response_headers;
mod rewrite;
mod sandbox;
mod scope;
mod simplify;
mod sites;
pub(crate) mod snippet;
mod syntax;
mod upstream;
mod uri;
mod variables;

pub(crate) use sandbox::{pages, sandboxed_copy};
pub(crate) use scope::real_ip;
pub(crate) use syntax::{is_implied, listen_address};

use crate::draft::DraftConfig;
use crate::process;
use crate::statement::{Error, IncludeReader, Line, Source, Status, flattened};
use crate::values::{duration, milliseconds, number, text};

pub(crate) fn read(
    reader: &mut IncludeReader<'_>,
    name: &str,
    text: &str,
) -> Result<Vec<Line>, Error> {
    read_keeping(reader, name, text, |_| false)
}

/// Like [`read`], but an `include` stays if `may_stay` accepts it, and each line of its file.
pub(crate) fn read_keeping(
    reader: &mut IncludeReader<'_>,
    name: &str,
    text: &str,
    may_stay: fn(&Line) -> bool,
) -> Result<Vec<Line>, Error> {
    Ok(syntax::read(reader, name, text, may_stay)?.iter().map(simplify::simplified).collect())
}

pub(crate) fn translate(lines: &[Line], source: &dyn Source) -> Result<DraftConfig, Error> {
    let mut draft = DraftConfig::default();
    for line in lines {
        match line.words()[..] {
            ["http" | "stream"] => {
                listeners::translate(&scope::Site::new(line, source), &mut draft)?;
                accel::note_named_locations(line);
            }
            ["mail"] => line.note(Status::Required, "there is no mail proxy"),
            ["user", user, ref group @ ..] => {
                process::identity(&mut draft, key!("privileges.user"), user, line);
                for group in group {
                    process::identity(&mut draft, key!("privileges.group"), group, line);
                }
            }
            ["worker_processes", count] => draft.top.set(
                key!("workers.count"),
                number(count).map_or(text(count), Into::into),
                line,
            ),
            ["worker_shutdown_timeout", time] if let Some(ms) = milliseconds(time, 1_000) => {
                draft.top.set(key!("grace"), duration(ms), line);
            }
            _ if line.remark(directives::REMARKS).is_some() => {}
            _ => line.note(Status::Missing, "there is no such setting"),
        }
    }
    for line in
        flattened(lines).into_iter().filter(|line| line.is("access_log") && line.word(1) != "off")
    {
        draft.top.set(key!("access_log.format"), "combined", line);
    }
    cache::translate_zones(lines, &mut draft.top);
    process::resolver(&mut draft);
    Ok(draft)
}
