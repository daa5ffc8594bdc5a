//! Seeded combinations of guards on a listener and a route, and of requests.

use evenkeel_testkit::{Evenkeel, Origin};
use evenkeel_types::SplitMix64;

use super::helpers::{
    KEYS, PASSWORD, USERS, auth_service, bearer, get, token, with_jwt, with_routes,
};
use crate::support::start;

/// Keys that must not admit more clients, on a listener or on a route.
const REQUIREMENTS: &[&str] = &[
    "jwt.require.groups = 'staff'",
    "jwt.require.scope = 'read'",
    "jwt.require.sub = '~otto|eve'",
    "jwt.issuer = 'https://id.example.com'",
    "jwt.headers.x-user = 'sub'",
    "headers.request.set.x-copy = '{header:x-user}{header:x-auth-role}{header:x-name}'",
];
const OF_LISTENER: &[&str] = &["jwt.optional = true", "jwt.from = 'cookie:t'"];
const OF_ROUTE: &[&str] = &[
    "forward_auth = { pool = 'auth', copy_headers = ['x-auth-*'] }",
    "external.pool = 'auth'",
    "allow = '127.0.0.0/8'",
    "rewrite.query.set.user = '{header:x-user}'",
];
const FORGED: &[&str] = &[
    "x-user: FORGED",
    "X_User: FORGED",
    "X-Auth-Role: FORGED",
    "x.auth.user: FORGED",
    "x-name: FORGED",
];

fn subset(all: &[&'static str], random: &mut SplitMix64) -> Vec<&'static str> {
    all.iter().copied().filter(|_| random.below(3) == 0).collect()
}

/// The status for each kind of client, which forged headers must not change.
fn statuses(proxy: &Evenkeel, path: &str, random: &mut SplitMix64) -> Vec<u16> {
    let mut clients = ["anna", "otto", "eve", "forged"].map(bearer).to_vec();
    clients.extend([format!("cookie: t={}", token("otto")), PASSWORD.into(), "accept: */*".into()]);
    let status = |client: &String| {
        let honest = get(proxy, path, &[client]).status;
        let forged = [&[&**client], &*subset(FORGED, random)].concat();
        assert_eq!(get(proxy, path, &forged).status, honest, "{path} {forged:?}");
        honest
    };
    clients.iter().map(status).collect()
}

#[test]
#[ignore = "takes long"]
fn requirements_only_narrow_and_forged_identities_have_no_effect() {
    let [origin, service] = [Origin::start("a"), auth_service()];
    let proxy = start(with_jwt(&origin, ""));
    let passwords = format!(
        "basic_auth = {{ users = '{USERS}', user_header = 'x-name' }}\njwt.headers.x-user = 'sub'\n{}",
        OF_ROUTE[0]
    );
    let mut narrowed = 0;
    for seed in 0..40 {
        println!("seed {seed}");
        let random = &mut SplitMix64::new(seed);
        let listener = subset(&[REQUIREMENTS, OF_LISTENER].concat(), random).join("\n");
        let all = [REQUIREMENTS, OF_ROUTE].concat();
        let loose = subset(&all, random);
        let mut strict = subset(&all, random);
        strict.retain(|key| !loose.contains(key));
        strict.extend(&loose);
        let config = evenkeel_testkit::Config::http()
            .target(&origin)
            .listener(format!("jwt.public_key = '{KEYS}'\njwt.audience = 'shop'\n{listener}"))
            .add_pool("auth", [&service], "")
            .route("header.x-user = 'FORGED'", "order = 1\nrespond.status = 418\njwt = false");
        let routes = [
            ("/loose", &*loose.join("\n")),
            ("/strict", &strict.join("\n")),
            ("/passwords", &passwords),
        ];
        proxy.reload(with_routes(config, &routes));
        let results = ["/", "/loose", "/strict"].map(|path| statuses(&proxy, path, random));
        for (before, after) in results.windows(2).flat_map(|pair| pair[0].iter().zip(&pair[1])) {
            assert!(*before == 200 || *after != 200, "{results:?}\n{listener}\n{routes:?}");
            narrowed += usize::from(*before == 200 && *after != 200);
        }
        assert_eq!(statuses(&proxy, "/passwords", random)[5..], [200, 401]);
        for request in origin.journal().take().into_iter().chain(service.journal().take()) {
            let head = format!("{:?}", request.head.unwrap());
            assert!(!head.contains("FORGED"), "{head}");
        }
    }
    assert!(narrowed > 20, "only {narrowed} requests met a further requirement");
}
