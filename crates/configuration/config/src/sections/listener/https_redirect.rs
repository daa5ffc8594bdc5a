//! Expands `tls.redirect_from` into a listener of its own.

use evenkeel_types::BindAddr;

use super::added_routes::AddedRoutes;
use super::tls::{TLS, TlsKeys};
use super::{LISTENER, ListenerKeys};
use crate::{Listener, Protocol};
use evenkeel_schema::prelude::*;
use evenkeel_schema::source::EmptySource;
use evenkeel_schema::tree;

const HTTPS_PORT: u16 = 443;

/// The listener that redirects to `secure`, if its table asks for one.
pub(crate) fn expand(
    named: &NamedTable<'_, ListenerKeys>,
    secure: Option<&Listener>,
) -> Option<Listener> {
    let cx = named.reader.cx;
    let item = named.reader.item(LISTENER.tls)?;
    let title = named.reader.title_of(LISTENER.tls.name());
    let reader: Reader<'_, TlsKeys> =
        Reader::unchecked(cx, item.value.as_table()?, item.position, title);
    let addresses = Some(reader.get(TLS.redirect_from)).filter(|all| !all.is_empty())?;
    let secure = secure?;
    if secure.protocol() != Protocol::Http {
        reader.conflict(
            TLS.redirect_from,
            "`redirect_from` needs protocol = \"http\"",
            "remove it",
        );
        return None;
    }
    let ports: Vec<u16> = secure.bind.iter().filter_map(BindAddr::port).collect();
    let port = ports.first().filter(|port| **port != 0 && !ports.contains(&HTTPS_PORT));
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    let route = tree::Table::new()
        .with("redirect.to", format!("https://{{host}}{port}{{path}}{{query}}"))
        .with("redirect.status", 308);
    let bind: Vec<String> = addresses.iter().map(BindAddr::to_string).collect();
    let table =
        tree::Table::new().with("bind", bind).with("protocol", "http").with("route", [route]);

    let name = format!("{}-redirect", named.name);
    let position = reader.key_position(TLS.redirect_from);
    let own_cx = ReadContext::new(&EmptySource, crate::all_sections);
    let own_reader = Reader::open(&own_cx, &table, position.clone(), String::new());
    let own = NamedTable { name: &name, position: position.clone(), reader: own_reader };
    let listener = Listener::read(&own.reader, &own, AddedRoutes::default());
    own_cx.take_problems().into_iter().for_each(|problem| cx.add(problem));
    for mut bind in own_cx.binds.take() {
        bind.position = Some(position.clone());
        cx.binds.borrow_mut().push(bind);
    }
    Some(Listener { proxies: secure.proxies.clone(), ..listener? })
}

/// Reports configured listeners that have the name of an expanded one.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    expanded: &[Listener],
    listeners: &[NamedSection<'_, Listener>],
) {
    for listener in
        listeners.iter().filter(|one| expanded.iter().any(|own| own.name.as_str() == one.name))
    {
        let message = format!("`tls.redirect_from` already adds a listener {:?}", listener.name);
        cx.problem(&listener.position, message, Some("choose another name".into()));
    }
}
