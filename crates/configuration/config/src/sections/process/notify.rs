//! `[notify]`: who is told of problems.

use std::fmt;

use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret::{self, Secret, SecretSource};
use evenkeel_schema::values::service_url::{self, ServiceUrl};

section! {
    /// Sends a [notification](../operations/notifications.md) when a problem begins, gets worse or ends.
    NOTIFY: NotifyKeys = "notify";
    pub struct Notify, read(reader);

    let (url, url_from) = secret::read(reader, NOTIFY.url, "NOTIFY_URL", |item, text| secret_url(reader, item, text)).unzip();
    /// The URL that gets each message as a POST. It is a secret, because it lets anyone send messages.
    pub url as url_from: Option<SecretSource> = one(),
        read url_from;
    let (token, token_from) = secret::token(reader, NOTIFY.token, "NOTIFY_TOKEN").unzip();
    /// A bearer token for `url`.
    pub token as token_from: Option<SecretSource> = one(),
        read token_from;
    /// Instead of `url`: a program and its arguments, run without a shell. It gets the message on its
    /// standard input, and must exit with 0 within 30 seconds.
    pub command: Vec<String> = one_or_list(&ValueKind::Text { what: "a program or an argument", max: MAX_PATH_BYTES }, MAX_ENTRIES).privileged();
    /// The form of a message.
    /// Why this default: ntfy and most programs take plain text.
    pub format: NotifyFormat = word().or_text("text");
    /// Also send warnings, and not only critical problems.
    /// Why this default: A certificate that expires soon is only a warning.
    pub warnings: bool = flag(true);
    let (heartbeat, heartbeat_from) = secret::read(reader, NOTIFY.heartbeat, "HEARTBEAT_URL", |item, text| secret_url(reader, item, text)).unzip();
    /// A URL that gets a GET every minute, so that another service notices when this process is gone.
    pub heartbeat as heartbeat_from: Option<SecretSource> = one(),
        read heartbeat_from;
    /// `https://`: files with the certificates of trusted authorities. Without this key, those that
    /// the system trusts.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).privileged(),
        print |notify, out| {
            let tls = notify.url.iter().chain(&notify.heartbeat).find_map(|url| url.0.tls.as_ref());
            out.texts(NOTIFY.ca, tls.iter().flat_map(|tls| &tls.ca));
        };
    let () = if reader.has(NOTIFY.ca) && url.iter().chain(&heartbeat).all(|url| url.0.tls.is_none()) {
        reader.conflict(NOTIFY.ca, "`ca` is not used without an https:// URL", "remove `ca`");
    };
    let () = check_receiver(reader, !command.is_empty());

    /// The content of `url`.
    pub url: Option<SecretUrl> => url;
    /// The content of `token`.
    pub token: Option<Secret> => token;
    /// The content of `heartbeat`.
    pub heartbeat: Option<SecretUrl> => heartbeat;
}

keyword_enum! {
    /// The form of a notification.
    pub enum NotifyFormat {
        /// Plain text. A request also has ntfy's headers `Title` and `Priority`.
        Text = "text",
        /// JSON for the webhooks of Slack, and of services that are compatible with them.
        Slack = "slack",
        /// A mail with a subject, for programs such as `msmtp`.
        Mail = "mail",
        /// JSON with one entry for each problem.
        Json = "json",
    }
}

/// A URL that is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretUrl(pub ServiceUrl);

impl fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretUrl")
    }
}

/// The parser's own errors would quote the secret.
fn secret_url(reader: &Reader<'_, NotifyKeys>, item: &Item<'_>, text: &str) -> Option<SecretUrl> {
    let text = text.trim();
    let Ok(parts) = service_url::url(text) else {
        let advice =
            "store one line that begins with https:// or http://, without a user or a password";
        item.problem("the secret is not a valid URL", Some(advice.into()));
        return None;
    };

    service_url::of_parts(reader, NOTIFY.ca, &item.position, text, parts).map(SecretUrl)
}

fn check_receiver(reader: &Reader<'_, NotifyKeys>, has_command: bool) {
    if reader.has(NOTIFY.url) {
        if has_command {
            reader.conflict(
                NOTIFY.command,
                "messages go either to `url` or to `command`",
                "remove one of them",
            );
        }
    } else if reader.has(NOTIFY.token) {
        reader.conflict(
            NOTIFY.token,
            "`token` is used only with `url`",
            "add `url`, or remove `token`",
        );
    } else if !has_command && !reader.has(NOTIFY.heartbeat) {
        reader.conflict(
            NOTIFY.url,
            "[notify] names no receiver",
            "add `url`, `command` or `heartbeat`",
        );
    }
}
