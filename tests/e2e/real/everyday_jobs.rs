//! Everyday jobs, each with the manual's own configuration. Only addresses and paths are replaced.

use std::fs;
use std::io::Write;
use std::process::Command;

use evenkeel_testkit::{Evenkeel, ReservedPort, ScriptedServer, TempDir, need, reserve_port};
use evenkeel_tests::common::cli::run_cli_on;
use evenkeel_tests::common::manual::{code_blocks, repository_path, retry};

use crate::support::start;

const PRODUCTION: &str = "operations/production";
/// The user `anna` with the password `secret`.
const USERS: &str = "anna:$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW\n";

/// The first code block after a heading.
fn block(page: &str, heading: &str) -> String {
    let text = fs::read_to_string(repository_path(&format!("docs/{page}.md"))).unwrap();
    let (_, section) = text.split_once(&format!("# {heading}")).expect(heading);
    code_blocks(section).remove(0).text
}

/// Responds with its name and some headers of the request, in a page that is worth compressing.
fn application(name: &'static str) -> ScriptedServer {
    ScriptedServer::start(move |call| {
        let mut wire = call.into_reader();
        while let Ok(head) = wire.head() {
            let seen = ["x-forwarded-for", "x-real-ip", "x-user"]
                .map(|field| format!("{field}={}", head.header(field).unwrap_or_default()));
            let body = format!("{:2000}", format!("served by {name} {}", seen.join(" ")));
            let fields =
                "content-type: text/plain\r\ncache-control: max-age=60\r\ncontent-length: 2000";
            let _ = wire
                .stream()
                .write_all(format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n{body}").as_bytes());
        }
    })
}

struct Job {
    dir: TempDir,
    port: ReservedPort,
    applications: [ScriptedServer; 2],
    config: String,
}

impl Job {
    fn new(page: &str, heading: &str) -> Self {
        let dir = TempDir::new();
        dir.write("users", USERS);
        dir.write("secret", &"0123456789abcdef".repeat(4));
        let port = reserve_port();
        let applications = ["one", "two"].map(application);

        let site = format!("site.\"app.localhost:{}\"", port.addr().port());
        let mut config = format!("state_dir = '{{dir}}/state'\n{}", block(page, heading));
        for (written, used) in [
            ("[issuer.letsencrypt]\naccept_terms = true", ""),
            ("site.\"app.localhost\"", &site),
            ("site.\"shop.localhost\"", &site),
            ("site.\"app.example.com\"", &site),
            ("\":443\"", &format!("'{port}'")),
            ("\"127.0.0.1:3000\"", &format!("'{}'", applications[0])),
            ("10.0.0.1:8080", &applications[0].to_string()),
            ("10.0.0.2:8080", &applications[1].to_string()),
            ("10.0.0.0/24", "127.0.0.0/24"),
            ("\"users\"", "'{dir}/users'"),
            ("\"secret\"", "'{dir}/secret'"),
        ] {
            config = config.replace(written, used);
        }
        assert!(!config.contains("issuer") && !config.contains("10.0."), "{config}");

        Self { config: dir.expand(&config), dir, port, applications }
    }

    fn start(&self) -> Evenkeel {
        let proxy = start(&self.config);
        retry(|| {
            let response = self.curl("/first", &[]);
            if response.starts_with("HTTP/2") { Ok(()) } else { Err(response) }
        });
        proxy
    }

    /// The heads and bodies of the responses.
    fn curl(&self, path: &str, options: &[&str]) -> String {
        let host = format!("app.localhost:{}", self.port.addr().port());
        let mut curl = Command::new("curl");
        curl.args([
            "-sSik",
            "-m",
            "30",
            "--noproxy",
            "*",
            "--resolve",
            &format!("{host}:127.0.0.1"),
        ]);
        curl.args(options).arg(format!("https://{host}{path}")).current_dir(self.dir.path());

        let output = curl.output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    /// Runs the manual's commands that handle files.
    fn run_commands(&self, heading: &str) {
        let text = block(PRODUCTION, heading);
        let lines = text
            .lines()
            .filter(|line| ["umask", "mkdir", "tar"].iter().any(|own| line.starts_with(own)));
        let script = lines.collect::<Vec<_>>().join("\n");
        let script = script
            .replace("/var/backups/evenkeel", "backups")
            .replace("/var/lib/evenkeel", "state")
            .replace("/etc/evenkeel", "etc");
        assert!(!script.contains(" /"), "{script}");

        let status =
            Command::new("sh").args(["-ec", &script]).current_dir(self.dir.path()).status();
        assert!(status.unwrap().success(), "{script}");
    }
}

#[track_caller]
fn assert_job(page: &str, heading: &str, path: &str, options: &[&str], expected: &str) {
    let job = Job::new(page, heading);
    let _proxy = job.start();

    let response = job.curl(path, options);
    assert!(response.contains(expected), "{heading}: {response}");
}

#[test]
#[ignore = "needs curl"]
fn the_first_example_of_each_job_works() {
    need!("curl");
    let routing = "guides/routing";
    let access = "guides/access-control";
    let behind_cdn = ["-H", "x-forwarded-for: 192.0.2.7"];
    let origin = ["-H", "origin: https://shop.example.com"];
    let too_large = ["-X", "POST", "--http1.1", "-H", "content-length: 20000000"];

    assert_job(
        "guides/client-addresses",
        "Trust X-Forwarded-For",
        "/",
        &behind_cdn,
        "for=192.0.2.7",
    );
    assert_job(routing, "Redirects", "/blog/7", &[], "location: /posts/7");
    assert_job(routing, "Change headers", "/", &[], "x-real-ip=127.0.0.1");
    assert_job(routing, "CORS", "/", &origin, "allow-origin: https://shop.example.com");
    assert_job(routing, "Compression", "/", &["-H", "accept-encoding: gzip"], "encoding: gzip");
    assert_job(access, "Basic authentication", "/", &["-u", "anna:secret"], "x-user=anna");
    assert_job(access, "Rate limiting", "/[1-200]", &["--parallel"], "HTTP/2 429");
    assert_job("guides/cache", "Caching", "/first", &[], "evenkeel; hit");
    assert_job(PRODUCTION, "Configure the service", "/", &too_large, "body-too-large");
}

#[test]
#[ignore = "needs curl"]
fn a_session_stays_with_its_server() {
    need!("curl");
    let job = Job::new("guides/sticky-sessions", "Sticky sessions");
    let _proxy = job.start();

    let responses = job.curl("/[1-6]", &["-c", "jar"]);
    let mut counts = ["served by one", "served by two"].map(|text| responses.matches(text).count());
    counts.sort_unstable();
    assert_eq!(counts, [0, 6]);
}

#[test]
#[ignore = "needs curl"]
fn a_backup_restores_the_authority_and_the_deployment() {
    need!("curl", "tar");
    let job = Job::new(PRODUCTION, "Configure the service");
    let etc = job.dir.path().join("etc");
    fs::create_dir(&etc).unwrap();
    fs::write(etc.join("evenkeel.toml"), &job.config).unwrap();
    let root = || crate::support::run_in(&etc, &["certificate", "root", "-c", "evenkeel.toml"]).1;

    let proxy = job.start();
    run_cli_on(&proxy, &["deploy", "app.localhost", &job.applications[1].to_string()]);
    let authority = root();
    assert!(authority.contains("BEGIN CERTIFICATE"), "{authority}");
    job.run_commands("Back up");

    drop(proxy);
    fs::remove_dir_all(&etc).unwrap();
    fs::remove_dir_all(job.dir.path().join("state")).unwrap();
    job.run_commands("Restore");

    let proxy = job.start();
    assert_eq!(root(), authority);
    assert_eq!(proxy.admin.targets("app.localhost").len(), 1);
    assert!(job.curl("/", &[]).contains("served by two"));
}
