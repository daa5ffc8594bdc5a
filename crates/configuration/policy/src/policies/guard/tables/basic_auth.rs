//! `basic_auth`: users with passwords (RFC 7617).

use std::sync::Arc;

use evenkeel_auth::Users;
use evenkeel_http_filters::HeaderRules;

use crate::parsed_files::ParsedFiles;
use evenkeel_schema::prelude::*;

section! {
    /// Requires a password for the route (RFC 7617). Other clients get 401 (`credentials-missing`,
    /// `credentials-refused`). Use it only with TLS, since the password is sent in clear text
    /// otherwise. Hashes are verified on a separate thread, once for each user; a client that keeps
    /// guessing is rejected with `rate-limited`. A route with this table does not need the token
    /// that its listener requires (`jwt`). If the route has its own `jwt` table, a client needs
    /// either a password or a token.
    BASIC_AUTH: BasicAuthKeys = "listener.NAME.route.basic_auth", alone users;
    pub struct BasicAuth, read(reader);

    /// A file with a line `NAME:HASH` or `NAME:HASH:COMMENT` for each user, as `htpasswd -B` writes
    /// it. Hashes may be bcrypt, Argon2 or SHA-crypt; apr1, MD5-crypt and SHA-1 are accepted with a
    /// hint. The file is read again when it changes. Required without `hashes`.
    pub users as file: Option<String> = text("a file name", MAX_PATH_BYTES).privileged();
    /// The users with their hashes, instead of a file. Unlike a file's content, they are part of the
    /// configuration that the admin API shows. Plans and logs hide them.
    pub hashes: Vec<(String, String)> = map(),
        read reader.texts(BASIC_AUTH.hashes, named_hash),
        print |auth, out| out.pairs(BASIC_AUTH.hashes, &auth.hashes);
    /// The realm that browsers show in the password prompt.
    /// Why this default: Browsers rarely show it.
    pub realm: String = text("a string such as \"Staff only\"", 128).or_text("restricted"),
        read read_realm(reader);
    /// A header that passes the user name to targets, such as `x-user`. If a client sends it
    /// itself, it is removed.
    pub user_header: Option<String> = text("a header name such as \"x-user\"", 64),
        read read_user_header(reader);

    let users = users_of(reader, (BASIC_AUTH.users, file.as_deref()), (BASIC_AUTH.hashes, &hashes));
    /// The parsed file, shared by all routes that name it.
    pub users: Arc<Users> => users?;
}

/// An entry of `hashes`.
#[expect(clippy::unnecessary_wraps, reason = "the reader of a map takes this signature")]
pub(super) fn named_hash(name: &str, _: &Item<'_>, hash: &str) -> Option<(String, String)> {
    Some((name.to_owned(), hash.to_owned()))
}

/// The users of a table with the keys `users` and `hashes`. Each key comes with its value.
pub(super) fn users_of<T: Table, F, H>(
    reader: &Reader<'_, T>,
    (file_key, file): (Key<T, F>, Option<&str>),
    (hashes_key, hashes): (Key<T, H>, &[(String, String)]),
) -> Option<Arc<Users>> {
    let parsed = reader.cx.shared::<ParsedFiles>();
    let known = &parsed.users;
    if hashes.is_empty() {
        let item = reader.required(file_key)?;
        return known.get_or_read(&[file?], || read_users(&item, file?).map(Arc::new));
    }

    let item = reader.item(hashes_key)?;
    if file.is_some() {
        reader.conflict(hashes_key, "`hashes` cannot be used with `users`", "keep one of them");
    }

    let lines: Vec<_> = hashes.iter().map(|(name, hash)| format!("{name}:{hash}")).collect();
    let text = lines.join("\n");
    known.get_or_read(&[hashes_key.name(), &text], || {
        let advice =
            Some("write each hash as `htpasswd -nB NAME` prints it after the colon".to_owned());
        let users = Users::parse(&text)
            .map_err(|bad| item.problem(format!("entry {}: {}", bad.line, bad.what), advice));
        users.inspect(|users| hint_at_users(&item, hashes_key.name(), users)).ok().map(Arc::new)
    })
}

fn read_realm(reader: &Reader<'_, BasicAuthKeys>) -> String {
    let realm = reader.text(BASIC_AUTH.realm).unwrap_or_default();
    if realm.contains(['"', '\\']) {
        reader.conflict(
            BASIC_AUTH.realm,
            "`realm` has a quote or a backslash",
            "browsers would not show it: remove it",
        );
    }
    realm.to_owned()
}

fn read_user_header(reader: &Reader<'_, BasicAuthKeys>) -> Option<String> {
    reader.plain(BASIC_AUTH.user_header).and_then(|name| match HeaderRules::single_name(name) {
        Ok(name) => Some(name.into()),
        Err(error) => {
            let message = format!("{name:?} cannot be used as `user_header`");
            reader.conflict(BASIC_AUTH.user_header, message, error.to_string());
            None
        }
    })
}

/// Reads and parses a password file. Problems are reported at `item`.
pub fn read_users(item: &Item<'_>, file: &str) -> Option<Users> {
    let text = item.cx.source().users_file(file);
    let users =
        text.map_err(|error| (error, "check the path and its permissions")).and_then(|text| {
            let advice = "each line is NAME:HASH, as `htpasswd -B` writes it";
            Users::parse(&text).map_err(|bad| (format!("line {}: {}", bad.line, bad.what), advice))
        });

    let (what, advice) = match users {
        Ok(users) => {
            hint_at_users(item, file, &users);
            return Some(users);
        }
        Err(fault) => fault,
    };
    let message = format!("cannot read the users in {file:?}: {what}");
    if item.cx.source().is_starting() {
        item.cx.hint(&item.position, message, "every password is rejected until it is fixed");
        return Some(Users::default());
    }
    item.problem(message, Some(advice.into()));
    None
}

fn hint_at_users(item: &Item<'_>, file: &str, users: &Users) {
    let mut weak = users.with_weak_hashes();
    if let Some(first) = weak.next() {
        let others = match weak.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let message =
            format!("{file:?} has weak hashes (apr1, MD5 or SHA-1) for {first:?}{others}");
        let advice = "passwords are easy to guess if the file leaks; set them again with `htpasswd -B`, which uses bcrypt";
        item.cx.hint(&item.position, message, advice);
    } else if users.is_empty() {
        let message = format!("{file:?} has no users, so every password is rejected");
        item.cx.hint(&item.position, message, "add one with `htpasswd -B`");
    }
}
