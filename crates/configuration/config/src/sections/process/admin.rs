//! `[admin]`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use evenkeel_types::BindAddr;

use evenkeel_schema::prelude::*;
use evenkeel_schema::values::address;
use evenkeel_schema::values::secret::{self, Secret, SecretSource};

/// The value of `bind` that disables the API.
const OFF: &str = "off";

section! {
    /// The admin API, `/metrics`, `/health` and `/ready`. Enabled unless `bind = "off"`.
    ADMIN: AdminKeys = "admin", alone bind;
    pub struct Admin: Default, read(reader);

    let (token, from) = secret::token(reader, ADMIN.token, "EVENKEEL_ADMIN_TOKEN").unzip();
    let (read_token, read_from) = secret::token(reader, ADMIN.read_token, "EVENKEEL_READ_TOKEN").unzip();
    let () = check_read_token(reader, token.as_ref(), read_token.as_ref());
    /// The address to listen on. Any other than loopback or a unix socket requires a `token`.
    /// Why this default: Status and metrics work without setup, but only from this machine.
    pub bind: BindAddr = form("an address such as \"127.0.0.1:9900\", \"unix:/run/evenkeel.sock\", or \"off\"")
        .or_text("127.0.0.1:9900")
        .needs_restart(),
        read bind(reader)?;
    /// Permissions of the unix socket in `bind`, as for `chmod`; the umask does not apply.
    /// Why this default: Any user who can open the socket can make changes without a token. To
    /// admit others, use a group and `0660`.
    pub mode: FileMode = form("permissions in octal such as \"0600\" or \"0660\"").or_text("0600").needs_restart();
    /// If set, all requests except `/health` and `/ready` must send it as
    /// `Authorization: Bearer …`. It is never printed.
    pub token as token_from: Option<SecretSource> = one(),
        read from;
    /// A second token, which [only reads](api.md#who-may-change-what). It needs `token`, and is never
    /// printed.
    pub read_token as read_token_from: Option<SecretSource> = one(),
        read read_from;
    /// Without a `token`, only root, the user of the process and the members of this group, given
    /// by name or number, may [use the API](api.md#who-may-change-what). Every local user gets
    /// `/health`, `/ready` and `/metrics`.
    pub group: Option<String> = text("the name of a group", 256);
    /// Serve `/metrics` without a token.
    /// Why this default: Metrics reveal the names of pools and targets.
    pub open_metrics: bool = flag(false);
    /// A file for one JSON line per change made through the API. Without it, the process log gets a
    /// summary of each change as text. A relative path starts at the working directory.
    pub audit_log: Option<PathBuf> = text("a file name", MAX_PATH_BYTES).privileged();

    /// If set, every call must carry it, except `/health` and `/ready` (and `/metrics` with
    /// `open_metrics`).
    pub token: Option<Secret> => token;
    /// Stands for `token` in calls that change nothing.
    pub read_token: Option<Secret> => read_token;
}

/// The permissions of a file, written in octal as for `chmod`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileMode(u32);

impl FileMode {
    /// Access only for the owner.
    pub const PRIVATE: Self = Self(0o600);

    /// Whether every user may connect to a socket with these permissions.
    pub fn admits_others(self) -> bool {
        self.0 & 0o002 != 0
    }

    /// The mode as a number, for system calls.
    pub fn bits(self) -> u32 {
        self.0
    }
}

impl fmt::Display for FileMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04o}", self.0)
    }
}

impl FromStr for FileMode {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_octal =
            (3..=4).contains(&text.len()) && text.bytes().all(|b| matches!(b, b'0'..=b'7'));
        let bits = u32::from_str_radix(text, 8).ok().filter(|bits| is_octal && *bits <= 0o777);
        bits.map(Self).ok_or_else(|| {
            ValueError::new(
                "these are not file permissions",
                "write them in octal, such as \"0600\" or \"0660\"",
            )
        })
    }
}

text_value!(FileMode);

/// Adds the keys of `[admin]`; `None`: it is off.
pub(crate) fn print(admin: Option<&Admin>, out: &mut TableEntries) {
    match admin {
        Some(admin) => admin.print(out),
        None => out.text(ADMIN.bind, OFF),
    }
}

fn check_read_token(
    reader: &Reader<'_, AdminKeys>,
    token: Option<&Secret>,
    read_token: Option<&Secret>,
) {
    if reader.has(ADMIN.read_token) && !reader.has(ADMIN.token) {
        let message = "without `token`, the admin API asks for no token at all";
        reader.conflict(ADMIN.read_token, message, "set `token` too");
    } else if read_token.is_some() && read_token == token {
        let message = "this is the same as `token`, so it would allow changes";
        reader.conflict(ADMIN.read_token, message, "use two different secrets");
    }
}

/// `None` if the API is off.
fn bind(reader: &Reader<'_, AdminKeys>) -> Option<BindAddr> {
    let item = reader.item(ADMIN.bind);
    if item.as_ref().is_some_and(|item| item.value.as_str() == Some(OFF)) {
        return None;
    }
    let bind = reader.get(ADMIN.bind);
    reader.cx.reserve(&bind, "the admin API", item.map(|item| item.position));
    if !address::is_local(&bind) && !reader.has(ADMIN.token) {
        let advice =
            "set token = { env = \"EVENKEEL_ADMIN_TOKEN\" }, or bind to 127.0.0.1 or unix:/path";
        let message =
            "without a token, the admin API would be open to anyone who can reach this address";
        reader.conflict(ADMIN.bind, message, advice);
    }
    Some(bind)
}
