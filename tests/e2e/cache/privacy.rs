//! Nobody gets another's response.

use evenkeel_testkit::Origin;
use evenkeel_types::SplitMix64;

use super::*;

/// Takes the user from `x-token`, and rejects requests without one.
fn auth_service() -> ScriptedServer {
    ScriptedServer::start(|connection| {
        let mut reader = connection.into_reader();
        while let Ok(request) = reader.head() {
            let result = request
                .header("x-token")
                .map_or("401 No".into(), |user| format!("200 OK\r\nx-user: {user}"));
            let response = format!("HTTP/1.1 {result}\r\ncontent-length: 0\r\n\r\n");
            reader.stream().write_all(response.as_bytes()).unwrap();
        }
    })
}

fn guarded(app: &ScriptedServer, auth: &ScriptedServer) -> Config {
    let common = "cache = { ttl = '1h', stale_if_error = '1h' }\nheaders.request.set.x-tenant = '{header:x-team}'";
    let guard = "forward_auth = { pool = 'auth', path = '/', copy_headers = ['x-user'] }";
    config(app, common)
        .listener("http.trust_forwarded = true")
        .route(
            "header = { x-route = 'guarded' }, path = '/**'",
            format!("pool = 'app'\n{common}\n{guard}"),
        )
        .route("header = { x-route = 'other' }, path = '/**'", format!("pool = 'app'\n{common}"))
        .add_pool("auth", [auth], "")
}

/// The fields of a random request. The first value of each is by far the likeliest, and empty means absent.
const CHOICES: [(&str, &[&str]); 15] = [
    ("host", &["a.test", "b.test", "a.test:81"]),
    ("x-route", &["", "guarded", "other"]),
    ("x-team", &["", "red", "blue"]),
    ("x-forwarded-proto", &["http", "https"]),
    ("x-forwarded-prefix", &["", "/evil"]),
    ("x-http-method-override", &["", "DELETE"]),
    ("x-token", &["ann", "bob"]),
    ("authorization", &["", "Bearer ann", "Bearer bob"]),
    ("cookie", &["", "id=ann", "id=bob"]),
    ("x-lang", &["", "de", "en"]),
    ("x-status", &["", "503"]),
    ("re-age", &["", "600"]),
    ("x-field", &["", "set-cookie: id=new"]),
    ("re-vary", &["", "x-lang", "Cookie", "authorization, x-lang", "*"]),
    (
        "re-cache-control",
        &[
            "",
            "max-age=600",
            "public, max-age=600",
            "private, max-age=600",
            "no-store",
            "no-cache",
            "public",
            "max-age=600, must-revalidate",
        ],
    ),
];

#[derive(Debug)]
struct RandomRequest(Vec<(&'static str, &'static str)>);

impl RandomRequest {
    fn new(random: &mut SplitMix64) -> Self {
        let choose = |(name, values): (&'static str, &[&'static str])| {
            let is_varied = random.below(if name.starts_with("x-forwarded") { 9 } else { 3 }) == 0
                || name == "re-cache-control";
            (name, values[if is_varied { random.below(values.len() as u64) as usize } else { 0 }])
        };
        Self(CHOICES.map(choose).into_iter().filter(|(_, value)| !value.is_empty()).collect())
    }

    fn field(&self, name: &str) -> &str {
        self.0.iter().find(|(own, _)| own.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
    }

    /// Whether this request may get the response to `first`.
    fn may_share(&self, first: &Self) -> bool {
        let is_same = |name: &str| self.field(name) == first.field(name);
        let either_has = |name| !self.field(name).is_empty() || !first.field(name).is_empty();
        let is_guarded = self.field("x-route") == "guarded";

        let is_allowed = match first.field("re-cache-control") {
            "public, max-age=600" => true,
            "public" => !either_has("cookie"),
            "max-age=600" | "max-age=600, must-revalidate" => {
                let is_per_user = first.field("re-vary") == "Cookie";
                !is_guarded
                    && !either_has("authorization")
                    && (is_per_user || !either_has("cookie"))
            }
            "" => !is_guarded && !either_has("authorization") && !either_has("cookie"),
            _ => false,
        };
        is_allowed
            && CHOICES[..6].iter().all(|(name, _)| is_same(name))
            && (!is_guarded || is_same("x-token"))
            && first.field("x-field").is_empty()
            && first.field("re-vary").split(", ").all(|name| name != "*" && is_same(name))
    }
}

/// Each seed has its own URL, and sends its requests six at a time.
#[test]
fn random_requests_share_only_what_the_rules_allow() {
    let [app, auth] = [app(), auth_service()];
    let proxy = start(guarded(&app, &auth).workers(2));

    let mut shared = 0;
    for seed in 0..60 {
        let mut random = SplitMix64::new(seed);
        let requests: Vec<_> = (0..60).map(|_| RandomRequest::new(&mut random)).collect();

        for first_id in (0..requests.len()).step_by(6) {
            let clients: [_; 6] = std::array::from_fn(|offset| {
                let id = first_id + offset;
                let mut lines: Vec<_> =
                    requests[id].0.iter().map(|(name, value)| format!("{name}: {value}")).collect();
                lines.push(format!("x-id: {id}"));
                (id, send(&proxy, &format!("GET /{seed}"), &[&lines.join("\r\n")]))
            });

            for (id, mut client) in clients {
                let first: usize =
                    client.response("GET").header("saw-x-id").unwrap().parse().unwrap();
                shared += usize::from(first != id);
                assert!(
                    first == id || requests[id].may_share(&requests[first]),
                    "seed {seed}: {:?} got the response to {:?}",
                    requests[id],
                    requests[first]
                );
            }
        }
    }
    assert!(shared > 300, "only {shared} responses were shared");
}

#[test]
fn guards_run_on_hits_and_those_of_a_reload_cover_what_is_stored() {
    let [app, auth] = [app(), auth_service()];
    let proxy = start(guarded(&app, &auth));
    let fields = ["x-token: ann", "x-route: guarded", "re-cache-control: public, max-age=600"];
    get(&proxy, "/", &fields);
    assert!(is_hit(&proxy, "/", &fields));
    assert_eq!(get(&proxy, "/", &fields[1..]).status, 401);

    proxy.reload(config(&app, "cache = true"));
    get(&proxy, "/", &[FRESH]);
    proxy.reload(config(&app, "cache = true\nrate_limit = { rate = '1/h', burst = 1 }"));
    assert!(is_hit(&proxy, "/", &[]));
    assert_eq!(get(&proxy, "/", &[]).status, 429);

    proxy.reload(config(&app, "cache = true\nallow = []"));
    assert_eq!(get(&proxy, "/", &[]).status, 403);
}

#[test]
fn each_pool_of_a_split_has_its_own_responses() {
    let [old, new] = ["old", "new"].map(Origin::start);
    let config = |lines: &str| {
        let route = format!("split = {{ app = 1, new = 1 }}\nsplit_by = 'header:x-user'\n{lines}");
        Config::http().target(&old).add_pool("new", [&new], "").route("path = '/'", route)
    };
    let proxy = start(config("cache.ttl = '1h'"));
    let origins = || -> Vec<_> {
        (0..40)
            .map(|user| get(&proxy, "/", &[&format!("x-user: {user}")]).origin().to_owned())
            .collect()
    };

    let cached = origins();
    assert_eq!([old.journal().len(), new.journal().len()], [1, 1]);
    proxy.reload(config(""));
    assert_eq!(origins(), cached);
}

#[test]
fn spellings_of_a_url_do_not_share_a_response() {
    let app = app();
    let proxy = start(config(&app, "cache.ttl = '1h'"));
    for path in ["/a?b=1&c", "/a?b=1%26c", "/a%3Fb=1&c", "/A?b=1&c"] {
        assert_eq!(get(&proxy, path, &[]).header("saw"), Some(path));
    }
}

#[test]
fn a_page_that_is_now_forbidden_or_gone_is_not_served_stale() {
    let app = app();
    let proxy = start(config(&app, "cache.stale_if_error = '1h'"));
    for (code, expected) in [(401, 503), (403, 503), (404, 503), (400, 200), (429, 200)] {
        let path = format!("/{code}");
        get(&proxy, &path, &[EXPIRED]);
        get(&proxy, &path, &[&format!("x-status: {code}")]);
        assert_eq!(get(&proxy, &path, &["x-status: 503"]).status, expected, "{code}");
    }
}

#[test]
fn a_response_to_credentials_without_a_lifetime_is_not_kept_for_validation() {
    let app = app();
    let proxy = start(config(&app, "cache = true"));
    let validator = "re-last-modified: Thu, 01 Jan 2026 00:00:00 GMT";

    for (path, directives) in [("/a", "s-maxage=0, max-age=60"), ("/b", "public, max-age=0")] {
        let directives = format!("re-cache-control: {directives}");
        get(&proxy, path, &["authorization: Bearer anna", &directives, validator]);

        let other = get(&proxy, path, &["authorization: Bearer bert"]);
        assert_eq!(other.header("saw-if-modified-since"), None, "{directives}");
    }
}

#[test]
fn an_image_is_shared_only_if_a_request_without_a_cookie_has_got_it() {
    let app = app();
    let proxy = start(config(&app, "cache = true"));
    let image = ["re-content-type: image/jpeg", "re-cache-control: max-age=600"];

    get(&proxy, "/private", &[image[0], image[1], "cookie: sid=anna"]);
    assert_eq!(get(&proxy, "/private", &["x-status: 403"]).status, 403);
    get(&proxy, "/public", &image);
    assert_eq!(get(&proxy, "/public", &["x-status: 403", "cookie: sid=anna"]).status, 200);
}

#[test]
fn a_presigned_url_is_not_served_after_its_target_rejects_it() {
    let app = app();
    let proxy = start(config(&app, "cache.ttl = '1h'"));

    for (query, expected) in [("X-Amz-Signature=1", 403), ("se=2027&sig=1", 403), ("design=1", 200)]
    {
        let url = format!("/object?{query}");
        assert_eq!(get(&proxy, &url, &[]).status, 200);
        assert_eq!(get(&proxy, &url, &["x-status: 403"]).status, expected, "{query}");
    }
}

#[test]
fn the_fields_for_caches_in_front_of_an_application_override_ttl() {
    let app = app();
    let proxy = start(config(&app, "cache.ttl = '1h'"));

    for (number, (fields, is_stored)) in [
        (&["re-cdn-cache-control: no-store"][..], false),
        (&["re-surrogate-control: no-store"], false),
        (&["re-x-accel-expires: 0"], false),
        (&["re-surrogate-control: stale-if-error=600", "re-cache-control: no-cache"], false),
        (&["re-cdn-cache-control: stale-if-error=600", "re-cache-control: private"], false),
        (&["re-surrogate-control: max-age=600;edge", "re-cache-control: max-age=0"], false),
        (&["re-surrogate-control: max-age=600+60", "re-cache-control: max-age=0"], true),
        (&["re-cdn-cache-control: max-age=600", "re-cache-control: no-cache"], true),
        (&["re-surrogate-control: max-age=600", "re-cache-control: max-age=0"], true),
        (&["re-x-accel-expires: 600", "re-cache-control: max-age=0"], true),
    ]
    .into_iter()
    .enumerate()
    {
        get(&proxy, &format!("/{number}"), fields);
        assert_eq!(is_hit(&proxy, &format!("/{number}"), &[]), is_stored, "{fields:?}");
    }
}
