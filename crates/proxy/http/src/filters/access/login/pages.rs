//! The pages and redirects of a login.

use std::fmt::Write as _;

use evenkeel_http1::Head;
use evenkeel_net::BufferPool;
use evenkeel_types::Reason;

use super::endpoints::Endpoint;
use crate::filters::FilterState;
use crate::message::html::push_escaped;
use crate::sources::local::reason_phrase;
use crate::sources::source::GeneratedResponse;
use crate::type_map::WorkerState;

const STYLE: &str = ":root{color-scheme:light dark}\
    body{font:1.1rem/1.5 system-ui,sans-serif;max-width:36rem;margin:12vh auto 0;padding:0 1rem;\
    overflow-wrap:anywhere}body:has(form){max-width:22rem}a{margin-right:1.5rem}\
    label,input,button{display:block;box-sizing:border-box;width:100%;font:inherit}\
    input,button{margin:.2rem 0 1rem;padding:.55rem .7rem}button{margin-top:1.6rem}\
    [role=alert]{border-left:.25rem solid #d33;padding-left:.75rem}";

/// The page for a request that the login has rejected, if its client prefers HTML.
pub(crate) fn login_page(reason: Reason, state: &FilterState) -> Option<String> {
    let RejectionPage(own, html) = state.get()?;

    // A rate limit may have replaced the reason.
    (*own == reason).then(|| html.clone())
}

struct RejectionPage(Reason, String);

/// What a page needs to know about its request.
pub(super) struct Page<'p> {
    pub(super) provider: &'p str,
    pub(super) origin: String,
    /// The path and query that the user wants.
    pub(super) target: String,
    pub(super) prefers_html: bool,
    pub(super) worker_state: &'p WorkerState,
    pub(super) buffers: &'p BufferPool,
}

impl Page<'_> {
    /// Prepares the response for a rejection. `user` is set if there is a session.
    pub(super) fn reject(&self, reason: Reason, user: Option<&str>, state: &mut FilterState) {
        add_private_fields(state.response_fields(self.buffers));
        if !self.prefers_html {
            return;
        }

        let mut html = begin(match reason {
            _ if user.is_some() => "You have no access to this page",
            Reason::LoginRequired => "You are not logged in",
            Reason::LoginUnavailable => "You cannot log in at the moment",
            _ => "The login has failed",
        });
        if let Some(user) = user {
            html.push_str("<p>You are logged in as <b>");
            push_escaped(&mut html, user);
            html.push_str("</b>.");
        }
        // Writing to memory does not fail.
        let _ = write!(html, "<p>{} <code>{reason}</code><p>", reason.meaning());

        let start = format!("{}?{}", Endpoint::Start.path(self.provider), self.target);
        match (user, reason) {
            (Some(_), _) => {
                self.link(&mut html, &Endpoint::Logout.path(self.provider), "Log out");
                self.link_to_form(&mut html);
            }
            (None, Reason::LoginRefused) => self.link_to_form(&mut html),
            (None, Reason::LoginRequired) => self.link(&mut html, &start, "Log in"),
            (None, _) => self.link(&mut html, &start, "Try again"),
        }
        keep_for_rejection(reason, html, self.worker_state, state);
    }

    /// It has no automatic way back, since the provider would log the user in again at once.
    pub(super) fn logged_out(&self, note: &str) -> GeneratedResponse {
        let mut html = begin("You are logged out");
        html.extend(["<p>", note, "<p>"]);
        self.link_to_form(&mut html);
        page(html)
    }

    pub(super) fn confirm_logout(&self) -> GeneratedResponse {
        let mut html = begin("Do you want to log out?");
        html.push_str("<p>");
        self.link(&mut html, &Endpoint::Logout.path(self.provider), "Log out");
        page(html)
    }

    fn link_to_form(&self, html: &mut String) {
        let path = format!("{}?{}", Endpoint::Again.path(self.provider), self.target);
        self.link(html, &path, "Log in again");
    }

    /// With the origin, a path that begins with two slashes cannot lead to another site.
    fn link(&self, html: &mut String, path: &str, text: &str) {
        html.push_str("<a href=\"");
        push_escaped(html, &format!("{}{path}", self.origin));
        html.extend(["\">", text, "</a>"]);
    }
}

/// Has this page sent if the request is rejected for this reason.
pub(super) fn keep_for_rejection(
    reason: Reason,
    html: String,
    worker_state: &WorkerState,
    state: &mut FilterState,
) {
    state.insert(worker_state, RejectionPage(reason, html));
}

/// The field that a 401 needs. For `Basic`, a browser would show a prompt for each request of a page.
pub(super) fn add_challenge(fields: &mut Head, login: &str, offers_basic: bool) {
    let challenge = match offers_basic {
        true => format!("Basic realm=\"{login}\", charset=\"UTF-8\""),
        false => format!("Cookie realm=\"{login}\""),
    };
    fields.add("www-authenticate", challenge);
}

/// A browser follows it with `GET`, also after a form.
pub(super) fn redirect(location: &str) -> GeneratedResponse {
    let mut head = head(302);
    head.add("location", location);
    GeneratedResponse { head, body: Vec::new() }
}

pub(super) fn page(html: String) -> GeneratedResponse {
    let mut head = head(200);
    head.add("content-type", "text/html; charset=utf-8");
    GeneratedResponse { head, body: html.into_bytes() }
}

fn head(status: u16) -> Head {
    let mut head = Head::default();
    head.start_response(status, reason_phrase(status).as_bytes());
    head
}

/// The URL of a callback has a code (RFC 9700 §4.2).
pub(super) fn add_private_fields(fields: &mut Head) {
    fields.set("cache-control", "no-store");
    fields.set("referrer-policy", "no-referrer");
}

/// The empty icon keeps browsers from asking for one, which would be rejected.
pub(super) fn begin(title: &str) -> String {
    format!(
        "<!doctype html><html lang=en><meta charset=utf-8>\
         <meta name=viewport content=\"width=device-width\"><link rel=icon href=\"data:,\">\
         <title>{title}</title><style>{STYLE}</style><h1>{title}</h1>"
    )
}
