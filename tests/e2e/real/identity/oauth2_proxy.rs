//! `examples/forward-auth.toml` with a real oauth2-proxy and a mock OpenID provider.

use std::io::Write;

use evenkeel_testkit::{
    ExternalProcess, Head, ReadyCheck, ScriptedServer, TempDir, need, reserve_port,
};
use serde_json::json;

use super::helpers::SigningKey;
use crate::real::helpers::run_ok;
use crate::support::start;

/// Responds to each request with the status, headers and body that `respond` returns.
fn serve(respond: impl Fn(&Head) -> String + Send + Sync + 'static) -> ScriptedServer {
    ScriptedServer::start(move |call| {
        let mut wire = call.into_reader();
        let Ok(head) = wire.head() else { return };
        let _ = wire.stream().write_all(respond(&head).as_bytes());
        // Closing with an unread body would reset the connection.
        let _ = std::io::copy(wire.stream(), &mut std::io::sink());
    })
}

fn response(status: u16, header: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status} X\r\n{header}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    )
}

/// A provider that logs in every visitor as `anna`.
fn provider(callback: String) -> ScriptedServer {
    let key = SigningKey::new();
    serve(move |head| {
        let url = format!("http://{}", head.header("host").unwrap());
        let (path, query) = head.word(1).split_once('?').unwrap_or((head.word(1), ""));
        let body = match path {
            "/authorize" => {
                let state = query.split('&').find(|pair| pair.starts_with("state=")).unwrap();
                return response(302, &format!("location: {callback}?code=1&{state}"), "");
            }
            "/keys" => json!({"keys": [key.jwk()]}),
            "/token" => {
                let claims =
                    json!({"iss": url, "aud": "shop", "sub": "anna", "email": "anna@a.test"});
                let token = key.sign(&json!({"alg": "EdDSA"}), claims);
                json!({"access_token": "a", "token_type": "Bearer", "expires_in": 3600, "id_token": token})
            }
            _ => json!({
                "issuer": url,
                "authorization_endpoint": format!("{url}/authorize"),
                "token_endpoint": format!("{url}/token"),
                "jwks_uri": format!("{url}/keys"),
                "id_token_signing_alg_values_supported": ["EdDSA"],
            }),
        };
        response(200, "content-type: application/json", &body.to_string())
    })
}

#[test]
#[ignore = "needs oauth2-proxy"]
fn a_browser_logs_in_and_returns_to_its_page() {
    need!("oauth2-proxy", "openssl", "curl");
    let app = serve(|head| {
        let identity = ["user", "email", "groups"]
            .map(|name| head.header(&format!("x-auth-request-{name}")).unwrap_or("-"));
        response(
            200,
            "content-type: text/plain",
            &format!("{} {}", head.word(1), identity.join(" ")),
        )
    });
    let web = reserve_port();
    let dir = TempDir::new();
    let socket = dir.path().join("login.sock");
    let provider = provider(format!("http://{web}/oauth2/callback"));
    let flags = format!(
        "--reverse-proxy --set-xauthrequest --whitelist-domain={web} --http-address=unix://{} \
         --provider=oidc --oidc-issuer-url=http://{} --client-id=shop --client-secret=secret \
         --email-domain=* --cookie-secure=false --cookie-secret=0123456789abcdef0123456789abcdef",
        socket.display(),
        provider.addr()
    );
    let ready = ReadyCheck::Accepts(socket.as_path().into());
    let login =
        ExternalProcess::start("oauth2-proxy", &flags.split(' ').collect::<Vec<_>>(), &ready);
    let config = include_str!("../../../../examples/forward-auth.toml")
        .replace("\":8080\"", &format!("'{web}'"))
        .replace("\"10.0.0.1:8080\", \"10.0.0.2:8080\"", &format!("'{}'", app.addr()))
        .replace("10.0.0.9:4180", &format!("unix:{}", socket.display()))
        .replace("copy_headers", "timeout = '30s'\ncopy_headers");
    assert!(!config.contains("10.0.0."), "{config}");
    let _proxy = start(config);
    let page = "/orders/a%20b?x=1&y=%26";
    let url = format!("http://{web}{page}");
    let curl = |header: &str| {
        run_ok("curl", &["-sSL", "-b", "", "-w", " %{http_code}", "-H", header, &url])
    };
    assert!(curl("accept: application/json").ends_with(" 401"));
    for forged in ["x-auth-request-groups: admin", "x-auth-request-user: root"] {
        let expected = format!("{page} anna anna@a.test - 200");
        assert_eq!(curl(forged), expected, "{}{}", login.stdout(), login.stderr());
    }
}
