//! The issuer `local`, and `evenkeel certificate`.

use std::fs;

use evenkeel_testkit::{
    Client, TempDir, TestCa, TlsClient, command, has_network_capabilities, need, reserve_port, skip,
};

use super::helpers::{site, visit, visit_at, wait_state};
use crate::support::{binary, run_in, start};

#[test]
fn private_names_need_no_issuer_and_stay_with_their_listener() {
    let state = TempDir::new();
    let port = reserve_port();
    let config = site(&state, "names = ['localhost', '*.app.test', '127.0.0.1']")
        .bind([port.addr()])
        .add_listener("other", "http", "app", "tls.automatic.names = 'other.internal'");
    let proxy = start(config.to_string().replacen(
        "tls.timeout",
        "tls.redirect_from = '127.0.0.1:0'\ntls.timeout",
        1,
    ));
    let (is_ok, root) = run_in(proxy.dir(), &["certificate", "root", "-c", "evenkeel.toml"]);
    assert!(is_ok, "{root}");
    let client = TlsClient::trusting_pem(&root);
    for host in ["localhost", "a.app.test", "127.0.0.1"] {
        visit(&proxy, &client, host).unwrap();
    }
    visit(&proxy, &client, "other.internal").unwrap_err();
    visit_at(proxy.listener_addr("other"), &client, "localhost").unwrap_err();

    let mut plain = Client::connect(proxy.listener_addr("web-redirect"));
    plain.send("GET /a?b HTTP/1.1\r\nhost: localhost:1\r\n\r\n");
    let response = plain.response("GET");
    let location = format!("https://localhost:{}/a?b", port.addr().port());
    assert_eq!((response.status, response.header("location")), (308, Some(&*location)));
}

#[test]
#[ignore = "needs openssl"]
fn the_root_key_cannot_certify_a_public_name() {
    need!("openssl");
    let state = TempDir::new();
    wait_state(&start(site(&state, "names = 'a.test'")), "a.test", "valid");
    let folder = state.path().join("certificates/local");
    let root: serde_json::Value =
        serde_json::from_slice(&fs::read(folder.join("_root.json")).unwrap()).unwrap();
    fs::write(folder.join("root.key"), root["key"].as_str().unwrap()).unwrap();
    for (name, verdict) in [
        ("DNS:b.test", ": OK"),
        ("DNS:example.com", "subtree violation"),
        ("IP:192.0.2.1", "subtree violation"),
    ] {
        let script = format!(
            "openssl req -x509 -CA root.pem -CAkey root.key -key root.key -subj /O=forged \
             -addext subjectAltName={name} -out forged.pem && openssl verify -CAfile root.pem forged.pem 2>&1"
        );
        let output = command("sh").args(["-c", &script]).current_dir(&folder).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(verdict), "{name}: {output:?}");
    }
}

#[test]
#[ignore = "needs certutil"]
fn trust_and_untrust_reach_the_system_and_the_browser() {
    need!("unshare", "curl", "update-ca-certificates", "certutil");
    if !has_network_capabilities() {
        skip!("needs root");
    }
    let state = TempDir::new();
    let proxy = start(site(&state, "names = 'localhost'"));
    wait_state(&proxy, "localhost", "valid");
    // The mounts hide this machine's own trust store. Debian never writes an empty one.
    fs::write(proxy.dir().join("other.crt"), TestCa::new("Other").pem()).unwrap();
    let script = format!(
        "set -e
        for folder in /etc/ssl/certs /usr/local/share/ca-certificates /etc/ca-certificates; do
            mount -t tmpfs tmpfs $folder
        done
        mount --bind /dev/null /etc/ca-certificates.conf
        cp other.crt /usr/local/share/ca-certificates
        mkdir -p .pki/nssdb && certutil -N -d sql:.pki/nssdb --empty-password
        for action in trust untrust; do
            \"$0\" certificate $action -c evenkeel.toml >&2
            curl -s -4 https://localhost:{}/ || printf rejected
            certutil -L -d sql:.pki/nssdb | grep -c evenkeel-local || true
        done",
        proxy.web().port()
    );
    let mut shell = command("unshare");
    shell.args(["-m", "sh", "-c", &script]).arg(binary()).current_dir(proxy.dir());
    shell.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", proxy.dir());
    let output = shell.output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "site1\nrejected0\n", "{output:?}");
}

#[test]
fn creating_a_root_in_the_default_folder_is_reported_once() {
    let state = TempDir::new();
    let mut print_root = std::process::Command::new(binary());
    print_root.args(["certificate", "root"]).env_clear().env("STATE_DIRECTORY", state.path());

    let first = print_root.output().unwrap();
    let warning = format!("created a new local CA in {}", state.path().display());
    assert!(String::from_utf8_lossy(&first.stderr).contains(&warning), "{first:?}");
    assert!(first.stdout.starts_with(b"-----BEGIN CERTIFICATE"), "{first:?}");

    let second = print_root.output().unwrap();
    assert_eq!((second.stdout, second.stderr), (first.stdout, Vec::new()));
}

#[test]
fn a_public_name_needs_accepted_terms() {
    let dir = TempDir::new();
    let line = ["http", ":443", "127.0.0.1:8080", "--print-config", "--tls", "auto:example.com"];
    let (is_ok, message) = run_in(dir.path(), &line);
    assert!(!is_ok && message.contains("add --accept-terms"), "{message}");
    let (is_ok, config) =
        run_in(dir.path(), &[&line[..], &["--accept-terms", "--redirect-from", "80"]].concat());
    assert!(is_ok && config.contains("[issuer.main]\naccept_terms = true\n"), "{config}");
    dir.write("evenkeel.toml", &config);
    assert!(run_in(dir.path(), &["check"]).0);
}

#[test]
fn names_of_home_networks_get_a_second_root_only_if_the_first_excludes_them() {
    let released = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/compat/stored-data/v0.3.0/certificates/local/_root.json"
    );
    let hosts = ["a.test", "nas.home.arpa", "nas.lan", "nas.local"];
    for has_old_root in [false, true] {
        let state = TempDir::new();
        let folder = state.path().join("certificates/local");
        if has_old_root {
            fs::create_dir_all(&folder).unwrap();
            fs::copy(released, folder.join("_root.json")).unwrap();
        }

        let proxy = start(site(&state, &format!("names = {hosts:?}")));
        wait_state(&proxy, "nas.lan", "valid");
        let (_, roots) = run_in(proxy.dir(), &["certificate", "root", "-c", "evenkeel.toml"]);
        assert_eq!(roots.matches("BEGIN").count(), 1 + usize::from(has_old_root));

        let first = TlsClient::trusting_pem(&fs::read_to_string(folder.join("root.pem")).unwrap());
        visit(&proxy, &first, "a.test").unwrap();
        for host in hosts {
            visit(&proxy, &TlsClient::trusting_pem(&roots), host).unwrap();
        }
    }
}

#[test]
fn a_site_can_choose_local_for_a_public_name() {
    let state = TempDir::new();
    let config = |keys: &str| {
        let sites = ["a.example.com", "b.example.com", "192.0.2.1"].map(|host| {
            format!("[site.'{host}']\nlistener = 'web'\nrespond.status = 200\n{keys}\n")
        });
        let unreachable = "[issuer.a]\naccept_terms = true\ndirectory = 'http://127.0.0.1:1/'";
        site(&state, "names = 'app.localhost'").append(sites.concat()).append(unreachable)
    };
    let proxy = start(config(""));
    wait_state(&proxy, "app.localhost", "valid");

    assert_eq!(proxy.reload(config("issuer = 'local'")).changes.len(), 3);
    for host in ["a.example.com", "b.example.com", "192.0.2.1"] {
        wait_state(&proxy, host, "valid");
    }

    let (_, roots) = run_in(proxy.dir(), &["certificate", "root", "-c", "evenkeel.toml"]);
    assert_eq!(roots.matches("BEGIN CERTIFICATE").count(), 3, "{roots}");
    let client_of = |root: &str| {
        let path = state.path().join(format!("certificates/local/{root}.pem"));
        TlsClient::trusting_pem(&fs::read_to_string(path).unwrap())
    };
    visit(&proxy, &client_of("root"), "app.localhost").unwrap();
    visit(&proxy, &client_of("root"), "a.example.com").unwrap_err();
    visit(&proxy, &client_of("root-for-example.com"), "a.example.com").unwrap();
    visit(&proxy, &client_of("root-for-example.com"), "b.example.com").unwrap();
}
