//! Probes of MariaDB and MySQL.

use std::net::SocketAddr;
use std::path::PathBuf;

use evenkeel_testkit::{
    Config, ExternalProcess, ReadyCheck, ReservedPort, TempDir, WAIT_TIMEOUT, command, missing,
    need, reserve_port, skip, wait_until,
};

use crate::real::helpers::{run, run_ok, stdout_of};
use crate::real::interop::probes::{PASSWORD, TIMES, assert_probes, write_certificates};
use crate::support::start;

/// A running server.
struct Server {
    _process: ExternalProcess,
    client: String,
    port: ReservedPort,
    dir: TempDir,
}

impl Server {
    fn mariadb() -> Self {
        let dir = TempDir::new();
        let data = dir.expand("--datadir={dir}/data");
        let small = "--innodb-log-file-size=4M";
        let root = "--auth-root-authentication-method=normal";
        run_ok("mariadb-install-db", &["--no-defaults", &data, small, root, "--skip-test-db"]);
        let more = [small, "--plugin-load-add=auth_ed25519", "--performance-schema=ON"];
        Self::start(dir, "mariadbd", "mariadb", &more)
    }

    /// `None` if MySQL is not installed. MariaDB also has a program named `mysqld`.
    fn mysql() -> Option<Self> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let folders = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
        let mut all = folders.map(|folder| folder.join("mysqld").display().to_string());
        let server = all.find(|server| {
            missing(&[server.as_str()]).is_none()
                && !stdout_of(&run(server, &["--version"])).contains("MariaDB")
        })?;
        let dir = TempDir::new();
        let data = dir.expand("--datadir={dir}/data");
        let light = ["--innodb-doublewrite=0", "--innodb-flush-method=nosync", "--skip-log-bin"];
        let mut initialize = command(&server);
        initialize.args(["--no-defaults", "--initialize-insecure", "--user=root", &data]);
        let output = initialize.args(light).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let client = server.replace("/sbin/", "/bin/").trim_end_matches('d').to_owned();
        Some(Self::start(dir, &server, &client, &[&light[..], &["--loose-mysqlx=OFF"]].concat()))
    }

    fn start(dir: TempDir, server: &str, client: &str, more: &[&str]) -> Self {
        write_certificates(&dir);
        let port = reserve_port();
        let options = dir.expand(&format!(
            "--no-defaults --user=root --datadir={{dir}}/data --socket={{dir}}/socket \
             --bind-address=127.0.0.1 --port={} --innodb-buffer-pool-size=16M \
             --ssl-ca={{dir}}/ca.pem --ssl-cert={{dir}}/server.pem --ssl-key={{dir}}/server.key",
            port.addr().port()
        ));
        let args: Vec<&str> = options.split(' ').chain(more.iter().copied()).collect();
        let ready = ReadyCheck::Prints("ready for connections".to_owned());
        let process = ExternalProcess::start(server, &args, &ready);
        Self { _process: process, client: client.to_owned(), port, dir }
    }

    fn addr(&self) -> SocketAddr {
        self.port.addr()
    }

    /// Runs statements, in which `?` is the password.
    fn sql(&self, text: &str) -> String {
        let socket = self.dir.expand("--socket={dir}/socket");
        let text = text.replace('?', &format!("'{PASSWORD}'"));
        let charset = "--default-character-set=utf8mb4";
        run_ok(&self.client, &["--no-defaults", &socket, charset, "-uroot", "-NBe", &text])
    }

    /// Asserts that probes with these checks are rejected without an error that counts towards
    /// `max_connect_errors`.
    fn assert_never_blocked(&self, checks: &[&str]) {
        // The server keeps no count for 127.0.0.1.
        let mut config = Config::tcp().target(self.addr());
        for (index, checks) in checks.iter().enumerate() {
            let checks =
                self.dir.expand(checks).replace("MYSQL", &format!("check = 'mysql', {TIMES}"));
            let lines = format!("source = '127.0.0.2'\nhealth = {checks}");
            config = config.add_pool(format!("p{index}"), [self.addr()], &lines);
        }
        let _proxy = start(config);
        let count = |columns: &str| -> usize {
            let table = "performance_schema.host_cache WHERE ip = '127.0.0.2'";
            self.sql(&format!("SELECT IFNULL(SUM({columns}), 0) FROM {table}")).parse().unwrap()
        };
        let rejected = "count_authentication_errors + count_auth_plugin_errors";
        wait_until("several probes of each kind", 3 * WAIT_TIMEOUT, || {
            count(&format!("{rejected} + count_handshake_errors")) >= 6 * checks.len()
        });
        // On an overloaded machine, a probe may time out in the middle of a login.
        assert!(count("count_handshake_errors") < 3, "{}", count("count_handshake_errors"));
    }
}

#[test]
#[ignore = "needs mariadb"]
fn mariadb_probes_log_in_and_never_get_the_host_blocked() {
    need!("mariadbd", "mariadb", "mariadb-install-db");
    let server = Server::mariadb();
    server.sql(
        "CREATE USER native IDENTIFIED BY ?; CREATE USER ed IDENTIFIED VIA ed25519 USING PASSWORD(?); \
         CREATE USER secure IDENTIFIED BY ? REQUIRE SSL; CREATE USER mutual REQUIRE X509; \
         CREATE USER locked ACCOUNT LOCK; CREATE USER expired IDENTIFIED BY ? PASSWORD EXPIRE",
    );
    let mutual = "user = 'mutual', role = 'primary', certificate = '{dir}/client.pem', key = '{dir}/client.key'";
    let cases = [
        ("user = 'native', RIGHT, tls = false", "", ""),
        ("user = 'ed', RIGHT", "", ""),
        ("user = 'ed', WRONG", "probe-login", "Access denied"),
        ("user = 'secure', RIGHT", "", ""),
        ("user = 'secure', RIGHT, ca = '{dir}/ca.pem', host = 'db.test'", "", ""),
        (
            "user = 'secure', RIGHT, ca = '{dir}/other.pem', host = 'db.test'",
            "tls-verify-failed",
            "",
        ),
        (mutual, "", ""),
        ("user = 'locked'", "", ""),
        ("user = 'locked', role = 'primary'", "probe-login", "locked"),
        ("user = 'expired', RIGHT", "probe-login", "PASSWORD"),
        ("user = 'native', RIGHT, database = 'nowhere'", "probe-login", "nowhere"),
        ("user = 'native', RIGHT, role = 'replica'", "probe-wrong-role", "not read-only"),
    ];
    drop(assert_probes("mysql", server.addr(), &server.dir, &cases));
    server.sql("SET GLOBAL read_only = 1");
    let replica = [("user = 'native', RIGHT, role = 'replica'", "", "")];
    drop(assert_probes("mysql", server.addr(), &server.dir, &replica));
    let closed = reserve_port();
    server.assert_never_blocked(&[
        "{ MYSQL }",
        "{ MYSQL, user = 'ed' }",
        "{ MYSQL, user = 'native' }",
        "{ MYSQL, ca = '{dir}/other.pem', database = 'app' }",
        &format!("[{{ MYSQL }}, {{ port = {} }}]", closed.addr().port()),
    ]);
}

#[test]
#[ignore = "needs mysqld"]
fn mysql_probes_log_in_and_pass_connection_control() {
    let Some(server) = Server::mysql() else { skip!("MySQL is not installed") };
    server.sql(
        "CREATE USER rsa IDENTIFIED BY ?; CREATE USER tls IDENTIFIED BY ? REQUIRE SSL; \
         CREATE USER local IDENTIFIED BY ?; CREATE USER old IDENTIFIED WITH sha256_password BY ?",
    );
    server.assert_never_blocked(&[
        "{ MYSQL }",
        "{ MYSQL, user = 'rsa' }",
        "{ MYSQL, user = 'old', tls = false }",
        "{ MYSQL, ca = '{dir}/other.pem' }",
    ]);
    // Each account's first login needs full authentication.
    let cases = [
        ("user = 'rsa', RIGHT, tls = false, role = 'primary'", "", ""),
        ("user = 'tls', RIGHT", "", ""),
        ("user = 'old', RIGHT", "", ""),
        ("user = 'old', RIGHT, tls = false", "", ""),
        ("user = 'rsa', WRONG, tls = false", "probe-login", "Access denied"),
    ];
    drop(assert_probes("mysql", server.addr(), &server.dir, &cases));
    let socket = server.dir.expand("unix:{dir}/socket");
    let local = [("user = 'local', RIGHT, tls = false", "", "")];
    drop(assert_probes("mysql", socket, &server.dir, &local));
    server.sql(
        "INSTALL PLUGIN connection_control SONAME 'connection_control.so'; \
         SET GLOBAL connection_control_failed_connections_threshold = 1; \
         SET GLOBAL connection_control_min_connection_delay = 5000",
    );
    let delayed = [
        ("user = 'nobody'", "probe-timeout", "set `user` and `password`"),
        ("user = 'tls', RIGHT", "", ""),
    ];
    drop(assert_probes("mysql", server.addr(), &server.dir, &delayed));
    server.sql("SET GLOBAL offline_mode = ON");
    let offline = [("user = 'rsa', RIGHT", "probe-not-ready", "offline mode")];
    assert_probes("mysql", server.addr(), &server.dir, &offline);
}
