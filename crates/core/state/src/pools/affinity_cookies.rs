//! Cookies that bind a client to a target.
//!
//! A cookie contains a token of its target. It depends only on the target's address, the pool and a
//! secret, so it survives restarts, and other nodes with the same secret accept it. All tokens are
//! computed in advance: a request costs one look-up.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use evenkeel_config::{AffinityCookie, SameSite};
use evenkeel_tls::{SignedToken, TokenKey};
use evenkeel_types::{IdMap, TargetAddr, TargetId};

/// The cookies of one pool.
#[derive(Debug, Clone)]
pub struct AffinityCookies {
    name: String,
    same_site: SameSite,
    /// `Domain`, `Max-Age` and `Path`, each after its separator.
    attributes: String,
    /// What the clients of each target get.
    tokens: IdMap<TargetId, SignedToken>,
    /// Every valid token, also those made with older secrets, and whether it is the one that
    /// clients get now.
    targets: HashMap<SignedToken, (TargetId, bool)>,
}

impl AffinityCookies {
    /// `own`: the keys if none is configured.
    pub(crate) fn new<'t>(
        config: &AffinityCookie,
        own: &[TokenKey],
        pool: &str,
        members: impl Iterator<Item = (&'t TargetAddr, TargetId)>,
    ) -> Self {
        let mut cookies = Self {
            name: config.name.clone(),
            same_site: config.same_site,
            attributes: attributes(config),
            tokens: IdMap::default(),
            targets: HashMap::new(),
        };
        cookies.set_members(config, own, pool, members);
        cookies
    }

    /// Replaces the members, keeping the settings. Only new members are signed, because agents can
    /// register by the thousand, one at a time.
    pub(crate) fn set_members<'t>(
        &mut self,
        config: &AffinityCookie,
        own: &[TokenKey],
        pool: &str,
        members: impl Iterator<Item = (&'t TargetAddr, TargetId)>,
    ) {
        let keys = if config.keys.is_empty() { own } else { &config.keys[..] };
        let mut before = std::mem::take(&mut self.tokens);
        for (address, id) in members {
            if let Some(token) = before.remove(&id) {
                self.tokens.insert(id, token);
                continue;
            }
            let address = address.to_string();
            for (index, key) in keys.iter().enumerate() {
                let token = key.token(pool, &address);
                self.targets.entry(token).or_insert((id, index == 0));
                if index == 0 {
                    self.tokens.insert(id, token);
                }
            }
        }
        self.targets.retain(|_, (id, _)| !before.contains_key(&*id));
    }

    /// The target that a request's `Cookie` fields name, and whether the cookie was made with the
    /// current secret. An unknown or forged cookie counts as none.
    ///
    /// The cookie whose name ends with `own_suffix` comes first. The pool's other cookies count if
    /// their target `is_member`, so that subsets with a common target share the client's session.
    pub(crate) fn find_target<'v>(
        &self,
        fields: impl Iterator<Item = &'v [u8]>,
        own_suffix: &str,
        is_member: impl Fn(TargetId) -> bool,
    ) -> Option<(TargetId, bool)> {
        let mut shared = None;
        for pair in fields.flat_map(|value| value.split(|byte| *byte == b';')) {
            let Some((suffix, found)) = self.read_pair(pair) else { continue };
            if !is_member(found.0) {
                continue;
            }
            if suffix == own_suffix.as_bytes() {
                return Some(found);
            }
            shared = shared.or(Some(found));
        }
        shared
    }

    /// The suffix of the name and the target, if this is a valid cookie of the pool.
    fn read_pair<'v>(&self, pair: &'v [u8]) -> Option<(&'v [u8], (TargetId, bool))> {
        let rest = pair.trim_ascii().strip_prefix(self.name.as_bytes())?;
        let (suffix, value) = rest.split_at(rest.iter().position(|byte| *byte == b'=')?);
        let token = <&SignedToken>::try_from(&value[1..]).ok()?;
        let found = *self.targets.get(token)?;
        is_suffix(suffix).then_some((suffix, found))
    }

    /// Whether a `Cookie` field has nothing but affinity cookies: that of `own`, and those of other
    /// pools that have their default names.
    pub fn are_all_cookies(own: Option<&Self>, field: &[u8]) -> bool {
        field.split(|byte| *byte == b';').all(|pair| {
            let mut parts = pair.trim_ascii().splitn(2, |byte| *byte == b'=');
            let (name, value) =
                (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());

            // Some targets also end a cookie at a comma or a space.
            let is_plain = |text: &[u8]| {
                text.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte))
            };
            let is_default_name = name.starts_with(b"ek-") && is_plain(name);
            (is_default_name
                || own
                    .and_then(|own| name.strip_prefix(own.name.as_bytes()))
                    .is_some_and(is_suffix))
                && value.len() == size_of::<SignedToken>()
                && is_plain(value)
        })
    }

    /// The value of `Set-Cookie` that binds a client to this target. `None` for the emergency
    /// target: its clients go back as soon as another one is available.
    pub(crate) fn set_cookie_value(
        &self,
        target: TargetId,
        suffix: &str,
        is_secure: bool,
    ) -> Option<String> {
        let token = std::str::from_utf8(self.tokens.get(&target)?).ok()?;
        let same_site = match self.same_site {
            SameSite::Lax => "Lax",
            SameSite::Strict => "Strict",
            SameSite::None => "None",
        };
        let secure = if is_secure || self.same_site == SameSite::None { "; Secure" } else { "" };
        Some(format!(
            "{}{suffix}={token}{}; HttpOnly; SameSite={same_site}{secure}",
            self.name, self.attributes
        ))
    }
}

/// What follows the name of the pool's cookie in that of a subset with this hash.
pub(crate) fn subset_suffix(hash: u64) -> Box<str> {
    format!("-{:08x}", hash >> 32).into()
}

/// Whether this is empty, or a [`subset_suffix`].
fn is_suffix(text: &[u8]) -> bool {
    match text {
        [] => true,
        [b'-', digits @ ..] => digits.len() == 8 && digits.iter().all(u8::is_ascii_hexdigit),
        _ => false,
    }
}

fn attributes(config: &AffinityCookie) -> String {
    let domain = config.domain.as_ref().map(|name| format!("; Domain={name}"));
    let max_age = config.max_age.map(|age| format!("; Max-Age={}", age.as_secs()));
    let path = format!("; Path={}", config.path.as_deref().unwrap_or("/"));
    domain.into_iter().chain(max_age).chain([path]).collect()
}

/// An unguessable key for the lifetime of this process. It is derived from `RandomState`, for which
/// the standard library gets 128 secret random bits from the operating system.
pub(crate) fn random_key() -> TokenKey {
    let state = RandomState::new();
    let secret: Vec<u8> = (0..4u8).flat_map(|part| state.hash_one(part).to_be_bytes()).collect();
    TokenKey::of(&secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cookies(secrets: &[&str]) -> AffinityCookies {
        let keys = secrets.iter().map(|secret| TokenKey::of(secret.as_bytes())).collect();
        let config = AffinityCookie {
            name: "id".into(),
            keys,
            from: None,
            same_site: SameSite::Lax,
            domain: None,
            path: None,
            max_age: None,
        };
        let members =
            ["10.0.0.1:80", "10.0.0.2:80"].map(|address| address.parse::<TargetAddr>().unwrap());
        AffinityCookies::new(
            &config,
            &[random_key()],
            "app",
            members.iter().zip([TargetId(1), TargetId(2)]),
        )
    }

    fn issued_cookie(cookies: &AffinityCookies, target: u32) -> String {
        cookies
            .set_cookie_value(TargetId(target), "", false)
            .unwrap()
            .split(';')
            .next()
            .unwrap()
            .to_owned()
    }

    fn wanted(cookies: &AffinityCookies, fields: &[&str]) -> Option<u32> {
        cookies
            .find_target(fields.iter().map(|field| field.as_bytes()), "", |_| true)
            .map(|(id, _)| id.0)
    }

    #[test]
    fn an_issued_cookie_is_found_among_other_cookies() {
        let cookies = cookies(&["a"]);
        let one = issued_cookie(&cookies, 1);
        let two = issued_cookie(&cookies, 2);
        for (fields, expected) in [
            (&[one.clone()][..], Some(1)),
            (&[format!("x=y;{two} ; z")], Some(2)),
            (&["x=y".to_owned(), format!("id=no; {one}")], Some(1)),
            (&[format!("x{one}")], None),
            (&[format!("{one}x")], None),
            (&[one.replace("id=", "id")], None),
            (&["id=".to_owned()], None),
            (&[], None),
        ] {
            let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
            assert_eq!(wanted(&cookies, &fields), expected, "{fields:?}");
        }
        let all = cookies.set_cookie_value(TargetId(1), "", true).unwrap();
        assert!(all.ends_with("; Path=/; HttpOnly; SameSite=Lax; Secure"), "{all}");
        assert_eq!(cookies.set_cookie_value(TargetId(3), "", true), None);
    }

    #[test]
    fn secrets_are_rotated_and_without_any_each_process_has_its_own() {
        let (old, both, new) = (cookies(&["old"]), cookies(&["new", "old"]), cookies(&["new"]));
        let of_old = issued_cookie(&old, 1);
        assert_eq!(
            [&old, &both, &new].map(|some| wanted(some, &[&of_old])),
            [Some(1), Some(1), None]
        );
        assert_eq!(issued_cookie(&both, 1), issued_cookie(&new, 1));
        assert_ne!(issued_cookie(&cookies(&[]), 1), issued_cookie(&cookies(&[]), 1));
    }

    #[test]
    fn only_new_members_are_signed_and_those_that_left_are_forgotten() {
        let mut cookies = cookies(&["a"]);
        let one = issued_cookie(&cookies, 1);
        let two = issued_cookie(&cookies, 2);
        // Whatever is signed again would differ with this key.
        let config = AffinityCookie {
            name: "id".into(),
            keys: Default::default(),
            from: None,
            same_site: SameSite::Lax,
            domain: None,
            path: None,
            max_age: None,
        };
        let members =
            ["10.0.0.2:80", "10.0.0.3:80"].map(|address| address.parse::<TargetAddr>().unwrap());
        cookies.set_members(
            &config,
            &[random_key()],
            "app",
            members.iter().zip([TargetId(2), TargetId(3)]),
        );
        assert_eq!(issued_cookie(&cookies, 2), two);
        let three = issued_cookie(&cookies, 3);
        assert_eq!(
            [one, two, three].map(|one| wanted(&cookies, &[&one])),
            [None, Some(2), Some(3)]
        );
        assert_eq!(cookies.set_cookie_value(TargetId(1), "", false), None);
    }
}
