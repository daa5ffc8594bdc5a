//! Clients gain nothing by how they write a path or a header.

use crate::kit::{connect, story};

fn with_route(route: &str) -> String {
    format!("targets = ['10.0.0.1:1']\n[[listener.front.route]]\npool = 'app'\n{route}")
}

#[test]
fn a_rewritten_path_does_not_leave_its_prefix() {
    for (rewrite, path) in [
        ("regex = { match = '^/static(.*)', to = '/$1' }, add_prefix = '/assets'", "/static../admin"),
        ("regex = { match = '^/t', to = '/tenants/{header:x-t}' }", "/t"),
        ("strip_prefix = '/v1', add_prefix = '/assets'", "/v1/..%3B/admin"),
        ("strip_prefix = '/v1', add_prefix = '/assets'", "/v1/%252e%252e/admin"),
    ] {
        story(&with_route(&format!("rewrite = {{ {rewrite} }}")), async |world| {
            let mut client = connect(world);
            client.send(format!("GET {path} HTTP/1.1\r\nhost: a\r\nx-t: ../admin\r\n\r\n")).await;
            assert_eq!(client.answer().await.verdict(), (400, "bad-target"), "{path}");
        });
    }
}

#[test]
fn a_denied_address_is_denied_in_the_form_of_ipv6_too() {
    let route = with_route("deny = '10.0.0.7'");
    story(&format!("{route}\n[listener.front.http]\ntrust_forwarded = true"), async |world| {
        let mut client = connect(world);
        client.send("GET / HTTP/1.1\r\nhost: a\r\nx-forwarded-for: ::ffff:10.0.0.7\r\n\r\n").await;
        assert_eq!(client.answer().await.verdict(), (403, "address-denied"));
    });
}
