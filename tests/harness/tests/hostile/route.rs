//! Malformed input: seeded mutations of paths and patterns.

use evenkeel_test_harness::route;
use evenkeel_test_support::mutations;

#[test]
fn mutated_paths() {
    let all: [&[u8]; 5] = [
        b"/admin/x",
        b"/a/../%61dmin/./x/",
        b"//%2fadmin%2Fx;a=b",
        b"/a/%2e%2E/%252e%5c{b}",
        b"/a.b/c..;/~",
    ];
    mutations::check_mutations(&all, 1, 30_000, route::path);
}

#[test]
#[ignore = "takes long"]
fn mutated_patterns() {
    let all: [&[u8]; 3] = [
        b"A.example. /v1//x\na.example /v1/**\n*.example /*/x",
        b"b.c.example /a%2Fb/\n*.c.example /a%2fb/\n[::1] /",
        b"api1.example /users/7\n~api\\d\\.example ~/users/(\\d+)|/u/?",
    ];
    mutations::check_mutations(&all, 2, 10_000, route::patterns);
}
