//! The header object, for the head of a request, that of a response, and trailers.

use std::borrow::Cow;

use evenkeel_http_filters::HeaderRules;
use evenkeel_http1::{FieldName, Head};
use mlua::{Error, Lua, LuaString, Result, Table};

use super::fields::{Access, access, checked_host, checked_status, checked_value, set_status_line};
use crate::context::{CallState, Context, Functions, Text, This, fail};
use crate::message::{Direction, Message};

const OF_REQUEST: [&str; 4] = [":authority", ":path", ":method", ":scheme"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Section {
    /// In a call for the response, it can only be read.
    Request,
    Response,
    Trailers,
}

/// One section of the running call's message.
struct Headers<'a> {
    section: Section,
    message: &'a mut Message,
    call: &'a mut CallState,
}

pub(super) fn add(native: &Functions<'_>) -> Result<()> {
    for (name, section) in [
        ("request_headers", Section::Request),
        ("response_headers", Section::Response),
        ("trailers", Section::Trailers),
    ] {
        add_methods(&native.add_table(name)?, section)?;
    }
    Ok(())
}

fn add_methods(methods: &Functions<'_>, section: Section) -> Result<()> {
    methods.add("get", move |lua, context, (_, name): (This, Text)| {
        with(context, section, |headers| headers.joined(lua, name.to_str()?))
    })?;
    methods.add("getAtIndex", move |lua, context, (_, name, at): (This, Text, f64)| {
        with(context, section, |headers| {
            let values = headers.values(name.to_str()?);
            let value = usize::try_from(at as i64).ok().and_then(|at| values.get(at));
            value.map(|value| lua.create_string(value)).transpose()
        })
    })?;
    methods.add("getNumValues", move |_, context, (_, name): (This, Text)| {
        with(context, section, |headers| Ok(headers.values(name.to_str()?).len()))
    })?;
    methods.add("list", move |lua, context, ()| with(context, section, |all| all.list(lua)))?;

    for (method, replaces) in [("add", false), ("replace", true)] {
        methods.add(method, move |_, context, (_, name, value): (This, Text, Text)| {
            with(context, section, |headers| headers.write(name.to_str()?, &value.0, replaces))
        })?;
    }
    methods.add("remove", move |_, context, (_, name): (This, Text)| {
        with(context, section, |headers| headers.remove(name.to_str()?))
    })?;
    methods.add("setHttp1ReasonPhrase", move |_, context, (_, phrase): (This, Text)| {
        with(context, section, |headers| headers.set_phrase(&phrase.0))
    })
}

fn with<R>(
    context: &Context,
    section: Section,
    action: impl FnOnce(&mut Headers<'_>) -> Result<R>,
) -> Result<R> {
    let message = &mut *context.message.borrow_mut();
    let call = &mut *context.call.borrow_mut();

    let is_current = match section {
        Section::Request => true,
        Section::Response => call.direction == Direction::Response,
        Section::Trailers => message.trailers.is_some(),
    };
    if !is_current {
        return fail("these headers are of another message; keep values in the dynamic metadata");
    }
    action(&mut Headers { section, message, call })
}

/// Reading.
impl Headers<'_> {
    fn head(&self) -> &Head {
        match &self.message.trailers {
            Some(trailers) if self.section == Section::Trailers => trailers,
            _ if self.is_of_earlier_request() => &self.message.request_head,
            _ => &self.message.head,
        }
    }

    fn is_of_earlier_request(&self) -> bool {
        self.section == Section::Request && self.call.direction == Direction::Response
    }

    fn pseudo_header(&mut self, name: &str) -> Option<Cow<'_, [u8]>> {
        self.call.has_read_path |= name == ":path";

        let head = self.head();
        let text = match (self.section, name) {
            (Section::Request, ":authority") => return head.get("host").map(Cow::Borrowed),
            (Section::Request, ":method") => head.method(),
            (Section::Request, ":path") => head.target(),
            (Section::Request, ":scheme") => {
                let is_secure = self.call.request.as_ref()?.hooks.borrow().facts().is_secure;
                if is_secure { "https" } else { "http" }
            }
            (Section::Response, ":status") => {
                return Some(head.status().to_string().into_bytes().into());
            }
            _ => return None,
        };
        Some(text.as_bytes().into())
    }

    fn values(&mut self, name: &str) -> Vec<Cow<'_, [u8]>> {
        if name.starts_with(':') {
            return self.pseudo_header(&name.to_ascii_lowercase()).into_iter().collect();
        }
        self.head().get_all(name).map(Cow::Borrowed).collect()
    }

    fn joined(&mut self, lua: &Lua, name: &str) -> Result<Option<LuaString>> {
        if name.starts_with(':') {
            return self.values(name).first().map(|value| lua.create_string(value)).transpose();
        }

        let mut values = self.head().get_all(name);
        let Some(first) = values.next() else { return Ok(None) };
        let mut joined = Cow::Borrowed(first);
        for value in values {
            // A comma would become part of a cookie's value.
            let separator = if name.eq_ignore_ascii_case("cookie") { "; " } else { "," };
            joined.to_mut().extend_from_slice(separator.as_bytes());
            joined.to_mut().extend_from_slice(value);
        }
        lua.create_string(joined).map(Some)
    }

    /// Names and values in turn. Scripts remove all that they do not know, so this leaves out the
    /// fields that they cannot remove.
    fn list(&mut self, lua: &Lua) -> Result<Table> {
        let list = lua.create_table()?;
        let push = |name: &[u8], value: &[u8]| {
            list.raw_push(lua.create_string(name.to_ascii_lowercase())?)?;
            list.raw_push(lua.create_string(value)?)
        };

        for name in OF_REQUEST.into_iter().chain([":status"]) {
            if let Some(value) = self.pseudo_header(name) {
                push(name.as_bytes(), &value)?;
            }
        }
        for (name, value) in self.head().iter() {
            let text = str::from_utf8(name.as_bytes()).unwrap_or_default();
            if matches!(access(text), Ok(Access::Free | Access::Derived)) {
                push(name.as_bytes(), value)?;
            }
        }
        Ok(list)
    }
}

/// Editing.
impl Headers<'_> {
    fn editable(&mut self) -> Result<&mut Head> {
        if self.is_of_earlier_request() {
            return fail("the request has been forwarded, so its headers cannot be changed");
        }

        match &mut self.message.trailers {
            Some(trailers) if self.section == Section::Trailers => Ok(trailers),
            _ if self.message.is_head_sent => {
                self.call.has_late_edit = true;
                fail("the headers have been sent; change them before bodyChunks() or trailers()")
            }
            _ => Ok(&mut self.message.head),
        }
    }

    fn write(&mut self, name: &str, value: &[u8], replaces: bool) -> Result<()> {
        let value = checked_value(name, value)?;
        if self.editable()?.as_bytes().len() + name.len() + value.len() > self.call.max_head_bytes {
            return fail("a script can add at most 64 KiB of headers");
        }
        if name.starts_with(':') {
            return self.write_pseudo_header(&name.to_ascii_lowercase(), value);
        }

        match access(name)? {
            Access::Free => {}
            Access::Derived => return Ok(()),
            Access::Host => return self.write_pseudo_header(":authority", value),
            Access::Reserved if self.head().get(name) == Some(value) => return Ok(()),
            Access::Reserved => return reserved(name),
        }

        if replaces {
            self.remove_fields(name)?;
        }
        self.editable()?.add(name, value);
        self.note_added(name);
        Ok(())
    }

    fn note_added(&mut self, name: &str) {
        if let (Section::Request, Some(request)) = (self.section, &self.call.request) {
            request.hooks.borrow().facts().written.insert(name);
        }

        // Only a loop that replaces fields gets this far, and repeats its names.
        if self.call.added_names.len() < self.call.max_head_bytes {
            self.call.added_names.extend_from_slice(name.as_bytes());
            self.call.added_names.push(b' ');
        }
    }

    fn remove(&mut self, name: &str) -> Result<()> {
        let access = if name.starts_with(':') { Access::Host } else { access(name)? };
        match access {
            Access::Free => self.remove_fields(name),
            Access::Derived => Ok(()),
            _ if self.values(name).is_empty() => Ok(()),
            Access::Host => fail(format!("{name} cannot be removed; replace it instead")),
            Access::Reserved => reserved(name),
        }
    }

    /// Also removes the client's fields that a target may take for this one, such as `x_user` for
    /// `x-user`. Otherwise a client could forge what the script vouches for.
    fn remove_fields(&mut self, name: &str) -> Result<()> {
        // Most fields that a script replaces are absent, and a search is cheaper than a removal.
        if !self.editable()?.iter().any(|(field, _)| field.is_read_as(name)) {
            return Ok(());
        }

        let is_of_client = self.section == Section::Request;
        let added = std::mem::take(&mut self.call.added_names);
        let is_alike = |field: FieldName<'_>| {
            let mut own = added.split(|byte| *byte == b' ');
            field.is_read_as(name)
                && HeaderRules::removes(name, field)
                && !own.any(|own| own.eq_ignore_ascii_case(field.as_bytes()))
        };

        let is_removed = |field: FieldName<'_>| field.is(name) || (is_of_client && is_alike(field));
        let result = self.editable().map(|head| head.remove_if(is_removed));
        self.call.added_names = added;
        result
    }

    fn write_pseudo_header(&mut self, name: &str, value: &[u8]) -> Result<()> {
        // Writing the path is not reading it.
        let has_read_path = self.call.has_read_path;
        let is_same = self.pseudo_header(name).is_some_and(|old| *old == *value);
        self.call.has_read_path = has_read_path;

        match (self.section, name) {
            _ if is_same => Ok(()),
            (Section::Request, ":authority") => {
                self.message.head.set("host", checked_host(value)?);
                Ok(())
            }
            (Section::Request, ":method" | ":path") => self.edit_request_line(name, value),
            (Section::Response, ":status") => self.set_status(checked_status(value)?),
            _ => fail(format!("{name} cannot be set in this message")),
        }
    }

    fn edit_request_line(&mut self, name: &str, value: &[u8]) -> Result<()> {
        let Some(state) = &self.call.request else { return Ok(()) };
        let mut hooks = state.hooks.borrow_mut();
        let mut request = hooks.request(&mut self.message.head);

        let text = String::from_utf8_lossy(value);
        let result = match text.split_once('?') {
            _ if name == ":method" => request.set_method(&text),
            Some((path, query)) => {
                request.set_path(path).and_then(|()| request.set_query(Some(query)))
            }
            None => request.set_path(&text).and_then(|()| request.set_query(None)),
        };
        result.map_err(|error| Error::runtime(format!("{name} cannot be replaced: {error}")))
    }

    fn set_status(&mut self, status: u16) -> Result<()> {
        let old = self.message.head.status();
        if old < 200 || status == 206 || (old == 206 && status < 300) {
            return fail(format!("the status {old} cannot be changed to {status}"));
        }

        // The response has to be framed anew if only one of the two statuses allows a body.
        let is_empty = |status: u16| matches!(status, 204 | 304);
        if is_empty(old) != is_empty(status) {
            self.message.body.get_or_insert_default();
            self.message.is_body_changed = true;
        }
        set_status_line(&mut self.message.head, status, None);
        Ok(())
    }

    fn set_phrase(&mut self, phrase: &[u8]) -> Result<()> {
        if self.section != Section::Response || phrase.len() > 256 {
            return fail("only a response has a reason phrase, of at most 256 bytes");
        }

        let phrase = checked_value("the reason phrase", phrase)?;
        let head = self.editable()?;
        set_status_line(head, head.status(), Some(phrase));
        Ok(())
    }
}

fn reserved(name: &str) -> Result<()> {
    fail(format!("the header {name} belongs to the proxy, and a script cannot change it"))
}
