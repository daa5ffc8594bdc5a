//! Listings of folders.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::time::{Duration, UNIX_EPOCH};

use super::helpers::{Site, get, links, request};
use crate::support::start;

const LISTING: &str = "files.listing = true";

#[test]
fn a_folder_without_an_index_is_listed_in_order() {
    let site = Site::with(&["B", "a", "z/x", "docs/index.html"]);
    File::open(site.path("a")).unwrap().set_modified(UNIX_EPOCH - Duration::from_secs(9)).unwrap();
    let proxy =
        site.serve("files.listing = true\nfiles.fallback = 'a'\nrewrite.strip_prefix = '/pub'");

    assert_eq!(links(&get(&proxy, "/pub/")), ["docs/", "z/", "a", "B"]);
    assert_eq!(links(&get(&proxy, "/pub/z/")), ["../", "x"]);
    assert_eq!(get(&proxy, "/pub/docs/").text(), "docs/index.html");
    assert_eq!(get(&proxy, "/pub/missing/").text(), "a");
    for (path, to) in [("/pub", "/pub/"), ("/pub/z", "/pub/z/")] {
        assert_eq!(get(&proxy, path).header("location"), Some(to));
    }

    let length = get(&proxy, "/pub/").body.len().to_string();
    assert_eq!(request(&proxy, "HEAD /pub/", &[]).header("content-length"), Some(&*length));
}

#[test]
fn names_are_escaped_and_each_link_leads_to_its_file() {
    let names = ["\"><b>'", "100%", "a b?c#d&e;f", "javascript:x", "x%41", "ü"]
        .map(|name| format!("<b>/{name}"));
    let site = Site::with(&names.each_ref().map(String::as_str));
    let proxy = site.serve(LISTING);

    let page = get(&proxy, "/%3Cb%3E/");
    assert!(
        !page.text().contains("<b>") && !page.text().contains("\"javascript:"),
        "{}",
        page.text()
    );

    let follow = |link: &String| get(&proxy, &format!("/%3Cb%3E/{link}")).text();
    assert_eq!(links(&page)[1..].iter().map(follow).collect::<Vec<_>>(), names);
}

#[test]
fn what_is_not_served_is_not_listed() {
    let site = Site::with(&["ok", ".env", ".git/config", "a\nb", "../secret", "state/x"]);
    site.write("more.toml", "grace = '1s'");
    for (link, to) in [("in", "ok"), ("out", "../secret"), ("up", ".."), ("loop", "loop")] {
        symlink(to, site.path(link)).unwrap();
    }
    let _socket = UnixListener::bind(site.path("socket")).unwrap();
    let own = site.0.expand("include = '{dir}/public/more.toml'\nstate_dir = '{dir}/public/state'");
    let proxy = start(site.config(LISTING).top_level(own));

    assert_eq!(links(&get(&proxy, "/")), ["in", "ok"]);
    for path in ["/.git/", "/up/", "/state/", "/state", "/ok/"] {
        assert_eq!(get(&proxy, path).status, 404, "{path}");
    }
}

#[test]
fn entries_with_further_guards_are_left_out() {
    let site = Site::with(&["ok", "staff/pay", "a,b", "ü", "db.sql", "@x/pay"]);
    let mut config = site.config(LISTING).route(r"path = '~.*\.sql'", "respond.status = 404");
    for path in ["/staff/**", "/a,b", "/ü", "/@x/pay"] {
        config =
            config.route(format!("path = '{path}'"), site.keys("allow = []\nfiles.listing = true"));
    }
    let proxy = start(config.route("path = '/staff/**', header.x-staff = '1'", site.keys(LISTING)));

    // Enough requests for the folder to be cached.
    for _ in 0..20 {
        assert_eq!(links(&request(&proxy, "GET /", &["x-staff: 1"])), ["@x/", "staff/", "ok"]);
        assert_eq!(links(&get(&proxy, "/")), ["@x/", "ok"]);
    }
    for path in ["/@x/", "/%40x/", "//@x//"] {
        assert_eq!(links(&get(&proxy, path)), ["../"], "{path}");
    }
    assert_eq!(get(&proxy, "/staff/").status, 403);
}

#[test]
fn a_large_folder_is_listed_in_part_and_says_so() {
    for (count, width, shown) in [(5_100, 4, 4_990..=5_000), (1_100, 250, 1_040..=1_050)] {
        let site = Site::with(&["a"]);
        for number in 0..count {
            fs::hard_link(site.path("a"), site.path(&format!("{number:0width$}"))).unwrap();
        }

        let page = get(&site.serve(LISTING), "/");
        assert!(shown.contains(&links(&page).len()), "{}", links(&page).len());
        assert!(page.text().contains("Only some of its entries"));
    }
}
