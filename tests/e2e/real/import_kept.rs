//! `evenkeel import --keep-original` with the real nginx, HAProxy and Caddy behind it.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use evenkeel_testkit::{
    ExternalProcess, Origin, ReadyCheck, TempDir, TestCa, WAIT_TIMEOUT, command, need,
    reserve_port, wait_until,
};

use crate::real::helpers::{run_ok, stderr_of, stdout_of};
use crate::support::{binary, start};

const NGINX: &str = r#"user root; daemon off; pid {dir}/nginx.pid; events {}
http {
  access_log off; root {dir}; ssl_certificate {dir}/site.pem; ssl_certificate_key {dir}/site.key;
  server { listen {plain}; server_name simple.test; return 200 simple; }
  server {
    listen {plain}; listen {secure} ssl; server_name odd.test;
    sub_filter a b;
    location /who { return 200 "$remote_addr $scheme $server_port [$http_x_real_ip]"; }
    location /close { error_page 403 = /who; return 444; }
    location /local { allow 127.0.0.1; deny all; try_files /site.pem =404; }
  }
}"#;

/// As in Nginx Proxy Manager, whose `X-Real-IP` comes from private networks.
const NGINX_WITH_REAL_IP: &str = r#"user root; daemon off; pid {dir}/nginx.pid; events {}
http {
  access_log off; set_real_ip_from 127.0.1.0/24; real_ip_header X-Real-IP; real_ip_recursive on;
  server { listen {plain}; sub_filter a b; return 200 $remote_addr; }
}"#;

const HAPROXY: &str = r#"defaults
  mode http
  timeout client 5s
  timeout server 5s
  timeout connect 5s
frontend odd
  bind {plain}
  bind {secure} ssl crt {dir}/both.pem
  stick-table type ip size 1k expire 30s store conn_cur
  tcp-request connection track-sc0 src
  tcp-request connection reject if { src 127.0.0.3 } || { sc0_conn_cur gt 5 }
  http-request deny if { rand(1) eq 7 }
  http-request deny if { path /local } !{ src 127.0.0.1 }
  http-request silent-drop if { path /close }
  http-request redirect location /folder/ if { path /folder }
  http-request return status 200 content-type text/plain lf-string "%[src] %[ssl_fc,iif(https,http)] %[dst_port] [%[req.hdr(x-real-ip)]]"
"#;

const CADDY: &str = r#"{
  auto_https disable_redirects
  default_bind 127.0.0.1
}
http://simple.test:{plain_port} {
  respond simple
}
(rules) {
  templates
  @outside {
    path /local
    not remote_ip 127.0.0.1
  }
  respond @outside 403
  abort /close
  redir /folder /folder/
  respond "{remote_host} {scheme} {port} [{header.x-real-ip}]"
}
http://odd.test:{plain_port} {
  import rules
}
https://odd.test:{secure_port} {
  tls {dir}/site.pem {dir}/site.key
  import rules
}"#;

/// The status, the location and the body.
fn get(url: &str, client: &str, more: &[&str]) -> String {
    let fixed = ["-sk", "--noproxy", "*", "--connect-to", "::127.0.0.1:", "--interface", client];
    let shown = ["-w", " %{http_code} %{redirect_url}", url];
    run_ok("curl", &[&fixed[..], more, &shown].concat()).trim().to_owned()
}

fn start_original(program: &str, copy: &Path, dir: &TempDir, last_port: u16) -> ExternalProcess {
    let mut original = command(program);
    match program {
        "nginx" => original.args(["-e", "stderr", "-c"]),
        "haproxy" => original.args(["-db", "-f"]),
        _ => {
            // Its admin API would have a fixed port.
            let text = fs::read_to_string(copy).unwrap();
            fs::write(copy, text.replacen("{\n", "{\nadmin off\n", 1)).unwrap();
            original.envs(["XDG_DATA_HOME", "XDG_CONFIG_HOME"].map(|name| (name, dir.path())));
            original.args(["run", "--adapter", "caddyfile", "--config"])
        }
    };
    original.arg(copy);

    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, last_port));
    ExternalProcess::spawn(original, &ReadyCheck::Accepts(address.into()))
}

fn assert_sees_its_clients(program: &str, template: &str) {
    let dir = TempDir::new();
    let certificate = TestCa::new("kept").issue(&["odd.test"]);
    certificate.write_separately(dir.path(), "site");
    certificate.write(&dir.path().join("both.pem"));
    fs::create_dir(dir.path().join("folder")).unwrap();

    let ports = [reserve_port(), reserve_port()];
    let mut text = dir.expand(template);
    for (name, port) in ["plain", "secure"].into_iter().zip(&ports) {
        text = text.replace(&format!("{{{name}}}"), &port.to_string());
        text = text.replace(&format!("{{{name}_port}}"), &port.addr().port().to_string());
    }
    let original = dir.write("original", &text);
    let import = |copy: &Path| {
        let mut import = Command::new(binary());
        import.args(["import", program, "--prove"]).arg(&original).arg("--keep-original").arg(copy);
        import.output().unwrap()
    };

    assert_eq!(import(&original).status.code(), Some(1));
    assert_eq!(fs::read_to_string(&original).unwrap(), text);

    let copy = dir.path().join("copy");
    let result = import(&copy);
    assert!(result.status.success(), "{}", stderr_of(&result));
    assert!(stderr_of(&result).contains("to go back:"));
    assert!(stderr_of(&result).contains("not compared: the servers that are left to"));
    let _original = start_original(program, &copy, &dir, 28_101);
    let _proxy = start(stdout_of(&result));

    for (scheme, port) in ["http", "https"].into_iter().zip(&ports) {
        let port = port.addr().port();
        let url = |path| format!("{scheme}://odd.test:{port}{path}");
        // Caddy issues its certificate after it has begun to listen.
        wait_until("the original to respond", WAIT_TIMEOUT, || {
            get(&url("/who"), "127.0.0.2", &[]).ends_with("200")
        });

        assert_eq!(
            get(&url("/who"), "127.0.0.2", &[]),
            format!("127.0.0.2 {scheme} {port} [] 200")
        );
        let forged = [
            "-H",
            "X-Forwarded-For: 127.0.0.1",
            "-H",
            "X-Real-IP: 127.0.0.1",
            "-H",
            "X-Evenkeel-Client: 127.0.0.1",
        ];
        assert!(get(&url("/who"), "127.0.0.2", &forged).contains("[127.0.0.1]"));
        assert!(get(&url("/local"), "127.0.0.2", &forged).ends_with("403"), "{program}");
        assert!(get(&url("/local"), "127.0.0.1", &[]).ends_with("200"), "{program}");
        assert!(get(&url("/close"), "127.0.0.2", &[]).ends_with("403"), "{program}");
        assert!(get(&url("/folder"), "127.0.0.2", &[]).ends_with(&url("/folder/")), "{program}");
    }

    let simple = format!("http://simple.test:{}/", ports[0].addr().port());
    if program == "haproxy" {
        assert!(get(&simple, "127.0.0.3", &[]).ends_with("403"));

        // The connections of a client that has left must not count against it.
        let in_a_row = ["-H", "connection: close", &format!("{simple}[1-30]")];
        assert!(!get(&simple, "127.0.0.4", &in_a_row).contains("Forbidden"));
    } else {
        assert_eq!(get(&simple, "127.0.0.2", &[]), "simple 200");
    }
}

fn assert_believes_only_its_proxies() {
    let (dir, port) = (TempDir::new(), reserve_port());
    let text = dir.expand(NGINX_WITH_REAL_IP).replace("{plain}", &port.to_string());
    let copy = dir.path().join("copy");

    let mut import = Command::new(binary());
    import.args(["import", "nginx"]).arg(dir.write("original", &text));
    let result = import.arg("--keep-original").arg(&copy).output().unwrap();
    assert!(result.status.success(), "{}", stderr_of(&result));

    let _original = start_original("nginx", &copy, &dir, 28_100);
    let _proxy = start(stdout_of(&result));
    let url = format!("http://a.test:{}/", port.addr().port());

    for (peer, header, client) in [
        ("127.0.1.5", "X-Real-IP: 192.0.2.1", "192.0.2.1"),
        ("127.0.1.5", "X-Real-IP: nonsense", "127.0.1.5"),
        ("127.0.1.5", "X-Evenkeel-Client: 192.0.2.1", "127.0.1.5"),
        ("127.0.0.2", "X-Real-IP: 192.0.2.1", "127.0.0.2"),
        ("127.0.0.1", "X-Real-IP: 192.0.2.1", "127.0.0.1"),
    ] {
        assert_eq!(get(&url, peer, &["-H", header]), format!("{client} 200"), "{peer}, {header}");
    }
}

/// Applications count the hops from the right, so the proxy in front must be named only once.
fn assert_gets_forwarded_for_as_sent() {
    let (dir, port) = (TempDir::new(), reserve_port());
    let text = format!(
        "events {{}}\ndaemon off; pid {{dir}}/nginx.pid;\nhttp {{ access_log off;\n\
         set_real_ip_from 127.0.1.5; real_ip_header X-Forwarded-For;\n\
         server {{ listen {port}; sub_filter a b; location / {{ proxy_pass http://{{origin}}; }} }} }}"
    );
    let origin = Origin::start("a");
    let text = dir.expand(&text).replace("{origin}", &origin.addr().to_string());
    let copy = dir.path().join("copy");

    let mut import = Command::new(binary());
    import.args(["import", "nginx"]).arg(dir.write("original", &text));
    let result = import.arg("--keep-original").arg(&copy).output().unwrap();
    assert!(result.status.success(), "{}", stderr_of(&result));

    let _original = start_original("nginx", &copy, &dir, 28_100);
    let _proxy = start(stdout_of(&result));
    let lines = ["-H", "X-Forwarded-For: 192.0.2.1", "-H", "X-Forwarded-For: 192.0.2.2"];
    get(&format!("http://a.test:{}/", port.addr().port()), "127.0.1.5", &lines);

    let seen = origin.journal().take();
    assert_eq!(seen[0].header("x-forwarded-for"), Some("192.0.2.1, 192.0.2.2"));
}

#[test]
fn printed_commands_are_quoted_and_a_line_break_in_a_path_is_refused() {
    let dir = TempDir::new();
    let original = dir.write("original", "events {}\nhttp { server { listen 8080; return 204; } }");
    let import = |copy: &str| {
        let mut import = Command::new(binary());
        import.args(["import", "nginx"]).arg(&original);
        import.arg("--keep-original").arg(dir.path().join(copy)).output().unwrap()
    };

    assert_eq!(import("a\nb").status.code(), Some(2));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);

    let said = stderr_of(&import("a; b"));
    assert!(said.contains(&dir.expand("sh '{dir}/a; b.switch.sh'\n")), "{said}");
}

#[test]
fn a_second_import_keeps_the_ports_of_its_copy_and_reloads_evenkeel() {
    let dir = TempDir::new();
    let import = |of_shop: &str| {
        let text = format!(
            "server {{ listen 8080; {of_shop} return 200 shop; }}\n\
             server {{ listen 127.0.0.1:8081; sub_filter a b; return 200 private; }}"
        );
        let mut import = Command::new(binary());
        import.args(["import", "nginx"]).arg(dir.write("original", &text));

        let result = import.arg("--keep-original").arg(dir.path().join("copy")).output().unwrap();
        assert!(result.status.success(), "{}", stderr_of(&result));
        result
    };

    assert!(stdout_of(&import("sub_filter a b;")).contains("127.0.0.1:28100"));

    let second = import("");
    let copy = fs::read_to_string(dir.path().join("copy")).unwrap();
    assert!(copy.contains("127.0.0.1:28101") && !copy.contains("127.0.0.1:28100"), "{copy}");
    assert!(stderr_of(&second).contains("systemctl reload-or-restart evenkeel"));
}

#[test]
fn only_an_import_without_a_decision_leaves_a_script_that_switches() {
    let dir = TempDir::new();
    let import = |lines: &str| {
        let text = format!(
            "events {{}}\nhttp {{\nserver {{ listen 8080; server_name a.test; {lines} }}\n}}"
        );
        let mut import = Command::new(binary());
        import.args(["import", "nginx"]).arg(dir.write("original", &text));
        import.arg("--keep-original").arg(dir.path().join("copy")).output().unwrap().status.code()
    };
    let [switch, back] = ["copy.switch.sh", "copy.back.sh"].map(|name| dir.path().join(name));

    for lines in ["location /it's/ { return 200 a; }", "sub_filter a b;"] {
        assert_eq!(import(lines), Some(0));
        assert!(
            fs::read_to_string(&switch).unwrap().contains("127.0.0.1:8080 http://a.test:8080/\n")
        );

        for script in [&switch, &back] {
            run_ok("sh", &["-n", script.to_str().unwrap()]);
        }
    }

    assert_eq!(import("sub_filter a b; if ($http_x_forwarded_for) { return 403; }"), Some(1));
    assert_eq!([switch.exists(), back.exists()], [false, true]);
}

/// One after the other, since all copies listen on the same ports.
#[test]
#[ignore = "needs nginx, haproxy, caddy and curl"]
fn a_kept_original_sees_the_address_the_scheme_and_the_port() {
    need!("nginx", "haproxy", "caddy", "curl");
    assert_sees_its_clients("nginx", NGINX);
    assert_believes_only_its_proxies();
    assert_gets_forwarded_for_as_sent();
    assert_sees_its_clients("haproxy", HAPROXY);
    assert_sees_its_clients("caddy", CADDY);
}
