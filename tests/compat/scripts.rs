//! The API of Lua scripts.

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, TempDir};

use crate::binary;
use crate::release::Release;

/// The script asserts the results of its calls, and an error in it would give the status 503.
#[test]
fn released_script_api_is_kept() {
    // Release 0.8.0 added nothing.
    for release in Release::since(Release::V0_5_0).filter(|release| *release != Release::V0_8_0) {
        let [first, other] = ["first", "other"].map(Origin::start);
        let dir = TempDir::new();
        dir.write("api.lua", &release.read("api.lua"));
        let script = dir.expand(
            "[script.api]\nfile = '{dir}/api.lua'\npools = 'other'\ncpu_time = '1s'\n\
             metadata = '{\"a\": 1}'",
        );
        let config = Config::http().target(&first).listener("scripts = 'api'").append(script);
        let config = config.append(format!("[pool.other]\ntargets = ['{other}']"));
        let proxy = Evenkeel::start(binary(), config);

        let response = Client::connect(proxy.web()).get("/");
        assert_eq!((response.status, &*response.text()), (202, "other"), "{}", proxy.stderr());
        assert_eq!(other.journal().last().unwrap().path, "/new");
        assert_eq!(Client::connect(proxy.web()).get("/local").status, 418);
    }
}
