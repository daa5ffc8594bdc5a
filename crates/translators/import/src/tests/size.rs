//! How the work of an import grows with its input. Allocations stand for that work, since they do not depend
//! on the machine.

use allocation_counter::measure;
use evenkeel_config::{EmptySource, load};

use super::Files;
use crate::{Dialect, SourceConfig};

/// The allocations for importing a hoster's servers, and for loading the result.
fn allocations(servers: usize) -> (u64, u64) {
    let location =
        |(port, path)| format!("location /{path} {{ proxy_pass http://10.0.0.1:{port}; }}\n");
    let locations: String =
        (9000..).zip(["", "api/", "ws/", "admin/", "media/"]).map(location).collect();
    let server = |number| {
        let names =
            format!("s{number}.test www.s{number}.test s{number}.example www.s{number}.example");
        format!("server {{ listen 8080; server_name {names};\n{locations}}}\n")
    };
    let text =
        format!("events {{}}\nhttp {{\n{}}}\n", (0..servers).map(server).collect::<String>());
    let original = SourceConfig {
        dialect: Dialect::Nginx,
        name: "nginx.conf",
        text: &text,
        source: &Files,
        left_out: &[],
    };

    let mut result = String::new();
    let of_import = measure(|| result = original.translate().unwrap().brief_toml);
    let of_check = measure(|| drop(load(&result, "result", &EmptySource).unwrap()));
    (of_import.count_total, of_check.count_total)
}

#[test]
fn the_import_of_servers_grows_linearly_and_like_the_check_of_its_result() {
    let [(few, _), (many, of_check)] = [5, 20].map(allocations);
    assert!(many < few * 9 / 2, "{many} for 20 servers, and {few} for 5");
    assert!(many < of_check * 6, "{many} for the import, and {of_check} for the check");
}

#[test]
fn the_hosts_of_a_server_share_their_routes_only_if_no_rule_tests_the_host() {
    let sites = |rule: &str| {
        let text = format!(
            "server {{ listen 80; return 404; }}\n\
             server {{ listen 80; server_name a.test b.test; location /x {{ {rule} return 204; }} }}"
        );
        let original = SourceConfig {
            dialect: Dialect::Nginx,
            name: "nginx.conf",
            text: &text,
            source: &Files,
            left_out: &[],
        };
        original.translate().unwrap().brief_toml.matches("\n[site.").count()
    };

    assert_eq!(sites(""), 1);
    assert_eq!(sites("if ($host = b.test) { return 403; }"), 2);
}
