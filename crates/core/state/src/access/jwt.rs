//! Authorization of routes by signed tokens (JWT), and the keys that verify them.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwapOption;
use evenkeel_auth::jwt::{Claims, TokenCache, TokenCacheKey, VerifyingKeys};
use evenkeel_config::{Config, JwksLocation, Jwt, JwtRule, KeySource};
use evenkeel_types::Reason;

use crate::access::key_refresh::{KeyRefresh, KeyRefresher};
use crate::status::discovery_status::DiscoveryState;

/// The claim that limits a token to some endpoints.
const ENDPOINTS_CLAIM: &str = "piko.endpoints";

/// Verifies the tokens that a route accepts.
#[derive(Debug)]
pub struct TokenVerifier {
    /// As configured.
    pub config: Arc<Jwt>,
    keys: Arc<KeySet>,
    /// Unique per verifier, so that a worker's token cache cannot confuse two of them.
    number: u64,
}

/// Keys that may change while the process runs. All routes with the same source share them.
#[derive(Debug)]
pub struct KeySet {
    /// Where they come from.
    pub source: KeySource,
    /// The status of reading them.
    pub live: DiscoveryState,
    current: ArcSwapOption<KeyVersion>,
    /// When they are read again.
    pub refresher: KeyRefresher,
}

#[derive(Debug)]
struct KeyVersion {
    number: u64,
    keys: Arc<VerifyingKeys>,
}

/// A worker's cache of verified tokens.
pub(crate) type WorkerTokenCache = TokenCache<Rc<VerifiedToken>>;

/// A token whose signature and validity have been verified.
#[derive(Debug)]
pub struct VerifiedToken {
    /// Its claims.
    pub claims: Claims,
    /// The header lines that pass its claims to targets.
    pub lines: Vec<u8>,
    /// Whether the token has the claims that are required.
    pub is_entitled: bool,
    /// The only endpoints that it permits; `None` if it lists none.
    pub endpoints: Option<Box<[String]>>,
    /// The hosts that `aud` names, if the token has that claim and no `audience` has verified it.
    audience_hosts: Option<Box<[String]>>,
}

impl TokenVerifier {
    /// The keys that tokens must be signed with.
    pub fn keys(&self) -> &Arc<KeySet> {
        &self.keys
    }

    /// Requests newer keys, if they might verify a token that was rejected for this reason.
    pub fn refresh_keys(&self, token: &str, reason: Reason) -> KeyRefresh {
        use Reason::{KeysMissing, TokenKeyUnknown, TokenUntrusted};
        if !matches!(reason, KeysMissing | TokenKeyUnknown | TokenUntrusted)
            || matches!(self.keys.source.location, JwksLocation::Secret(_))
        {
            return KeyRefresh::Pointless;
        }
        let refresher = &self.keys.refresher;
        match self.keys.current.load().as_ref().map(|version| version.keys.unknown_key_id(token)) {
            Some(Some(id)) => refresher.request(&id),
            None => refresher.request(""),
            // The key has arrived since the token was rejected.
            Some(None) if reason != TokenUntrusted => KeyRefresh::Fetching(refresher.finished()),
            Some(None) => KeyRefresh::Pointless,
        }
    }

    /// Verifies a token outside of a worker.
    ///
    /// # Errors
    /// Like [`Worker::verify`](crate::Worker::verify).
    pub fn verify_uncached(&self, token: &str) -> Result<Rc<VerifiedToken>, Reason> {
        self.verify(&mut WorkerTokenCache::default(), token)
    }

    /// Whether the current keys and rules reject a token that was accepted at `time`, counted from the
    /// Unix epoch. Keys that have not arrived yet reject nothing.
    pub fn has_revoked(&self, token: &str, time: Duration) -> bool {
        match self.verify_at(&mut WorkerTokenCache::default(), token, time) {
            Ok(verified) => !verified.is_entitled,
            Err(Reason::KeysMissing | Reason::TokenExpired | Reason::TokenEarly) => false,
            Err(_) => true,
        }
    }

    /// Verifies a token, unless it is `known`.
    pub(crate) fn verify(
        &self,
        known: &mut WorkerTokenCache,
        token: &str,
    ) -> Result<Rc<VerifiedToken>, Reason> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.verify_at(known, token, now)
    }

    fn verify_at(
        &self,
        known: &mut WorkerTokenCache,
        token: &str,
        now: Duration,
    ) -> Result<Rc<VerifiedToken>, Reason> {
        let current = self.keys.current.load();
        let version = current.as_ref().ok_or(Reason::KeysMissing)?;
        let tag = TokenCacheKey::new([self.number, version.number], token);
        if let Some(bearer) = known.find(&tag, now) {
            return Ok(bearer);
        }
        let rules = &self.config.rules;
        let claims = rules.verify(&version.keys, token, now)?;
        let until = claims.expires().map_or(Duration::MAX, |end| end.saturating_add(rules.leeway));
        let bearer = Rc::new(VerifiedToken::new(claims, &self.config));
        known.store(tag, until, Rc::clone(&bearer));
        Ok(bearer)
    }
}

impl VerifiedToken {
    /// The value of a claim that identifies the client.
    pub fn key(&self, claim: &str) -> Option<Cow<'_, [u8]>> {
        Some(match self.claims.text(claim)? {
            Cow::Borrowed(text) => text.as_bytes().into(),
            Cow::Owned(text) => text.into_bytes().into(),
        })
    }

    /// Whether the token may be used for this endpoint. As in Piko, one that lists no endpoints
    /// permits all.
    pub fn permits(&self, endpoint: &[u8]) -> bool {
        self.endpoints
            .as_ref()
            .is_none_or(|names| names.iter().any(|name| name.as_bytes() == endpoint))
    }

    /// Whether the token is meant for this recipient (RFC 7519 §4.1.3). Without `audience`, a token
    /// with `aud` must name the host. `host` is `None` if the client could choose any.
    #[inline]
    pub fn is_for(&self, host: Option<&str>) -> bool {
        let Some(named) = &self.audience_hosts else { return true };
        host.is_some_and(|host| {
            let host = host.strip_suffix('.').unwrap_or(host);
            named.iter().any(|named| named.eq_ignore_ascii_case(host))
        })
    }

    fn new(claims: Claims, config: &Jwt) -> Self {
        let mut lines = Vec::new();
        for (name, claim) in &config.headers {
            // A value that a target would read as another one is not passed on.
            let fits = |value: &str| !value.contains(char::is_control) && value.trim() == value;
            if let Some(value) = claims.text(claim).filter(|value| !value.is_empty() && fits(value))
            {
                for part in [name, ": ", &value, "\r\n"] {
                    lines.extend_from_slice(part.as_bytes());
                }
            }
        }
        let has = |claim: &str, wanted: &evenkeel_route::ValueMatcher| {
            claims.values(claim).iter().any(|value| wanted.matches(value.as_bytes()))
        };
        let is_entitled = config.require.iter().all(|(claim, wanted)| has(claim, wanted));
        let endpoints = (!claims.is_empty(ENDPOINTS_CLAIM))
            .then(|| claims.values(ENDPOINTS_CLAIM).into_iter().map(Cow::into_owned).collect());
        let has_unverified_audience = config.rules.audiences.is_empty() && !claims.is_empty("aud");
        let audience_hosts = has_unverified_audience
            .then(|| claims.values("aud").iter().map(|one| host_of(one).to_owned()).collect());
        Self { claims, lines, is_entitled, endpoints, audience_hosts }
    }
}

/// The host of an audience that is a URL, or else the audience itself.
fn host_of(audience: &str) -> &str {
    let url = audience.strip_prefix("https://").or_else(|| audience.strip_prefix("http://"));
    let Some(rest) = url else { return audience };
    evenkeel_http1::without_port(rest.split(['/', '?', '#']).next().unwrap_or_default())
}

/// Numbers that are never used twice.
fn next_number() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Relaxed)
}

impl KeySet {
    fn new(source: &KeySource) -> Self {
        let set = Self {
            source: source.clone(),
            live: DiscoveryState::default(),
            current: ArcSwapOption::empty(),
            refresher: KeyRefresher::new(matches!(source.location, JwksLocation::Url(_))),
        };
        if let Some(keys) = &source.keys {
            set.put(Arc::clone(keys));
        }
        set
    }

    /// Whether there are any keys.
    pub fn is_known(&self) -> bool {
        self.current.load().is_some()
    }

    /// A number that changes whenever the keys do; `None` if there are none yet.
    pub fn version(&self) -> Option<u64> {
        self.current.load().as_ref().map(|version| version.number)
    }

    /// The keys in use.
    pub fn keys(&self) -> Option<Arc<VerifyingKeys>> {
        self.current.load().as_ref().map(|version| Arc::clone(&version.keys))
    }

    /// Replaces the keys. Returns whether they differ from those before.
    pub(crate) fn put(&self, keys: Arc<VerifyingKeys>) -> bool {
        let is_other = self.current.load().as_ref().is_none_or(|version| version.keys != keys);
        if is_other {
            self.current.store(Some(Arc::new(KeyVersion { number: next_number(), keys })));
        }
        is_other
    }
}

/// The watched key sets, each with a name for metrics and problems. URLs that differ only in a hidden
/// credential are numbered, so that no two sources share a name.
pub fn named_key_sets(sets: &[Arc<KeySet>]) -> Vec<(String, &KeySet)> {
    let mut urls_by_name = HashMap::<String, Vec<_>>::new();
    let named = sets.iter().filter_map(|set| {
        let name = set.source.location.shown_name()?;
        let JwksLocation::Url(endpoint) = &set.source.location else { return Some((name, &**set)) };

        let urls = urls_by_name.entry(name.clone()).or_default();
        let position = urls.iter().position(|url| *url == &endpoint.url).unwrap_or_else(|| {
            urls.push(&endpoint.url);
            urls.len() - 1
        });
        Some((if position == 0 { name } else { format!("{name} #{}", position + 1) }, &**set))
    });
    named.collect()
}

/// All key sets of a configuration.
#[derive(Debug, Default)]
pub(crate) struct KeySets {
    sets: Vec<(KeySource, Arc<KeySet>)>,
    /// The verifiers in use, by the values that they require.
    verifiers: RefCell<HashMap<Vec<String>, Vec<Weak<TokenVerifier>>>>,
}

impl KeySets {
    /// Applies a new configuration. Sets from the same source are kept, updated with any keys that
    /// were just read.
    pub(crate) fn apply(&mut self, config: &Config) {
        self.verifiers.get_mut().retain(|_, similar| {
            similar.retain(|verifier| verifier.strong_count() > 0);
            !similar.is_empty()
        });
        let before = std::mem::take(&mut self.sets);
        for source in sources(config) {
            if self.find(source).is_some() {
                continue;
            }
            let known = before.iter().find(|(known, _)| is_same(known, source));
            if let (Some((known, set)), Some(keys)) = (known, &source.keys)
                && known.keys.as_ref() != Some(keys)
            {
                set.put(Arc::clone(keys));
            }
            let set =
                known.map_or_else(|| new_key_set(source, &before), |(_, set)| Arc::clone(set));
            self.sets.push((source.clone(), set));
        }
    }

    fn find(&self, source: &KeySource) -> Option<&Arc<KeySet>> {
        self.sets.iter().find(|(known, _)| is_same(known, source)).map(|(_, set)| set)
    }

    pub(crate) fn all(&self) -> Vec<Arc<KeySet>> {
        self.sets.iter().map(|(_, set)| Arc::clone(set)).collect()
    }

    /// A verifier for these tokens: `old`, if it is for the same ones. Routes with equal rules share
    /// one, and so its entries in the workers' token caches.
    pub(crate) fn tokens(
        &self,
        config: &Arc<Jwt>,
        old: Option<&Arc<TokenVerifier>>,
    ) -> Arc<TokenVerifier> {
        if let Some(old) = old.filter(|old| old.config == *config) {
            return Arc::clone(old);
        }
        let keys =
            self.find(&config.keys).map_or_else(|| Arc::new(KeySet::new(&config.keys)), Arc::clone);
        let claims = config.require.iter().map(|(_, value)| value.to_string());
        let names = config.rules.issuers.iter().chain(&config.rules.audiences).cloned();
        let mut verifiers = self.verifiers.borrow_mut();
        let similar = verifiers.entry(claims.chain(names).collect()).or_default();
        let mut known = similar.iter().filter_map(Weak::upgrade);
        if let Some(same) = known.find(|one| Arc::ptr_eq(&one.keys, &keys) && one.config == *config)
        {
            return same;
        }
        let new =
            Arc::new(TokenVerifier { config: Arc::clone(config), keys, number: next_number() });
        similar.push(Arc::downgrade(&new));
        new
    }
}

/// A set from a new source. If only the settings for fetching a URL have changed, the old keys are
/// used until the first fetch succeeds.
fn new_key_set(source: &KeySource, before: &[(KeySource, Arc<KeySet>)]) -> Arc<KeySet> {
    let set = KeySet::new(source);
    let url = |source: &KeySource| match &source.location {
        JwksLocation::Url(endpoint) => Some(endpoint.url.clone()),
        _ => None,
    };
    if let Some(new_url) = url(source)
        && let Some((_, old)) =
            before.iter().find(|(known, _)| url(known).as_ref() == Some(&new_url))
        && let Some(version) = &*old.current.load()
    {
        set.put(Arc::clone(&version.keys));
    }
    Arc::new(set)
}

fn is_same(one: &KeySource, other: &KeySource) -> bool {
    (&one.location, one.refresh, &one.redirect_tls, &one.openid)
        == (&other.location, other.refresh, &other.redirect_tls, &other.openid)
}

fn sources(config: &Config) -> impl Iterator<Item = &KeySource> {
    config.listeners.iter().flat_map(|listener| {
        let routes =
            listener.routes().iter().filter_map(|route| match &route.policies.access_control.jwt {
                JwtRule::Own(own, _) => Some(&own.keys),
                JwtRule::Inherited | JwtRule::Off => None,
            });
        let tenants = listener.tenants().iter().map(|tenant| &tenant.jwt);
        listener.jwt().into_iter().chain(tenants).map(|jwt| &jwt.keys).chain(routes)
    })
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, Files, Source, load};

    use super::*;

    /// An environment in which every variable has this value.
    struct Env<'e>(&'e str);

    impl Source for Env<'_> {
        fn include(&self, pattern: &str) -> Result<Files<'_>, String> {
            EmptySource.include(pattern)
        }

        fn env(&self, _: &str) -> Option<String> {
            Some(self.0.to_owned())
        }

        fn secret_file(&self, path: &str) -> Result<String, String> {
            EmptySource.secret_file(path)
        }
    }

    fn config(jwt: &str, secret: &str) -> Config {
        let text = format!(
            "[listener.web]\nbind = ':80'\nprotocol = 'http'\npool = 'app'\njwt = {{ {jwt} }}\n[pool.app]\ntargets = []"
        );
        load(&text, "x", &Env(secret))
            .unwrap_or_else(|problems| panic!("{}", problems.render(false)))
    }

    fn keys(secret: &str) -> Arc<VerifyingKeys> {
        Arc::new(VerifyingKeys::secrets(secret.as_bytes()).unwrap())
    }

    #[test]
    fn only_equal_rules_share_a_verifier() {
        let mut sets = KeySets::default();
        let [first, same, other] = ["a", "a", "b"].map(|claim| {
            let config = config(&format!("jwks = 'http://[::1]/', require.{claim} = 'x'"), "");
            sets.apply(&config);
            sets.tokens(config.listeners[0].jwt().unwrap(), None)
        });
        assert!(Arc::ptr_eq(&first, &same));
        assert_ne!(first.number, other.number);
    }

    #[test]
    fn keys_survive_a_reload_unless_it_brings_others() {
        let one = "1".repeat(32);
        let other = "2".repeat(32);
        let mut sets = KeySets::default();
        let url =
            |refresh: &str| config(&format!("jwks = 'http://[::1]/', refresh = '{refresh}'"), "");
        sets.apply(&url("1m"));
        let first = sets.all().remove(0);
        assert!(!first.is_known() && first.put(keys(&one)) && !first.put(keys(&one)));
        sets.apply(&url("1m"));
        assert!(Arc::ptr_eq(&sets.all()[0], &first));
        sets.apply(&url("2m"));
        let second = sets.all().remove(0);
        assert!(
            !Arc::ptr_eq(&second, &first) && !second.put(keys(&one)),
            "used until it has answered"
        );

        let secret = |value: &str| config("secret = { env = 'X' }", value);
        sets.apply(&secret(&one));
        let set = sets.all().remove(0);
        assert!(!set.put(keys(&one)));
        sets.apply(&secret(&other));
        assert!(Arc::ptr_eq(&sets.all()[0], &set) && !set.put(keys(&other)));
    }

    #[test]
    fn urls_that_differ_in_a_credential_have_different_names() {
        let sets = ["a", "b", "a"].map(|key| {
            let config = config(&format!("jwks = 'http://[::1]/?key={key}'"), "");
            Arc::new(KeySet::new(&config.listeners[0].jwt().unwrap().keys))
        });
        let names: Vec<_> = named_key_sets(&sets).into_iter().map(|(name, _)| name).collect();
        let shown = "http://[::1]/?key=(hidden)";
        assert_eq!(names, [shown, &format!("{shown} #2"), shown]);
    }

    #[test]
    fn without_an_audience_a_token_must_name_the_host() {
        for (audience, host) in [
            ("shop.test", "shop.test"),
            ("https://shop.test", "shop.test"),
            ("https://shop.test:8443/api?v=1", "shop.test"),
            ("https://shop.test@bank.test/", "shop.test@bank.test"),
            ("api://shop.test", "api://shop.test"),
        ] {
            assert_eq!(host_of(audience), host);
        }
    }
}
