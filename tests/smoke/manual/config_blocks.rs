//! Every `toml` block in the README and the hand-written pages is a complete, valid configuration.
//!
//! Blocks may name only the files that [`example_folder`] creates, and no environment variable
//! but that of the admin token.

use std::fs;
use std::process::Command;

use evenkeel_testkit::{GeoValue, TempDir, TestCa, geo_database};
use evenkeel_tests::binary;
use evenkeel_tests::common::manual::{
    GENERATED_MARKER, JWKS, code_blocks, find_files, repository_path,
};

fn example_folder() -> TempDir {
    let folder = TempDir::new();
    let authority = TestCa::new("test");
    let server = authority.issue(&["example.com", "*.example.com"]);
    folder.write("cert.pem", &server.cert);
    folder.write("key.pem", &server.key);
    folder.write("ca.pem", &authority.pem());
    authority.issue(&["client.example.com"]).write(&folder.path().join("client.pem"));
    let certs = folder.path().join("certs");
    fs::create_dir(&certs).unwrap();
    authority.issue(&["example.org"]).write_separately(&certs, "example.org");
    folder.write("users", "anna:$2b$05$UnAisJHRz2njGqqD2VYL/.a9Yzh76.8hKft.z6CZjFlPNcFAZ.rTS\n");
    folder.write("404.html", "Not found");
    folder.write("error.html", "Error {{status}}");
    folder.write("jwks.json", JWKS);
    folder.write("token", &"0123456789abcdef".repeat(2));
    folder.write("secret", &"fedcba9876543210".repeat(2));
    folder.write("client-secret", &"0123456789abcdef".repeat(2));
    folder.write("appsec-key", &"0123456789abcdef".repeat(2));
    folder.write("notify-url", "http://127.0.0.1:1/topic");
    folder.write("blocked.txt", "192.0.2.0/24");

    let record = [("country_code", GeoValue::Text("DE")), ("asn", GeoValue::Text("AS64496"))];
    for name in ["GeoLite2-Country.mmdb", "GeoLite2-ASN.mmdb"] {
        let database = geo_database(&[("192.0.2.0/24", GeoValue::Map(&record))]);
        fs::write(folder.path().join(name), database).unwrap();
    }
    super::scripts::write_scripts(&folder);
    folder
}

/// Runs `evenkeel check` on a configuration; the error is what it reports.
fn check(folder: &TempDir, config: &str) -> Result<(), String> {
    fs::write(folder.path().join("evenkeel.toml"), config).unwrap();
    let mut command = Command::new(binary());
    command.args(["check", "evenkeel.toml"]).current_dir(folder.path()).env_clear();
    command.env("EVENKEEL_ADMIN_TOKEN", "0123456789abcdef".repeat(2));
    let output = command.output().unwrap();
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }
}

#[test]
fn every_toml_block_passes_check() {
    let folder = example_folder();
    let mut pages = find_files(&repository_path("docs"), "md");
    pages.push(repository_path("README.md"));
    let mut checked = 0;
    let mut failures = Vec::new();
    for page in pages {
        let markdown = fs::read_to_string(&page).unwrap();
        // The references may show fragments. The library's example has a program of its own, and
        // `tests/e2e/manual/library.rs` checks the file with that.
        if markdown.contains(GENERATED_MARKER) || page.ends_with("guides/library.md") {
            continue;
        }
        for block in code_blocks(&markdown).iter().filter(|block| block.language == "toml") {
            if let Err(problems) = check(&folder, &block.text) {
                failures.push(format!("{}:{}:\n{problems}", page.display(), block.line));
            }
            checked += 1;
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(checked > 30, "only {checked} blocks were found");
    assert!(check(&folder, "[listener.web]\nprotocol = 'http'\n").is_err(), "a fragment passes");
}
