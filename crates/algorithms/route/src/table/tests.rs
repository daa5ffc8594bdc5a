use std::net::IpAddr;

use evenkeel_test_size::test_size;
use evenkeel_types::{Reason, SplitMix64};
use proptest::prelude::*;

use super::*;
use crate::pattern::{HostPattern, PathPattern};

#[derive(Debug, Clone)]
struct TestRequest {
    host: String,
    path: String,
    query: String,
    method: String,
    header: Option<(String, String)>,
    client: Option<IpAddr>,
}

impl Request for TestRequest {
    fn host(&self) -> &str {
        &self.host
    }
    fn path(&self) -> &str {
        &self.path
    }
    fn query(&self) -> &str {
        &self.query
    }
    fn method(&self) -> &str {
        &self.method
    }
    fn has_header(&self, name: &str, fits: &dyn Fn(&[u8]) -> bool) -> bool {
        self.header.as_ref().is_some_and(|(n, v)| n == name && fits(v.as_bytes()))
    }
    fn client(&self) -> Option<IpAddr> {
        self.client
    }
}

fn make_request(host: &str, path: &str) -> TestRequest {
    TestRequest {
        host: host.into(),
        path: path.into(),
        query: String::new(),
        method: "GET".into(),
        header: None,
        client: None,
    }
}

fn when(host: &str, path: &str) -> RouteConditions {
    RouteConditions {
        host: (!host.is_empty()).then(|| host.parse().unwrap()),
        path: (!path.is_empty()).then(|| path.parse().unwrap()),
        ..RouteConditions::default()
    }
}

/// The definition: the match with the highest precedence, and among equals the first.
fn spec(routes: &[RouteConditions], request: &TestRequest) -> Option<usize> {
    let matching = (0..routes.len()).filter(|index| routes[*index].matches(request));
    matching.max_by_key(|index| (routes[*index].precedence(), Reverse(*index)))
}

/// Draws from a few words, so that requests often match routes.
struct Generator(SplitMix64);

impl Generator {
    fn one<'a>(&mut self, of: &[&'a str]) -> &'a str {
        of[self.0.below(of.len() as u64) as usize]
    }

    fn host(&mut self, spread: u64) -> String {
        match self.0.below(4) {
            0 => format!("h{}.example.com", self.0.below(spread)),
            1 => format!("h{}.Example.org", self.0.below(spread)),
            2 => self.one(&["a.b.c", "b.c", "x.a.b.c", "c", "example.com", ""]).into(),
            _ => format!("h{}.x.example.com", self.0.below(3)),
        }
    }

    fn path(&mut self, spread: u64, words: &[&str]) -> String {
        let mut path = String::new();
        for _ in 0..self.0.below(5) {
            path.push('/');
            match self.0.below(3) {
                0 => path.push_str(&format!("s{}", self.0.below(spread))),
                _ => path.push_str(self.one(words)),
            }
        }
        path.push_str(self.one(&["", "/", ""]));
        if path.is_empty() { "/".into() } else { path }
    }

    fn when(&mut self, spread: u64) -> RouteConditions {
        let host = match self.0.below(4) {
            0 => String::new(),
            1 => self
                .one(&[
                    "*.example.com",
                    "*.x.example.com",
                    "*.c",
                    "*.b.c",
                    "*.EXAMPLE.org",
                    "~h\\d\\..*",
                    "~.*c",
                ])
                .into(),
            _ => self.host(spread),
        };
        let mut path = self.path(spread, &["a", "b", "*"]);
        if self.0.below(3) == 0 {
            path = format!("{}/**", path.trim_end_matches('/'));
        }
        if self.0.below(8) == 0 {
            path = self.one(&["~/a/.*", "~/a/(b|c)", "~/.*", "~/a/b/[ab]", "~(/a|/s0)/?"]).into();
        }
        let mut route = when(&host, if self.0.below(5) == 0 { "" } else { &path });
        if self.0.below(4) == 0 {
            route.methods.push(self.one(&["GET", "POST"]).into());
        }
        if self.0.below(4) == 0 {
            route.headers.push(("x-a".into(), self.one(&["1", "2", "~[12]"]).parse().unwrap()));
        }
        if self.0.below(6) == 0 {
            route.query.push(("q".into(), self.one(&["1", "2", "~[12]"]).parse().unwrap()));
        }
        if self.0.below(12) == 0 {
            route.order = Some(self.0.below(3) as u16);
        }
        if self.0.below(6) == 0 {
            route.from.push(("10.0.0.0".parse().unwrap(), 8));
        }
        route
    }

    fn request(&mut self, spread: u64) -> TestRequest {
        TestRequest {
            host: self.host(spread),
            path: self.path(spread, &["a", "b", "c", "", "a"]),
            query: self.one(&["", "q=1", "x=1&q=2"]).into(),
            method: self.one(&["GET", "POST", "PUT"]).into(),
            header: (self.0.below(2) == 0).then(|| ("x-a".into(), self.one(&["1", "2"]).into())),
            client: [None, Some("10.1.1.1".parse().unwrap()), Some("11.1.1.1".parse().unwrap())]
                [self.0.below(3) as usize],
        }
    }
}

fn compare_with_spec(seed: u64, size: u64, requests: u64) -> u64 {
    let mut draw = Generator(SplitMix64::new(seed));
    let spread = (size / 4).max(2);
    let routes: Vec<RouteConditions> = (0..size).map(|_| draw.when(spread)).collect();
    let table = RouteTable::build(&routes);
    let mut hits = 0;
    for _ in 0..requests {
        let request = draw.request(spread);
        let found = table.find(&request);
        assert_eq!(found, spec(&routes, &request), "seed {seed}, size {size}, {request:?}");
        hits += u64::from(found.is_some());
        let before = table.mismatches(&request, found, 9).routes;
        assert!(
            before.iter().all(|(_, lacks)| *lacks != RouteConditions::default()),
            "seed {seed}, {request:?}"
        );
    }
    hits
}

#[test]
#[ignore = "takes long"]
fn table_and_definition_agree_at_every_size() {
    for (size, seeds, requests) in
        [(1, 200, 20), (99, 20, 100), (100, 20, 100), (101, 20, 100), (10_000, 1, 200)]
    {
        let seeds = test_size(u64::div_ceil(seeds, 4), seeds);
        let hits: u64 = (0..seeds).map(|seed| compare_with_spec(seed, size, requests)).sum();
        assert!(hits > 0, "size {size}: no request met a route, so nothing was compared");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(test_size(64, 256)))]

    #[test]
    #[ignore = "takes long"]
    fn table_and_definition_agree(seed: u64, size in 0_u64..40) {
        compare_with_spec(seed, size, 40);
    }

    #[test]
    #[ignore = "takes long"]
    fn an_updated_table_agrees_with_a_new_one(seed: u64, size in 0_u64..30) {
        let mut draw = Generator(SplitMix64::new(seed));
        let mut routes: Vec<_> = (0..size).map(|_| draw.when(2)).collect();
        let mut table = RouteTable::build(&routes);
        for _ in 0..8 {
            let start = draw.0.below(routes.len() as u64 + 1) as usize;
            let end = routes.len().min(start + draw.0.below(3) as usize);
            let added: Vec<_> = (0..draw.0.below(3)).map(|_| draw.when(2)).collect();
            routes.splice(start..end, added);
            table = table.updated(&routes);
            let new = RouteTable::build(&routes);
            for _ in 0..5 {
                let request = draw.request(2);
                let found = table.find(&request);
                prop_assert_eq!(found, spec(&routes, &request));
                prop_assert_eq!(table.route(&request, |_| true), new.route(&request, |_| true));
                let [one, other] = [&table, &new].map(|table| table.mismatches(&request, found, 9));
                prop_assert_eq!(one, other);
            }
        }
    }
}

#[test]
fn an_added_route_changes_only_the_tree_of_its_host() {
    let mut routes: Vec<_> = (0..100).map(|site| when(&format!("s{site}.test"), "/**")).collect();
    let old = RouteTable::build(&routes);
    routes.insert(40, when("s7.test", "/new"));
    let new = old.updated(&routes);
    let trees = new.levels[0].exact.iter();
    let copied = trees.filter(|(host, tree)| !Arc::ptr_eq(&tree.0, &old.levels[0].exact[*host].0));
    assert_eq!(copied.map(|(host, _)| &**host).collect::<Vec<_>>(), [b"s7.test"]);
    let found = |table: &RouteTable| {
        ["s7.test", "s99.test"].map(|host| table.find(&make_request(host, "/new")).unwrap())
    };
    assert_eq!([found(&old), found(&new)], [[7, 99], [40, 100]]);
}

#[test]
fn removed_routes_do_not_accumulate() {
    let mut routes: Vec<_> = (0..10).map(|site| when(&format!("s{site}.test"), "")).collect();
    let mut table = RouteTable::build(&routes);
    for site in 10..1_000 {
        routes[5] = when(&format!("s{site}.test"), "");
        table = table.updated(&routes);
        assert!(table.entries.len() <= 20 && table.levels[0].exact.len() <= 20);
    }
}

#[test]
fn the_most_specific_route_wins() {
    let routes = [
        when("", ""),
        when("", "/v1/**"),
        when("*.example.com", ""),
        when("*.b.example.com", ""),
        when("api.example.com", ""),
        when("api.example.com", "/v1/**"),
        when("api.example.com", "/v1/x"),
        when("api.example.com", "/v1/x/**"),
        when("api.example.com", "/v1/*"),
        when("api.example.com", "/v1/*/z"),
        RouteConditions { methods: vec!["POST".into()], ..when("api.example.com", "/v1/x") },
    ];
    let table = RouteTable::build(&routes);
    let find = |host, path| table.find(&make_request(host, path));
    assert_eq!(find("other", "/"), Some(0));
    assert_eq!(find("other", "/v1/q"), Some(1));
    assert_eq!(find("a.example.com", "/v1/q"), Some(2), "the host counts before the path");
    assert_eq!(find("a.b.example.com", "/"), Some(3));
    assert_eq!(find("API.example.com.", "/"), Some(4));
    assert_eq!(find("api.example.com", "/v1/q/r"), Some(5));
    assert_eq!(find("api.example.com", "/v1/x"), Some(6));
    assert_eq!(find("api.example.com", "/v1/x/y"), Some(7));
    assert_eq!(find("api.example.com", "/v1/y"), Some(8));
    assert_eq!(find("api.example.com", "/v1/y/z"), Some(9));
    assert_eq!(
        find("api.example.com", "/v1/x/z"),
        Some(7),
        "the literal prefix counts before exactness"
    );
    assert_eq!(
        table.find(&TestRequest {
            method: "POST".into(),
            ..make_request("api.example.com", "/v1/x")
        }),
        Some(10)
    );
}

#[test]
fn oversized_hosts_and_odd_paths_fall_through() {
    let table = RouteTable::build(&[when("*.com", ""), when("", "/a"), when("", "/**")]);
    let long = format!("{}com", "a.".repeat(400));
    assert_eq!(table.find(&make_request(&long, "/a")), Some(1));
    assert_eq!(table.find(&make_request("", "*")), Some(2));
    assert_eq!(table.find(&make_request(".com", "/b")), Some(2), "a wildcard needs a label");
    assert!(RouteTable::build(&[]).is_empty());
    assert_eq!(RouteTable::build(&[]).find(&make_request("a", "/")), None);
}

#[test]
fn a_hostile_path_does_not_beat_the_matcher() {
    let routes = [when("", "/admin/**")];
    let table = RouteTable::build(&routes);
    for path in ["/x/../admin", "//admin/x", "/%61dmin/", "/./admin", "/x/%2e%2e/admin", "/admin//"]
    {
        let canonical = crate::canonical_path(path).unwrap();
        assert_eq!(table.find(&make_request("h", &canonical)), Some(0), "{path}");
    }
    for path in ["/x/..%2fadmin", "/x/..;/admin", "/..\\admin"] {
        assert!(crate::canonical_path(path).is_err(), "{path}");
    }
}

/// Every spelling of `/admin/x` that some target may understand. Each reaches the protected route,
/// or is rejected.
#[test]
fn no_spelling_bypasses_a_route() {
    let spellings = [
        "/admin/x",
        "//admin/x",
        "///admin///x",
        "/admin//x",
        "/./admin/x",
        "/admin/./x",
        "/a/../admin/x",
        "/a/b/../../admin/x",
        "/admin/y/../x",
        "/%61dmin/x",
        "/%61%64%6d%69%6e/x",
        "/adm%69n/x",
        "/%2e/admin/x",
        "/%2E/admin/x",
        "/a/%2e%2e/admin/x",
        "/a/%2e./admin/x",
        "/a/.%2E/admin/x",
        "/admin%2fx",
        "/admin%2Fx",
        "/admin%5cx",
        "/admin%5Cx",
        "/%2fadmin/x",
        "/%2f%2fadmin%2fx",
        "/admin;/x",
        "/admin;a=b/x",
        "/admin;a=b;c/x",
        "/;/admin/x",
        "/;a=b/admin/x",
        "/a;b/../admin/x",
        "/admin%3bx/x",
        "/%2561dmin/x",
        "/%25%36%31dmin/x",
        "/%252561dmin/x",
        "/admin%252fx",
        "/admin%252Fx",
        "/admin%255cx",
        "/a/..%2fadmin/x",
        "/a/..%5cadmin/x",
        "/a%2f..%2fadmin/x",
        "/a/..;/admin/x",
        "/a/..;a=b/admin/x",
        "/a/%2e%2e;/admin/x",
        "/a/%252e%252e/admin/x",
        "/a%252f..%252fadmin/x",
        "/a/%2e%2e%2fadmin/x",
        "/./%2e/./admin/x",
        "/a/.;/../admin/x",
        "/\\admin/x",
        "/admin\\x",
        "/..\\admin/x",
        "/%00/admin/x",
        "/admin%00/x",
        "/%/admin/x",
        "/%zz/../admin/x",
        "/../admin/x",
        "/admin/x%00",
        "/admin%/x",
        "/%c0%af/../admin/x",
        "/admin/x;jsessionid=1",
        "/.//admin/x",
        "/a/..//admin/x",
    ];
    assert!(spellings.len() >= 50);
    for protected in ["/admin/**", "/admin/x", "/admin/*", "~/admin/.*", "~/admin(/.*)?"] {
        let table = RouteTable::build(&[when("", "/**"), when("", protected)]);
        for spelling in spellings {
            let routed = crate::canonical_path(spelling).and_then(|path| {
                table.route(&make_request("h", &path), |bypass| bypass.is_more_specific)
            });
            assert!(
                matches!(routed, Ok(Some(1)) | Err(Reason::BadTarget)),
                "{protected}: {spelling} {routed:?}"
            );
        }
    }
    // A catch-all deny with open exceptions; and a protected route that is no more specific than
    // its neighbour.
    for (protected, open) in [("/**", "/a/**"), ("/**", "~.*\\.css"), ("~(?i)/admin(/.*)?", "~/.*")]
    {
        for spelling in spellings {
            let routed = route_of(protected, open, spelling);
            assert!(
                matches!(routed, Ok(Some(0)) | Err(Reason::BadTarget)),
                "{open}: {spelling} {routed:?}"
            );
        }
    }
}

/// The route of a path, if the first route has access control and the second has none.
fn route_of(protected: &str, open: &str, path: &str) -> Result<Option<usize>, Reason> {
    let table = RouteTable::build(&[when("", protected), when("", open)]);
    table.route(&make_request("h", &crate::canonical_path(path)?), |bypass| bypass.other == Some(0))
}

#[test]
fn letter_case_and_a_final_slash_do_not_avoid_a_guard() {
    for (protected, path) in [
        ("/admin/**", "/Admin/users"),
        ("/admin/**", "/ADMIN"),
        ("/admin/**", "/Admin%2Fusers"),
        ("/admin/**", "/Admin;a=b/users"),
        ("/Admin/**", "/admin/users"),
        ("/metrics", "/metrics/"),
        ("/metrics", "/Metrics//"),
        ("/metrics/", "/metrics"),
        ("/teams/*/secrets", "/Teams/Red/SECRETS/"),
        ("/büro/**", "/B%C3%9CRO/x"),
        ("/secret", "/%C5%BFecret"),
        ("~/api/(admin|root)", "/API/Root/"),
        ("~/api/Admin[0-9]+", "/api/admin1"),
        (r"~.*\.sql", "/dump.SQL"),
    ] {
        assert_eq!(route_of(protected, "/**", path), Err(Reason::BadTarget), "{protected} {path}");
        assert!(protected.parse::<crate::PathPattern>().unwrap().matches_any_reading(path));
    }
}

#[test]
fn letter_case_and_a_final_slash_do_not_matter_beside_a_guard() {
    for (protected, open, path) in [
        ("/admin/**", "/**", "/About/Team/"),
        ("/admin/**", "/**", "/Administration"),
        ("/metrics", "/**", "/Metrics/x"),
        ("/admin/**", "/admin/login", "/admin/login"),
        ("/admin/**", "/admin/assets/**", "/admin/assets/Logo.PNG"),
        ("/admin/**", "/Admin/**", "/Admin/x"),
        ("/docs/", "/docs", "/docs"),
        ("~.*[A-Z].*", "/**", "/about/"),
        ("~/.+/", "/**", "/About"),
    ] {
        assert_eq!(route_of(protected, open, path), Ok(Some(1)), "{protected} {path}");
    }
}

#[test]
fn an_open_route_does_not_expose_protected_paths() {
    for (protected, open, path) in [
        ("/**", "/public/**", "/public/%252e%252e/admin"),
        ("/**", "/public/**", "/public//%252e%252e/admin"),
        ("/**", "/public/**", "/public/..%3B/admin"),
        ("/**", "~.*\\.css", "/admin;.css"),
        ("/admin/**", "/**", "/admin;a/%252e%252e/x"),
        ("/@me/**", "/**", "/%40me/x"),
        ("/@me/**", "/**", "/%2540me/x"),
        ("/@me/*", "/**", "/%40me/a%2Fb"),
        ("/a:b/**", "/**", "/a%3Ab/x"),
        ("/x+y/**", "/**", "/x%2By/a"),
        ("/**", "/a%3Ab/**", "/a%3Ab/%252e%252e/admin"),
    ] {
        assert_eq!(route_of(protected, open, path), Err(Reason::BadTarget), "{path}");
    }
}

#[test]
fn a_pattern_matches_however_its_characters_are_written() {
    for (pattern, path) in [
        ("/büro/a b/**", "/b%c3%bcro/a%20b/x"),
        ("~/privé/.*", "/priv%C3%A9/x"),
        ("~(?i)/PRIVé+/.*", "/priv%C3%A9%C3%A9/x"),
        (r"~/priv\xC3\xA9/.*", "/priv%C3%A9/x"),
        ("~/priv%c3%a9/.*", "/priv%C3%A9/x"),
        (r"~/a\|b/\{c\} d", "/a|b/{c}%20d"),
        ("~/%7Eanna/.*", "/~anna/x"),
        ("/a%5B1%5D/**", "/a[1]/x"),
        ("~/a%5B1%5D/.*", "/a[1]/x"),
    ] {
        assert_eq!(route_of(pattern, "/**", path), Ok(Some(0)), "{pattern}");
    }
    for pattern in [r"~/a\sb/.*", "~/a[ _]b/.*", "~/a.b/.*"] {
        assert_eq!(route_of(pattern, "/**", "/a%20b/x%0A"), Err(Reason::BadTarget), "{pattern}");
    }
    assert_eq!(route_of("~.*(%2e|%2f).*", "/**", "/a/b.c"), Ok(Some(1)));
    assert_eq!(route_of("/a%3Ab", "/a:b", "/a:b"), Ok(Some(1)));
}

/// The pattern and the request each spell the same file name in a random way.
#[test]
fn no_spelling_of_a_file_avoids_its_guard() {
    let mut generator = Generator(SplitMix64::new(66));
    let characters = ["a", "é", " ", "[", "@", ":", "+", "|", "~", ";", "=", "'", "中"];
    let escape = |text: &str| text.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>();
    for round in 0..1_000 {
        let name = [(); 4].map(|()| generator.one(&characters));
        let [written, sent] = [(); 2].map(|()| {
            let parts = name.map(|one| generator.one(&[one, &escape(one)]).to_owned());
            format!("{}/{}", parts[..2].concat(), parts[2..].concat())
        });
        let pattern = match round % 2 {
            0 => format!("/{written}/**"),
            _ => format!("~/{}/.*", regex_syntax::escape(&written)),
        };
        let path = crate::canonical_text(&format!("/{sent}/x")).unwrap();

        assert_ne!(route_of(&pattern, "/**", &path), Ok(Some(1)), "{pattern} {path}");
    }
}

#[test]
fn escapes_that_bypass_nothing_are_forwarded() {
    for (protected, open, path) in [
        ("/**", "/public/**", "/public/a%2Fb;c=d/e%40f/100%25"),
        ("/**", "~.*\\.css", "/a;v=1/b%2Bc.css"),
        ("/**", "/a%3Ab/**", "/a%3Ab/x"),
        ("/@me/**", "/**", "/%40you/x"),
    ] {
        assert_eq!(route_of(protected, open, path), Ok(Some(1)), "{path}");
    }
    let table = RouteTable::build(&[when("", "/@me/**"), when("", "/**")]);
    assert_eq!(
        table.route(&make_request("h", "/%40me/x"), |bypass| bypass.is_more_specific),
        Ok(Some(1))
    );
}

#[test]
fn an_encoded_slash_is_fine_where_it_makes_no_difference() {
    let table = RouteTable::build(&[
        when("", "/projects/*/issues"),
        when("", "/projects/secret/**"),
        when("", "/api/**"),
    ]);
    let route = |path| table.route(&make_request("h", path), |bypass| bypass.is_more_specific);
    assert_eq!(route("/projects/group%2Fname/issues"), Ok(Some(0)));
    assert_eq!(route("/projects/secret%2Fname/issues"), Err(Reason::BadTarget));
    assert_eq!(route("/api/a%2Fb;c=d"), Ok(Some(2)));
    assert_eq!(route("/other%2Fname;c"), Ok(None));
}

#[test]
fn an_escaped_path_is_decoded_once_for_any_number_of_expressions() {
    let allocations = |count: usize| {
        let guarded = (0..count).map(|number| when("", &format!(r"~.*\.secret{number}")));
        let table = RouteTable::build(&guarded.chain([when("", "")]).collect::<Vec<_>>());
        let request = make_request("h", "/projects/Group%2Fname%20a/files");
        let route = || assert_eq!(table.route(&request, |_| true), Ok(Some(count)));

        // The first match of an expression allocates its cache.
        route();
        allocation_counter::measure(route).count_total
    };
    assert_eq!(allocations(100), allocations(1));
}

#[test]
fn an_order_comes_before_specificity() {
    let order = |order, path| RouteConditions { order: Some(order), ..when("", path) };
    let routes = [when("h", "/a/b"), order(2, "/a/**"), order(1, "/a/c/**")];
    let table = RouteTable::build(&routes);
    let find = |path| table.find(&make_request("h", path));
    assert_eq!([find("/a/b"), find("/a/c/d"), find("/b")], [Some(1), Some(2), None]);
}

#[test]
fn mismatches_list_the_unmet_conditions() {
    let post = RouteConditions { methods: vec!["POST".into()], ..when("h", "/a/**") };
    let header = |value: &str| ("x-a".to_owned(), value.parse().unwrap());
    let headers =
        RouteConditions { headers: vec![header("1"), header("~.*")], ..when("h", "/a/**") };
    let order = RouteConditions { order: Some(1), ..when("other", "") };
    let routes =
        [when("", ""), when("h", "/a/**"), post.clone(), headers, when("h", "/b/c"), order];
    let table = RouteTable::build(&routes);
    let request =
        TestRequest { header: Some(("x-a".into(), "2".into())), ..make_request("h", "/a/b") };
    let found = table.find(&request);
    assert_eq!(found, Some(1));
    let RouteMismatches { routes, others } = table.mismatches(&request, found, 3);
    let lacks = RouteConditions { headers: vec![header("1")], ..RouteConditions::default() };
    let method = RouteConditions { methods: post.methods, ..RouteConditions::default() };
    assert_eq!(routes, [(3, lacks), (2, method), (4, when("", "/b/c"))]);
    assert_eq!(others, 1);
    assert_eq!(table.mismatches(&request, None, 0).others, 6, "nobody asks whether they match");
}

#[test]
fn list_routes_like_one_route_per_entry() {
    let mut draw = Generator(SplitMix64::new(1));
    for _ in 0..200 {
        let mut with_lists = || {
            let all = [draw.when(2), draw.when(2), draw.when(2)];
            let hosts: Vec<_> = all.iter().filter_map(|when| when.host.clone()).collect();
            let paths: Vec<_> = all.iter().filter_map(|when| when.path.clone()).collect();
            RouteConditions {
                host: HostPattern::any_of(&hosts),
                path: PathPattern::any_of(&paths),
                ..all[0].clone()
            }
        };
        let routes: Vec<_> = (0..8).map(|_| with_lists()).collect();
        let (owners, single): (Vec<_>, Vec<_>) = routes
            .iter()
            .enumerate()
            .flat_map(|(at, route)| route.expanded().map(move |when| (at, when.into_owned())))
            .unzip();
        let table = RouteTable::build(&routes);
        for _ in 0..50 {
            let request = draw.request(2);
            let found = table.find(&request);
            assert_eq!(found, spec(&single, &request).map(|at| owners[at]), "{request:?}");
            assert_eq!(found.is_some(), routes.iter().any(|route| route.matches(&request)));
        }
    }
}

/// The same table, in which every regex is tried alone.
fn without_regex_sets(routes: &[RouteConditions]) -> RouteTable {
    let mut table = RouteTable::build(routes);
    let nodes = Arc::make_mut(&mut table.levels[0].any.0);
    assert!(nodes[0].regex_set.take().is_some());
    table
}

#[test]
fn a_regex_set_changes_no_result() {
    let parts = ["a", "B", "/", "[ab]+", ".*", "(a|/b)", "é", "%2F", "[^A]", r"\.php", "/?"];
    let words = ["a", "A", "b", "B", "/", "//", "%2F", "%C3%A9", ".php", ".PHP", ";x", "c"];
    let mut routed = 0;
    for seed in 0..test_size(12, 200) {
        let mut draw = Generator(SplitMix64::new(seed));
        let mut routes = Vec::new();
        for _ in 0..20 {
            let start = draw.one(&["/", "/", "/", "(?!/a)/", "(?i)/"]);
            let rest: String = (0..3).map(|_| draw.one(&parts)).collect();
            let mut route = when("", &format!("~{start}[abB]?{rest}"));
            route.methods.extend((draw.0.below(4) == 0).then(|| "POST".to_owned()));
            routes.push(route);
        }
        // The set follows a change of its list.
        let table = RouteTable::build(&routes[3..]).updated(&routes[..18]).updated(&routes);
        let plain = without_regex_sets(&routes);

        for _ in 0..100 {
            let rest: String = (0..=draw.0.below(3)).map(|_| draw.one(&words)).collect();
            let request = make_request("a", &format!("/{rest}"));
            let is_guard = |bypass: PathBypass| bypass.other.is_some_and(|other| other % 3 == 0);
            let found = table.route(&request, is_guard);
            assert_eq!(found, plain.route(&request, is_guard), "seed {seed}, {request:?}");
            assert_eq!(table.find(&request), spec(&routes, &request), "seed {seed}, {request:?}");
            routed += u64::from(matches!(found, Ok(Some(_))));
        }
    }
    assert!(routed > 100, "{routed}");
}

#[test]
fn a_regex_set_skips_the_routes_before_the_match() {
    let route = |number| when("", &format!(r"~/[a-z]+-{number}/\d+"));
    let table = RouteTable::build(&(0..1_000).map(route).collect::<Vec<_>>());
    let root = &table.levels[0].any.0[0];

    assert_eq!(root.regex_candidates(&make_request("a", "/item-990/7")).len(), 10);
    assert_eq!(root.regex_candidates(&make_request("a", "/item-990/x")).len(), 0);
}
