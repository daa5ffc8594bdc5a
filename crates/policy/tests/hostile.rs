//! Input that makes no sense: seeded mutations of templates, and of what they are filled with.

// Clippy recognises tests only by their attribute, and not this file's other functions.
#![allow(clippy::panic, clippy::unwrap_used)]

mod any_bytes;
#[path = "../../../tests/mutated.rs"]
mod mutated;

#[test]
fn mutated_templates() {
    let all: [&[u8]; 3] = [
        b"https://{host}{path}{query}|a\r\nx: b",
        b"/u/$1/${name}$$ {{}}{header:X-A}|?a&b=c#",
        b"{client_ip}| \xc3\xa9 ",
    ];
    mutated::hold_for_mutations(&all, 1, 20_000, any_bytes::template);
}
