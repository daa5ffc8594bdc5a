//! The page on which users type their passwords, and the test that a form comes from that page.

use std::fmt::Write as _;
use std::time::Duration;

use evenkeel_http1::Head;

use super::pages;
use crate::filters::RequestContext;
use crate::message::html::push_escaped;

/// The page loads nothing, and no other page can frame it.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; \
                      base-uri 'none'; frame-ancestors 'none'";

/// What the form shows.
pub(super) struct Form<'f> {
    /// The host that the user is going to.
    pub(super) host: &'f str,
    pub(super) token: &'f str,
    /// What the user has typed before.
    pub(super) name: &'f str,
    pub(super) notice: Option<Notice>,
}

/// Why the form is shown again.
#[derive(Clone, Copy)]
pub(super) enum Notice {
    WrongPassword,
    Wait(Duration),
    Unconfirmed,
    Busy,
}

/// What a browser says about the page that has sent a form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    SameOrigin,
    /// That includes other hosts of the same domain.
    OtherOrigin,
    /// The form's token must decide.
    Unknown,
}

impl Form<'_> {
    /// Without an `action`, the browser keeps the query and the fragment of the page's URL.
    pub(super) fn html(&self) -> String {
        let mut html = pages::begin("Log in");
        html.push_str("<p>");
        push_escaped(&mut html, self.host);

        html.push_str("</p><form method=\"post\">");
        if let Some(notice) = self.notice {
            // Writing to memory does not fail.
            let _ = write!(html, "<p role=\"alert\">{}</p>", notice.text());
        }

        let [name_focus, password_focus] =
            if self.name.is_empty() { [" autofocus", ""] } else { ["", " autofocus"] };
        html.push_str(
            "<label for=\"username\">User name</label><input id=\"username\" name=\"username\" \
             type=\"text\" autocomplete=\"username\" autocapitalize=\"none\" autocorrect=\"off\" \
             spellcheck=\"false\" required value=\"",
        );
        push_escaped(&mut html, self.name);

        let _ = write!(
            html,
            "\"{name_focus}><label for=\"password\">Password</label><input id=\"password\" \
             name=\"password\" type=\"password\" autocomplete=\"current-password\" \
             required{password_focus}><input type=\"hidden\" name=\"token\" value=\"{}\">\
             <button type=\"submit\">Log in</button></form>",
            self.token
        );
        html
    }
}

impl Notice {
    fn text(self) -> String {
        match self {
            Self::WrongPassword => "The user name or the password is wrong.".to_owned(),
            Self::Wait(wait) => format!(
                "There have been too many wrong passwords. Try again in {} s.",
                wait.as_secs() + 1
            ),
            Self::Unconfirmed => "Please try again. This site needs cookies.".to_owned(),
            Self::Busy => "The server is busy. Please try again.".to_owned(),
        }
    }
}

impl Sender {
    /// `origin` is that of the form. Browsers send `Sec-Fetch-Site` only over TLS, and `Origin` is `null`
    /// under the referrer policy `no-referrer`.
    pub(super) fn of(ctx: &RequestContext<'_>, origin: &str) -> Self {
        let fields = &ctx.request.fields;
        match (fields.find("sec-fetch-site"), fields.find("origin")) {
            (Some(b"same-origin"), _) => Self::SameOrigin,
            (None, Some(sender)) if sender.eq_ignore_ascii_case(origin.as_bytes()) => {
                Self::SameOrigin
            }
            (Some(b"none"), _) | (None, None | Some(b"null")) => Self::Unknown,
            _ => Self::OtherOrigin,
        }
    }
}

/// The fields of a response with the form. They replace some of [`pages::add_private_fields`].
pub(super) fn add_fields(fields: &mut Head) {
    fields.set("content-security-policy", POLICY);
    fields.set("referrer-policy", "same-origin");
}
