//! Input that makes no sense: seeded mutations of paths and patterns.

// Clippy recognises tests only by their attribute, and not this file's other functions.
#![allow(clippy::panic, clippy::unwrap_used)]

mod any_bytes;
#[path = "../../../tests/mutated.rs"]
mod mutated;

#[test]
fn mutated_paths() {
    let all: [&[u8]; 5] =
        [b"/admin/x", b"/a/../%61dmin/./x/", b"//%2fadmin%2Fx;a=b", b"/a/%2e%2E/%252e%5c{b}", b"/a.b/c..;/~"];
    mutated::hold_for_mutations(&all, 1, 30_000, any_bytes::path);
}

#[test]
fn mutated_patterns() {
    let all: [&[u8]; 3] = [
        b"A.example. /v1//x\na.example /v1/**\n*.example /*/x",
        b"b.c.example /a%2Fb/\n*.c.example /a%2fb/\n[::1] /",
        b"api1.example /users/7\n~api\\d\\.example ~/users/(\\d+)|/u/?",
    ];
    mutated::hold_for_mutations(&all, 2, 10_000, any_bytes::patterns);
}
