//! The cache in front of php-fpm.

use super::*;

#[test]
#[ignore = "needs php-fpm"]
fn pages_are_stored_by_their_own_url_and_a_fetch_has_the_usual_parameters() {
    evenkeel_testkit::need!("php-fpm");
    let php = PhpFpm::start();
    let proxy = php.serve(
        "cache = { ttl = '1h', ignore_query = 'utm_*' }\nfastcgi.params.TEAM = '{header:x-team}'",
    );

    let first = printed(&get(&proxy, "/a?b&utm_c"));
    assert_eq!(printed(&get(&proxy, "/a?b")), first);
    assert_eq!(printed(&get(&proxy, "/other"))["REQUEST_URI"], "/other");
    assert_eq!(printed(&get_with(&proxy, "/a?b", "x-team: red\r\n"))["TEAM"], "red");

    proxy.reload(php.config(""));
    for (name, value) in printed(&get(&proxy, "/a?b")).as_object().unwrap() {
        assert!(
            first[name] == *value || name.starts_with("REQUEST_TIME") || name == "REMOTE_PORT",
            "{name}"
        );
    }
}
