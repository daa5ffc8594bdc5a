//! The text of a notification, in each format.

use std::fmt::Write;

use evenkeel_admin_api::{Problem, Severity};
use evenkeel_config::{NotifyFormat, NotifyReceiver, NotifyVariable};
use evenkeel_types::is_unsafe_char;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use crate::tracker::{Change, Event};

/// Discord takes 2,000 characters, and ntfy turns more than 4,096 bytes into an attachment.
const MAX_TEXT_BYTES: usize = 1500;
const MAX_LINE_BYTES: usize = 500;
const MAX_JSON_PROBLEMS: usize = 100;
const JSON_VERSION: u32 = 1;

#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: String,
}

/// What a message says, whatever its format.
struct Content<'c> {
    receiver: &'c NotifyReceiver,
    node: String,
    changes: &'c [Change],
    title: String,
    text: String,
    /// `None` for an end or a test.
    severity: Option<Severity>,
}

impl Message {
    /// The changes of each message: all in one, or one each if the template has `{{key}}`.
    pub(crate) fn split<'c>(receiver: &NotifyReceiver, changes: &'c [Change]) -> Vec<&'c [Change]> {
        let has_key = receiver.template.as_ref().is_some_and(|it| it.has(NotifyVariable::Key));
        if !has_key || changes.is_empty() {
            return vec![changes];
        }
        changes.chunks(1).collect()
    }

    /// `changes` has the worst first. Without any, this is a test message.
    pub(crate) fn new(receiver: &NotifyReceiver, node: &str, changes: &[Change]) -> Self {
        let content = Content::new(receiver, node, changes);
        let body = match &receiver.template {
            Some(template) => template.render(&|it| escape(&content.value(it), receiver.format)),
            None => content.usual_body(),
        };

        let plain = "text/plain; charset=utf-8";
        match receiver.format {
            NotifyFormat::Text => {
                let priority = match content.severity {
                    Some(Severity::Critical) => "urgent",
                    None if !changes.is_empty() => "low",
                    _ => "default",
                };
                let mut message = Self::with_body(plain, body);
                message
                    .headers
                    .extend([("title", content.title), ("priority", priority.to_owned())]);
                message
            }
            NotifyFormat::Mail => {
                let to = recipient(receiver).map(|to| format!("To: {to}\n")).unwrap_or_default();
                let mail = format!(
                    "{to}Subject: {}\nAuto-Submitted: auto-generated\nMIME-Version: 1.0\n\
                     Content-Type: {plain}\nContent-Transfer-Encoding: 8bit\n\n{body}",
                    content.title
                );
                Self::with_body("message/rfc822", mail)
            }
            NotifyFormat::Slack | NotifyFormat::Json => Self::with_body("application/json", body),
        }
    }

    fn with_body(content_type: &str, body: String) -> Self {
        Self { headers: vec![("content-type", content_type.to_owned())], body }
    }
}

impl<'c> Content<'c> {
    fn new(receiver: &'c NotifyReceiver, node: &str, changes: &'c [Change]) -> Self {
        let node: String = node.chars().filter(char::is_ascii_graphic).collect();
        let open = changes.first().filter(|first| first.event != Event::Ended);
        let severity = open.map(|first| first.problem.severity);

        let state = match severity {
            Some(severity) => severity.as_str(),
            None if changes.is_empty() => "test",
            None => "ended",
        };
        let title = format!("Evenkeel on {node}: {state}");
        Self { receiver, node, changes, title, text: text_of(changes), severity }
    }

    fn usual_body(&self) -> String {
        let Self { node, changes, title, text, .. } = self;

        match self.receiver.format {
            NotifyFormat::Text | NotifyFormat::Mail => text.clone(),
            NotifyFormat::Slack => {
                json!({ "text": escape_for_chat(&format!("{title}\n{text}")) }).to_string()
            }
            NotifyFormat::Json => {
                let problems: Vec<_> =
                    changes.iter().take(MAX_JSON_PROBLEMS).map(json_of).collect();
                let json = json!({
                    "version": JSON_VERSION,
                    "node": node,
                    "title": title,
                    "text": text,
                    "problems": problems,
                });
                json.to_string()
            }
        }
    }

    fn value(&self, variable: NotifyVariable) -> String {
        let first = self.changes.first();
        let has_ended = first.is_some_and(|change| change.event == Event::Ended);

        let text = match variable {
            NotifyVariable::Title => self.title.as_str(),
            NotifyVariable::Text => &self.text,
            NotifyVariable::Summary => self.text.lines().next().unwrap_or_default(),
            NotifyVariable::Node => &self.node,
            NotifyVariable::Severity => self.severity.map_or("info", Severity::as_str),
            NotifyVariable::Priority => match self.severity {
                Some(Severity::Critical) => "8",
                Some(_) => "5",
                None => "2",
            },
            NotifyVariable::Action if has_ended => "resolve",
            NotifyVariable::Action => "trigger",
            NotifyVariable::Key => {
                let key = first.map_or("test", |change| &change.key);
                return format!("{:016x}", xxh3_64(key.as_bytes()));
            }
            NotifyVariable::Token => self.receiver.token.as_ref().map_or("", |token| &token.0),
        };
        text.to_owned()
    }
}

/// Prepares a value for a template. In JSON, the template has the quotes around it.
fn escape(value: &str, format: NotifyFormat) -> String {
    let quoted = match format {
        NotifyFormat::Text | NotifyFormat::Mail => return value.to_owned(),
        NotifyFormat::Slack => json!(escape_for_chat(value)).to_string(),
        NotifyFormat::Json => json!(value).to_string(),
    };
    quoted[1..quoted.len() - 1].to_owned()
}

/// The key `to`, or else an address at the end of the command that is not the value of an option.
fn recipient(receiver: &NotifyReceiver) -> Option<&str> {
    if let Some(to) = &receiver.to {
        return Some(to);
    }

    let [.., before, last] = &receiver.command[..] else { return None };
    let is_address =
        last.contains('@') && !last.contains([' ', '=', '/']) && !last.starts_with('-');
    let is_sender = ["-f", "-r", "-a", "--from", "--account"].contains(&before.as_str());
    (is_address && !is_sender).then_some(last.as_str())
}

/// Each line begins with a word of ours, so no mail program takes one for a command.
fn text_of(changes: &[Change]) -> String {
    if changes.is_empty() {
        return "This is a test. Notifications reach you.\n".to_owned();
    }

    let mut text = String::new();
    let mut length = 0;
    for (index, Change { event, problem, .. }) in changes.iter().enumerate() {
        let label = match event {
            Event::Begun => problem.severity.to_string(),
            Event::Worse => format!("now {}", problem.severity),
            Event::Better => format!("now only a {}", problem.severity),
            Event::Reminder => format!("still {}", problem.severity),
            Event::Ended => "ended".to_owned(),
        };
        let mut entry = format!("{label}: {}\n", one_line(&problem.message));
        if !problem.details.is_empty() && *event != Event::Ended {
            let _ = writeln!(entry, "Cause: {}", one_line(&problem.details.join(" ")));
        }
        if let Some(time) = time_of(problem) {
            let _ = writeln!(entry, "Time: {time}");
        }
        if let Some(fix) = problem.fix.as_deref().map(one_line)
            && *event != Event::Ended
            && !text.contains(&fix)
        {
            let _ = writeln!(entry, "Fix: {fix}");
        }

        // A chat gets the text with escapes, which make it longer.
        length += escape_for_chat(&entry).len();
        if index > 0 && length > MAX_TEXT_BYTES {
            let _ = writeln!(text, "Run `evenkeel status` for {} more.", changes.len() - index);
            break;
        }
        text.push_str(&entry);
    }
    text
}

/// Such as `since 2027-01-03 15:10:12 UTC`.
fn time_of(problem: &Problem) -> Option<String> {
    let readable = |rfc3339: &str| Some(rfc3339.get(..19)?.replace('T', " "));
    let since = readable(problem.since.as_deref()?)?;

    Some(match problem.until.as_deref().and_then(readable) {
        Some(until) => format!("from {since} to {until} UTC"),
        None => format!("since {since} UTC"),
    })
}

fn json_of(Change { event, problem, .. }: &Change) -> serde_json::Value {
    let Problem { kind, severity, subject, sites, message, details, fix, since, until, .. } =
        problem;
    json!({
        "event": event,
        "kind": kind,
        "severity": severity,
        "subject": subject,
        "sites": sites,
        "message": message,
        "details": details,
        "fix": fix,
        "since": since,
        "until": until,
    })
}

pub(crate) fn one_line(text: &str) -> String {
    let start = text.char_indices().take_while(|(at, _)| *at < MAX_LINE_BYTES);
    start.map(|(_, c)| if c.is_control() || is_unsafe_char(c) { ' ' } else { c }).collect()
}

/// Slack has its mentions and links in angle brackets. Mattermost and Discord also take a bare `@name`
/// and Markdown's links, which a space without width breaks.
fn escape_for_chat(text: &str) -> String {
    let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    escaped.replace('@', "@\u{200b}").replace("](", "]\u{200b}(")
}
