#![no_main]

use std::sync::LazyLock;

use evenkeel_auth::challenge::{Context, PassKey};

static KEY: LazyLock<PassKey> = LazyLock::new(|| PassKey::new(b"secret"));
const CONTEXT: Context = Context { host: 1, now_s: 1_800_000_000 };

// Only the key can make a pass or a puzzle. The numbers are parsed only after a valid puzzle.
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    assert!(KEY.verify(bytes, CONTEXT).is_none());
    assert!(KEY.redeem(bytes, CONTEXT).is_none());

    let solution = [KEY.puzzle(CONTEXT, 1).as_bytes(), bytes].concat();
    if let Some(pass) = KEY.redeem(&solution, CONTEXT) {
        assert!(KEY.verify(pass.as_bytes(), CONTEXT).is_some());
    }
});
