//! What Ingresses that were written for ingress-nginx rely on, with real requests.

use evenkeel_testkit::{Origin, need};

use crate::control_plane::Cluster;
use crate::ingress::ingress;
use crate::requests::{expect, http, outcome};

const BASIC: &str = "auth-type: basic, auth-secret: users";
const PASSWORD: &str = "authorization: Basic YW5uYTpzZWNyZXQ=";

pub(crate) fn steps(cluster: &Cluster) {
    let [app, side] = ["app", "side"].map(|name| cluster.backend("default", name));
    examples(cluster, &app, &side);
    defaults(cluster, &app);
}

fn examples(cluster: &Cluster, app: &Origin, auth: &Origin) {
    let oauth = "auth-url: 'https://$host/oauth2/auth', auth-signin: 'https://$host/oauth2/start?rd=$escaped_request_uri'";
    let query = "auth-url: 'http://side.default.svc.cluster.local?code=200'";
    let values = "whitelist-source-range: 127.0.0.1/8, proxy-body-size: '5368709120'";
    let sticky = "affinity: cookie, session-cookie-expires: '172800'";
    cluster.apply(
        &[
            ingress("default/oauth2", "oauth.test", "Prefix /oauth2 side", ""),
            ingress("default/dashboard", "oauth.test", "Prefix / app", oauth),
            ingress("default/query", "query.test", "Prefix / app", query),
            ingress("default/values", "values.test", "Prefix / app", values),
            ingress("default/two", "two.test", "Prefix /app app, Prefix /side side", sticky),
        ]
        .concat(),
    );
    expect(
        80,
        &[
            ("two.test/app", "app"),
            ("two.test/side", "side"),
            ("values.test/", "app"),
            ("POST values.test/ | content-length: 5368709121", "413 body-too-large"),
            ("query.test/", "app"),
        ],
    );
    assert_eq!(auth.journal().last().unwrap().path, "/?code=200");

    expect(80, &[("oauth.test/page", "app")]);
    assert_eq!(auth.journal().last().unwrap().path, "/oauth2/auth");
    auth.once(|origin| origin.status = 401);
    assert_eq!(
        outcome(&http(80, "oauth.test/a?b=1&c")),
        "302 https://oauth.test/oauth2/start?rd=%2Fa%3Fb%3D1%26c"
    );
    assert_eq!(app.journal().last().unwrap().path, "/page");

    for path in ["/app", "/side"] {
        let response = http(80, &format!("two.test{path}"));
        let cookie = response.header("set-cookie").unwrap();
        assert!(cookie.contains(&format!("; Max-Age=172800; Path={path};")), "{cookie}");
    }
}

fn defaults(cluster: &Cluster, app: &Origin) {
    let slashes =
        "Prefix / side, Prefix /docs/ app, Other /api/ app, Other /both/ app, Prefix /both side";
    cluster.apply(
        &[
            ingress(
                "default/staff",
                "staff.test",
                "Prefix / app, Prefix /.well-known/acme-challenge side",
                BASIC,
            ),
            ingress("default/docs", "docs.test", slashes, ""),
        ]
        .concat(),
    );
    expect(
        80,
        &[
            ("docs.test/docs?a=1", "301 /docs/?a=1"),
            ("docs.test/docs/", "app"),
            ("docs.test/api", "301 /api/"),
            ("docs.test/both", "side"),
            ("staff.test/.well-known/acme-challenge/token", "side"),
            ("staff.test/.well-known/acme-challenge/../x", "401 credentials-missing"),
            (&format!("staff.test/ | {PASSWORD} | x-real-ip: 192.0.2.1 | proxy: x"), "app"),
        ],
    );

    let seen = app.journal().last().unwrap();
    let names = ["x-real-ip", "x-forwarded-port", "x-scheme", "authorization", "proxy"];
    assert_eq!(
        names.map(|name| seen.header(name)),
        [Some("127.0.0.1"), Some("80"), Some("http"), None, None]
    );
    assert_eq!(seen.header("x-request-id").unwrap().len(), 32);

    need!("curl");
    let line = "-fsSk --noproxy * --resolve docs.test:443:127.0.0.1 -H x-request-id:7 https://docs.test/docs/";
    cluster.try_run("curl", &Vec::from_iter(line.split(' '))).unwrap();
    let seen = app.journal().last().unwrap();
    assert_eq!(
        [seen.header("x-forwarded-port"), seen.header("x-request-id")],
        [Some("443"), Some("7")]
    );
}
