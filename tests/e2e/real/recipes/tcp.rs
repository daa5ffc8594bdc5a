//! Protocols over TCP.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use evenkeel_testkit::{TestCa, WAIT_TIMEOUT, python_with, skip};

use super::SERVERS;

#[test]
#[ignore = "needs curl"]
fn http_pages_come_from_both_servers() {
    let site = site!("curl", "python3");
    let _servers = [8081, 8082].map(|port| {
        site.run(&format!("mkdir {port}"));
        site.dir.write(&format!("{port}/index.html"), &format!("{port} "));
        site.serve(
            "127.0.0.1",
            port,
            &format!("python3 -m http.server -b 127.0.0.1 -d {port} {port}"),
        )
    });
    let _proxy = site.balance("minimal-http", &[]);
    assert_eq!(site.run("curl -sSf 10.0.0.10:8080 10.0.0.10:8080"), "8081 8082");
}

#[test]
#[ignore = "needs curl"]
fn tls_passthrough_routes_by_server_name() {
    let site = site!("curl", "openssl");
    let authority = TestCa::new("Test Authority");
    site.dir.write("ca.pem", &authority.pem());
    let hosts = [
        ("www.example.com", "10.0.0.1", 443),
        ("mail.example.com", "10.0.0.5", 443),
        ("v1.api.example.com", "10.0.0.7", 8443),
    ];
    let _servers = hosts.map(|(name, host, port)| {
        authority.issue(&[name]).write(&site.dir.path().join(name));
        site.serve(host, port, &format!("openssl s_server -www -accept {host}:{port} -cert {name}"))
    });
    let _proxy = site.balance("tls-passthrough", &[(":443", "10.0.0.10:443")]);
    // Both clients fail if they get the certificate of another host.
    for (name, ..) in hosts {
        site.run(&format!(
            "curl -sSf --cacert ca.pem --connect-to ::10.0.0.10:443 https://{name}/"
        ));
        let checks = format!("-CAfile ca.pem -verify_hostname {name} -verify_return_error");
        site.run(&format!("openssl s_client -connect 10.0.0.10:443 -servername {name} {checks}"));
    }
}

#[test]
#[ignore = "needs curl"]
fn smtp_delivers_mail_while_a_server_is_missing() {
    let site = site!("curl");
    let Some(python) = python_with("aiosmtpd") else { skip!("Python's aiosmtpd is not installed") };
    let server =
        site.serve("10.0.0.26", 25, &format!("{} -um aiosmtpd -nl 10.0.0.26:25", python.display()));
    let _proxy = site.balance("smtp", &[]);
    for subject in ["Subject: one", "Subject: two"] {
        site.dir.write("mail", &format!("{subject}\r\n\r\nHello\r\n"));
        site.run(
            "curl -sS smtp://10.0.0.10:2525 --mail-from a@a.test --mail-rcpt b@b.test -T mail",
        );
        server.wait_stdout(subject, WAIT_TIMEOUT).expect("the mail");
    }
}

#[test]
#[ignore = "needs ldapwhoami"]
fn ldap_binds_whichever_server_is_left() {
    let site = site!("slapd", "ldapwhoami");
    site.dir.write("slapd.conf", "database config\nrootpw secret\n");
    let serve = |host| site.serve(host, 389, &format!("slapd -d 0 -f slapd.conf -h ldap://{host}"));
    let who = || site.run("ldapwhoami -xH ldap://10.0.0.10 -D cn=config -w secret");
    for host in SERVERS {
        let _server = serve(host);
        let _proxy =
            site.balance("ldap", &[("ldap1.internal", SERVERS[0]), ("ldap2.internal", SERVERS[1])]);
        assert_eq!(who(), "dn:cn=config");
    }
}

/// For version 2.3. Only the client 10.0.0.77 may log in.
const DOVECOT: &str = "base_dir = {dir}/run\nstate_dir = {dir}/run\nlog_path = /dev/stderr\nprotocols = pop3\n\
    listen = 10.0.0.21\nssl = no\ndisable_plaintext_auth = no\nhaproxy_trusted_networks = 10.0.0.0/8\n\
    mail_location = maildir:{dir}/mail\n\
    passdb {\ndriver = static\nargs = password=secret allow_nets=10.0.0.77\n}\n\
    userdb {\ndriver = static\nargs = uid=65534 gid=65534\n}\n\
    service pop3-login {\ninet_listener pop3 {\nhaproxy = yes\n}\n}\n";

#[test]
#[ignore = "needs dovecot"]
fn pop3_fetches_mail_and_dovecot_knows_the_client() {
    let site = site!("dovecot", "curl");
    if !site.run("dovecot --version").starts_with("2.3.") {
        skip!("this version of Dovecot has other settings");
    }
    fs::set_permissions(site.dir.path(), Permissions::from_mode(0o755)).unwrap();
    site.run("mkdir -p mail/new mail/cur mail/tmp");
    site.dir.write("mail/new/1", "Subject: hello\n");
    site.run("chown -R 65534:65534 mail");
    let conf = site.dir.write("dovecot.conf", DOVECOT);
    let _server = site.serve(SERVERS[0], 110, &format!("dovecot -Fc {}", conf.display()));
    let _proxy = site.balance("pop3", &[]);
    assert_eq!(
        site.run("curl -sS --interface 10.0.0.77 -u anna:secret pop3://10.0.0.10/1"),
        "Subject: hello"
    );
}

#[test]
#[ignore = "needs curl"]
fn ftp_files_come_directly_from_the_chosen_server() {
    let site = site!("curl");
    let Some(python) = python_with("pyftpdlib") else {
        skip!("Python's pyftpdlib is not installed")
    };
    let _servers = SERVERS.map(|host| {
        site.run(&format!("mkdir {host}"));
        site.dir.write(&format!("{host}/who"), host);
        site.serve(
            host,
            21,
            &format!("{} -m pyftpdlib -i {host} -p 21 -d {host}", python.display()),
        )
    });
    let _proxy = site.balance("ftp", &[]);
    for host in SERVERS {
        assert_eq!(
            site.run("curl -sS --disable-epsv --no-ftp-skip-pasv-ip ftp://10.0.0.10/who"),
            host
        );
    }
}
