//! Limits wrong passwords by client and by user, so that a stranger cannot lock a user out.
//!
//! A browser or an address from which the user has logged in has a budget of its own. Any other client
//! has one budget for all users. Once a user has had many wrong passwords from such clients, each
//! network gets only a few more, and all of them together have a ceiling.

use std::hash::RandomState;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use evenkeel_auth::{CredentialCache, Users};
use evenkeel_rate_limit::{Quota, Rate, RateLimitKey};
use evenkeel_state::{RateLimiter, uptime};

use crate::filters::access::budget;
use crate::filters::access::hashing::{self, CheckError, PasswordCheck, attempt_limiter, is_known};

pub(super) const CLIENT_QUOTA: Quota = Quota { rate: Rate::per_minute(10), burst: 10 };
const USER_QUOTA: Quota = Quota { rate: Rate::per_minute(1), burst: 10 };
/// For each network and user, while the user's budget is used up.
const NETWORK_QUOTA: Quota = Quota { rate: Rate::per_hour(6), burst: 3 };
/// It takes 200 networks to keep this used up.
const CEILING_QUOTA: Quota = Quota { rate: Rate::per_minute(20), burst: 100 };
/// One customer may have a whole /48 (RFC 6177).
const IPV6_NETWORK_MASK: u128 = u128::MAX << 80;
/// The cache has room for this many users, with several addresses each.
const CACHED_USERS: usize = 2_048;

/// One for the process, so that neither a reload nor a further route gives a client a new budget.
static GUESSES: LazyLock<Guesses> = LazyLock::new(|| Guesses::new(uptime()));

/// A name and a password, and who has sent them.
pub(super) struct Credentials<'c> {
    pub(super) login: &'c str,
    pub(super) users: &'c Arc<Users>,
    pub(super) name: &'c str,
    pub(super) password: &'c [u8],
    pub(super) client: Option<IpAddr>,
    /// The cookie that shows that this user has logged in with this browser.
    pub(super) known_browser: Option<&'c str>,
}

/// A password that has not been verified yet.
pub(super) struct Guess<'g> {
    guesses: &'g Guesses,
    users: Arc<Users>,
    name: String,
    password: Vec<u8>,
    /// The user's hash and the client's address. A new password makes all addresses unknown.
    place: String,
    budgets: Budgets,
}

/// The keys of the budgets that a wrong password is charged to.
#[derive(Clone, Copy)]
enum Budgets {
    Known(RateLimitKey),
    Unknown { client: RateLimitKey, user: RateLimitKey, network: RateLimitKey },
}

struct Guesses {
    clients: RateLimiter,
    users: RateLimiter,
    networks: RateLimiter,
    ceilings: RateLimiter,
    /// The passwords that were right at a place. Elsewhere, a guess cannot be tested against them.
    verified: CredentialCache,
}

impl Guess<'static> {
    pub(super) fn new(credentials: &Credentials<'_>) -> Self {
        GUESSES.guess(credentials)
    }

    /// Returns `None` if the password is known to be right, and otherwise begins to verify it.
    pub(super) fn check(self) -> Result<Option<PasswordCheck>, CheckError> {
        if is_known(&self, uptime()).map_err(CheckError::Exhausted)? {
            return Ok(None);
        }
        PasswordCheck::begin(self.budgets.client(), self).map(Some).map_err(CheckError::Rejected)
    }
}

impl hashing::Guess for Guess<'_> {
    fn admit(&self, now: Duration) -> Result<(), Duration> {
        let Guesses { clients, users, networks, ceilings, .. } = self.guesses;
        clients.left(self.budgets.client(), now)?;

        if let Budgets::Unknown { user, network, .. } = self.budgets
            && let Err(wait) = users.left(user, now)
        {
            networks.left(network, now).map_err(|own| own.min(wait))?;
            ceilings.left(user, now).map_err(|own| own.min(wait))?;
        }
        Ok(())
    }

    fn charge(&self, now: Duration) {
        let Guesses { clients, users, networks, ceilings, .. } = self.guesses;
        let _ = clients.take(self.budgets.client(), now);
        if let Budgets::Unknown { user, network, .. } = self.budgets
            && users.take(user, now).is_err()
        {
            let _ = networks.take(network, now);
            let _ = ceilings.take(user, now);
        }
    }

    fn is_cached(&self) -> bool {
        self.guesses.verified.has(&self.place, &self.password)
    }

    fn is_user_cached(&self) -> bool {
        self.guesses.verified.has_user(&self.place)
    }

    fn verify(&self) -> bool {
        let is_right = self.users.verify(&self.name, &self.password);
        if is_right {
            self.guesses.verified.add(&self.place, &self.password);
            self.guesses.verified.add_user(&self.place);
        }
        is_right
    }
}

impl Budgets {
    fn client(self) -> RateLimitKey {
        let (Self::Known(client) | Self::Unknown { client, .. }) = self;
        client
    }
}

impl Guesses {
    fn new(now: Duration) -> Self {
        Self {
            clients: attempt_limiter(CLIENT_QUOTA, now),
            users: attempt_limiter(USER_QUOTA, now),
            networks: attempt_limiter(NETWORK_QUOTA, now),
            ceilings: attempt_limiter(CEILING_QUOTA, now),
            verified: CredentialCache::new([RandomState::new(), RandomState::new()], CACHED_USERS),
        }
    }

    /// An unknown user has budgets like any other.
    fn guess(&self, credentials: &Credentials<'_>) -> Guess<'_> {
        let Credentials { login, users, name, password, client, known_browser } = *credentials;
        let key = |text: &str| self.clients.keys().of_text(text.as_bytes());

        let address = budget::key_of(&self.clients, None, client);
        let place = format!("{} {} {name}", address.0, users.hash_of(name).unwrap_or_default());
        let budgets = match known_browser {
            Some(cookie) => Budgets::Known(key(cookie)),
            None if self.verified.has_user(&place) => Budgets::Known(key(&place)),
            None => {
                let network = budget::key_of(&self.clients, None, client.map(network_of));
                Budgets::Unknown {
                    client: address,
                    user: key(&format!("{login} {name}")),
                    network: key(&format!("{} {login} {name}", network.0)),
                }
            }
        };

        let (name, password) = (name.to_owned(), password.to_vec());
        Guess { guesses: self, users: Arc::clone(users), name, password, place, budgets }
    }
}

fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & IPV6_NETWORK_MASK).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::filters::access::hashing::Miss;

    struct World {
        guesses: Guesses,
        users: Arc<Users>,
        now: Duration,
    }

    impl World {
        fn new() -> Self {
            let users = Users::parse("anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=").unwrap();
            Self { guesses: Guesses::new(Duration::ZERO), users: users.into(), now: Duration::ZERO }
        }

        fn guess(&self, pair: &str, client: &str, known_browser: Option<&str>) -> Guess<'_> {
            let (name, password) = pair.split_once(':').unwrap();
            self.guesses.guess(&Credentials {
                login: "team",
                users: &self.users,
                name,
                password: password.as_bytes(),
                client: Some(client.parse().unwrap()),
                known_browser,
            })
        }

        /// `None` if the attempt is not allowed, and otherwise whether it succeeds.
        fn send(&self, pair: &str, client: &str, known_browser: Option<&str>) -> Option<bool> {
            let guess = self.guess(pair, client, known_browser);
            let is_known = is_known(&guess, self.now).ok()?;
            Some(is_known || Miss::new(guess, self.now).resolve(self.now, self.now).is_ok())
        }

        /// How many of 1,000 wrong passwords are tested.
        fn attack(&self, name: &str, client: impl Fn(usize) -> String) -> usize {
            let send = |number| self.send(&format!("{name}:x"), &client(number), None);
            (0..1_000).filter_map(send).count()
        }
    }

    #[test]
    fn a_client_has_one_budget_for_all_users() {
        let mut world = World::new();
        let attack = |world: &World| {
            (0..100).filter_map(|user| world.send(&format!("{user}:x"), "192.0.2.1", None)).count()
        };
        assert_eq!(attack(&world), 10);
        assert_eq!(world.send("anna:secret", "192.0.2.1", None), None);
        assert_eq!(world.send("anna:secret", "192.0.2.1", Some("cookie")), Some(true));

        world.now += Duration::from_secs(30);
        assert_eq!(attack(&world), 5);
    }

    #[test]
    fn strangers_do_not_lock_a_user_out() {
        let world = World::new();
        assert_eq!(world.attack("anna", |number| format!("192.0.2.{}", number % 20)), 10 + 20 * 3);
        assert_eq!(world.attack("anna", |number| format!("2001:db8:1:{number:x}::1")), 3);

        assert_eq!(world.send("anna:typo", "198.51.100.1", None), Some(false));
        assert_eq!(world.send("anna:secret", "198.51.100.1", None), Some(true));
    }

    #[test]
    fn a_botnet_meets_a_ceiling_that_spares_known_clients() {
        for name in ["anna", "unknown"] {
            let world = World::new();
            assert_eq!(world.send("anna:secret", "198.51.100.1", None), Some(true));
            let tested =
                world.attack(name, |number| format!("10.0.{}.{}", number / 250, number % 250));
            assert_eq!(tested, 110, "{name}");

            assert_eq!(world.send("anna:secret", "198.51.100.1", None), Some(true));
            assert_eq!(world.send("anna:secret", "198.51.100.2", Some("cookie")), Some(true));
        }
    }

    #[test]
    fn a_cached_password_cannot_be_guessed_without_a_budget() {
        let world = World::new();
        assert_eq!(world.send("anna:secret", "192.0.2.1", None), Some(true));
        assert_eq!(world.attack("anna", |_| "192.0.2.1".into()), 10);
        assert_eq!(world.send("anna:secret", "192.0.2.1", None), None);
    }

    #[test]
    fn guesses_that_still_wait_for_the_hash_use_up_the_budget() {
        let world = World::new();
        assert_eq!(world.send("anna:secret", "192.0.2.1", None), Some(true));

        let mut waiting = Vec::new();
        for number in 0..1_000 {
            let guess = world.guess(&format!("anna:{number}"), "192.0.2.1", None);
            if is_known(&guess, world.now).is_ok() {
                waiting.push(Miss::new(guess, world.now));
            }
        }
        assert_eq!(waiting.len(), 10);
        assert_eq!(world.send("anna:secret", "192.0.2.1", None), None);
    }
}
