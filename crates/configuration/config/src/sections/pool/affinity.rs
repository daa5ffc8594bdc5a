//! `[pool.NAME.affinity]`.

use std::time::Duration;

use evenkeel_auth::unwrap_secrets;
use evenkeel_http1::is_token;
use evenkeel_tls::{TokenKey, is_server_name};

use crate::SecretSource;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret::secret;

/// The minimum length of a secret that signs cookies.
const MIN_SECRET_BYTES: usize = 16;
/// Browsers keep no cookie for longer.
const MAX_COOKIE_AGE: Duration = seconds(400 * 24 * 3_600);

section! {
    /// Sends each client to its previous target. Enabled by this table, or by `affinity = true` in
    /// the pool. It is off by default because it makes the load less even.
    AFFINITY: AffinityKeys = "pool.NAME.affinity", alone by;
    pub struct Affinity, read(reader, pool: &str), validate;

    /// What identifies a client. `client-ip`: its address. `cookie` (HTTP): a cookie that it gets
    /// with its first response, which also works after a restart, and behind other proxies.
    /// `header:NAME` (HTTP): the value of this header, such as a user or tenant; requests without
    /// it are balanced as usual. `cookie:NAME` (HTTP): the same for a cookie of the application.
    /// Why this default: It works with every protocol.
    pub by?: AffinitySource = form("\"client-ip\", \"cookie\", \"cookie:NAME\" or \"header:NAME\"").or_text("client-ip"),
        read reader.item(AFFINITY.by).map_or(Some(AffinitySource::ClientIp), |item| item.read(|text| source(text, reader, pool))),
        print |affinity, out| affinity.by.print(out);
    /// With `header:NAME` or `cookie:NAME`: bind a new value in a response to the target that sent it,
    /// for sessions that servers issue. Without this key, that is done for cookies, and for headers with
    /// `session` in their name.
    pub learn: Option<bool> = inherited_flag();
    /// The name of the cookie. Without this key, `ek-` and the pool's name.
    /// Why this default: Pools on the same host need different cookies.
    cookie: Text = text("a name such as \"session-server\"", 64);
    /// The cookie's `SameSite` attribute. `none` also sets `Secure`, as browsers require.
    /// Why this default: A client that follows a link from another site keeps its target.
    same_site: SameSite = word().or_text("lax");
    /// The cookie's `Domain` attribute, which shares it with all subdomains. Without this key, it
    /// is only for the host of the request.
    domain: Text = text("a domain such as \"example.com\"", 253);
    /// The cookie's `Path` attribute. Without this key, `/`.
    path: Text = text("a path such as \"/shop\"", 1_024);
    /// The cookie's `Max-Age` attribute. Without this key, it ends with the browser's session.
    max_age: Option<Duration> = lifetime(MAX_COOKIE_AGE);
    secret: SubTable<AffinitySecretKeys> = one();
    /// The most clients to remember; the least recently seen one is forgotten first. Values below
    /// 64 are treated as 64.
    /// Why this default: It holds an hour's clients of a typical site in bounded memory.
    pub table_size: u32 = count(1, MAX_AFFINITY_CLIENTS).or(100_000);
    /// Clients are forgotten if they have not been seen for this long.
    /// Why this default: After an idle hour, the session has usually expired on the server, too.
    pub ttl: Duration = time(seconds(1), MAX_IDLE_TIMEOUT, seconds(3_600));
    /// Return to the first target when it is available again, instead of staying with the second.
    /// Why this default: A client that moved has its session on the new target, and moving back
    /// would lose it again.
    pub fail_back: bool = flag(false);
    /// If a client's target is at its limit, wait for it in the pool's queue, for up to
    /// `limits.queue_timeout`, instead of moving to a free target. With `true`, the client is then rejected.
    /// Without this key, it then moves, and a UDP flow or a client of `limits.fair` moves at once.
    pub wait: Option<bool> = inherited_flag();
}

table! {
    /// Where the secret is stored that signs cookies: set exactly one of the two. Several nodes
    /// with the same secret accept each other's cookies. To replace the secret, write the new one
    /// in front of the old one, separated by white space: the first one signs, and all are
    /// accepted. Without a secret, one is [generated and stored](state.md).
    AFFINITY_SECRET: AffinitySecretKeys = "pool.NAME.affinity.secret";

    /// The environment variable that contains it.
    env: Text = text("the name of an environment variable", 256).privileged();
    /// The file that contains it.
    file: Text = text("a file name", MAX_PATH_BYTES).privileged();
}

/// What identifies a client for affinity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AffinitySource {
    /// Its address.
    ClientIp,
    /// The value of this header, whose name is in lower case.
    Header(String),
    /// The value of this cookie, which the application sets.
    ApplicationCookie(String),
    /// A cookie of ours.
    Cookie(AffinityCookie),
}

/// The cookie that binds clients to targets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AffinityCookie {
    /// Its name.
    pub name: String,
    /// Its `SameSite` attribute.
    pub same_site: SameSite,
    /// Its `Domain` attribute.
    pub domain: Option<String>,
    /// Its `Path` attribute, instead of `/`.
    pub path: Option<String>,
    /// Its `Max-Age` attribute.
    pub max_age: Option<Duration>,
    /// The first key signs, and all are accepted; empty: this process generates one.
    pub keys: Vec<TokenKey>,
    /// Where their secrets are stored.
    pub from: Option<SecretSource>,
}

keyword_enum! {
    /// With which requests from other sites a browser sends a cookie.
    pub enum SameSite {
        /// With top-level navigations.
        Lax = "lax",
        /// With none.
        Strict = "strict",
        /// With all.
        None = "none",
    }
}

impl Affinity {
    /// The value of `learn` that is in effect.
    pub fn learns(&self) -> bool {
        self.learn.unwrap_or_else(|| match &self.by {
            AffinitySource::Header(name) => name.contains("session"),
            AffinitySource::ApplicationCookie(_) => true,
            AffinitySource::ClientIp | AffinitySource::Cookie(_) => false,
        })
    }

    fn validate_learning(&self, reader: &Reader<'_, AffinityKeys>) {
        match &self.by {
            AffinitySource::ClientIp | AffinitySource::Cookie(_) if self.learns() => {
                let message = "`learn` is only for by = \"header:NAME\" or \"cookie:NAME\"";
                reader.conflict(AFFINITY.learn, message, "remove it");
            }
            AffinitySource::Header(name) if self.learn.is_none() && !self.learns() => {
                let Some(item) = reader.item(AFFINITY.by) else { return };
                let message = format!("{name} is not learned from responses");
                let advice = "set `affinity.learn = true` if the servers issue its values, and otherwise `false`";
                reader.cx.hint(&item.position, message, advice);
            }
            _ => {}
        }
    }

    fn validate(&self, reader: &Reader<'_, AffinityKeys>) {
        reject_unused_keys(reader, &self.by);
        self.validate_learning(reader);
    }
}

impl AffinitySource {
    fn print(&self, out: &mut TableEntries) {
        match self {
            Self::ClientIp => out.text(AFFINITY.by, "client-ip"),
            Self::Header(name) => out.text(AFFINITY.by, &format!("header:{name}")),
            Self::ApplicationCookie(name) => out.text(AFFINITY.by, &format!("cookie:{name}")),
            Self::Cookie(cookie) => {
                out.text(AFFINITY.by, "cookie");
                let is_default =
                    out.path.get(1).is_some_and(|pool| cookie.name == format!("ek-{pool}"));
                out.push(AFFINITY.cookie, Value::Text(cookie.name.clone()), is_default);
                out.put(AFFINITY.same_site, &cookie.same_site);
                out.maybe_text(AFFINITY.domain, cookie.domain.as_ref());
                out.maybe_text(AFFINITY.path, cookie.path.as_ref());
                out.put(AFFINITY.max_age, &cookie.max_age);
                if let Some(from) = &cookie.from {
                    out.push(AFFINITY.secret, from.to_value(), false);
                }
            }
        }
    }
}

fn source(
    text: &str,
    reader: &Reader<'_, AffinityKeys>,
    pool: &str,
) -> Result<AffinitySource, ValueError> {
    match text {
        "client-ip" => return Ok(AffinitySource::ClientIp),
        "cookie" => return Ok(AffinitySource::Cookie(cookie(reader, pool))),
        _ => {}
    }

    if let Some(name) = text.strip_prefix("cookie:")
        && is_token(name.as_bytes())
    {
        return Ok(AffinitySource::ApplicationCookie(name.to_owned()));
    }

    let header = text.strip_prefix("header:").filter(|name| is_token(name.as_bytes()));
    header.map(|name| AffinitySource::Header(name.to_ascii_lowercase())).ok_or_else(|| {
        let advice = "it may be \"client-ip\", \"cookie\", \"cookie:NAME\" or \"header:NAME\"";
        ValueError::new(format!("{text:?} is not a value of `by`"), advice)
    })
}

fn cookie(reader: &Reader<'_, AffinityKeys>, pool: &str) -> AffinityCookie {
    let name = reader.plain(AFFINITY.cookie).filter(|name| {
        if !is_token(name.as_bytes()) {
            let advice = "use letters, digits, \"-\" and \"_\"";
            reader.conflict(
                AFFINITY.cookie,
                format!("{name:?} cannot be the name of a cookie"),
                advice,
            );
        }
        is_token(name.as_bytes())
    });
    let found = reader.item(AFFINITY.secret).and_then(|item| {
        let title = reader.title_of(AFFINITY.secret.name());
        let (text, from) = secret(
            &item,
            title,
            AFFINITY_SECRET.env,
            AFFINITY_SECRET.file,
            "EVENKEEL_COOKIE_SECRET",
        )?;
        let is_short = |secret: &String| secret.len() < MIN_SECRET_BYTES;
        let mut secrets: Vec<_> = text.split_whitespace().map(str::to_owned).collect();
        // Lines that are long enough stay separate secrets, which other nodes may sign with.
        if secrets.iter().any(is_short) {
            secrets = unwrap_secrets(&text);
        }
        if secrets.is_empty() || secrets.iter().any(is_short) {
            let message =
                format!("a secret for cookies needs at least {MIN_SECRET_BYTES} characters");
            item.problem(message, Some("create one with: openssl rand -hex 32".into()));
        }
        let keys: Vec<_> = secrets.iter().map(|secret| TokenKey::of(secret.as_bytes())).collect();
        Some((keys, from))
    });
    let (keys, from) = found.unzip();
    AffinityCookie {
        name: name.map_or_else(|| format!("ek-{pool}"), str::to_owned),
        same_site: reader.get(AFFINITY.same_site),
        domain: domain(reader, name),
        path: path(reader, name),
        max_age: reader.get(AFFINITY.max_age),
        keys: keys.unwrap_or_default(),
        from,
    }
}

fn domain(reader: &Reader<'_, AffinityKeys>, cookie: Option<&str>) -> Option<String> {
    let written = reader.plain(AFFINITY.domain)?;
    // Browsers ignore a leading dot (RFC 6265 §5.2.3).
    let domain = written.strip_prefix('.').unwrap_or(written);
    if !is_server_name(domain) || domain.ends_with('.') {
        let advice = "write one such as \"example.com\", which includes its subdomains";
        reader.conflict(AFFINITY.domain, format!("{written:?} is not a domain"), advice);
    } else if cookie.is_some_and(has_host_prefix) {
        let message = "browsers reject a `__Host-` cookie that has a `domain`";
        reader.conflict(AFFINITY.domain, message, "remove `domain`, or rename the cookie");
    }
    Some(domain.to_ascii_lowercase())
}

fn path(reader: &Reader<'_, AffinityKeys>, cookie: Option<&str>) -> Option<String> {
    let path = reader.plain(AFFINITY.path)?;
    if !path.starts_with('/') || !path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b';') {
        let advice = "write one such as \"/shop\", percent-encoded and without \";\"";
        reader.conflict(AFFINITY.path, format!("{path:?} is not the path of a cookie"), advice);
    } else if path != "/" && cookie.is_some_and(has_host_prefix) {
        let message = "browsers reject a `__Host-` cookie that has a `path`";
        reader.conflict(AFFINITY.path, message, "remove `path`, or rename the cookie");
    }
    Some(path.to_owned())
}

fn has_host_prefix(cookie: &str) -> bool {
    cookie.to_ascii_lowercase().starts_with("__host-")
}

/// Rejects keys that have no effect with this value of `by`.
fn reject_unused_keys(reader: &Reader<'_, AffinityKeys>, by: &AffinitySource) {
    const OF_TABLE: [Key<AffinityKeys, ()>; 3] =
        [AFFINITY.table_size.untyped(), AFFINITY.ttl.untyped(), AFFINITY.fail_back.untyped()];
    const OF_COOKIE: [Key<AffinityKeys, ()>; 6] = [
        AFFINITY.cookie.untyped(),
        AFFINITY.secret.untyped(),
        AFFINITY.same_site.untyped(),
        AFFINITY.domain.untyped(),
        AFFINITY.path.untyped(),
        AFFINITY.max_age.untyped(),
    ];
    let (others, only): (&[Key<AffinityKeys, ()>], _) = if let AffinitySource::Cookie(_) = by {
        (&OF_TABLE, "for affinity with a table, not with by = \"cookie\"")
    } else {
        (&OF_COOKIE, "for by = \"cookie\"")
    };
    for key in others.iter().filter(|key| reader.has(**key)) {
        reader.conflict(*key, format!("`{}` is only {only}", key.name()), "remove it");
    }
}
