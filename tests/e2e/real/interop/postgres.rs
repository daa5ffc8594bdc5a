//! PostgreSQL through the TCP proxy.

use std::net::SocketAddr;
use std::process::Command;

use evenkeel_testkit::{
    Config, ExternalProcess, ReadyCheck, ReservedPort, TempDir, WAIT_TIMEOUT, have, missing, need,
    program, reserve_port, signal, skip, wait_until,
};

use crate::real::helpers::{run, run_ok, run_with, stderr_of, stdout_of};
use crate::real::interop::probes::{PASSWORD, assert_probes, write_certificates};
use crate::support::{launch, start};

/// A command prefix for running as another user, if needed: PostgreSQL refuses to run as root.
fn as_nobody() -> Option<Vec<&'static str>> {
    if run_ok("id", &["-u"]) != "0" {
        return Some(vec![]);
    }
    let user =
        ["postgres", "nobody"].into_iter().find(|user| run("id", &[user]).status.success())?;
    have("setpriv")
        .then(|| vec!["setpriv", "--reuid", user, "--regid", group(user), "--clear-groups"])
}

/// The path of a program, for another program that runs it.
fn path_of(name: &str) -> String {
    program(name).unwrap().display().to_string()
}

fn group(user: &str) -> &'static str {
    if user == "postgres" { "postgres" } else { "nogroup" }
}

/// An initialised data directory and the command prefix to use with it, or why there is none.
fn cluster() -> Result<(TempDir, Vec<&'static str>), String> {
    if let Some(program) = missing(&["postgres", "initdb", "psql"]) {
        return Err(format!("{program} is not installed"));
    }
    let Some(before) = as_nobody() else {
        return Err("PostgreSQL refuses root, and setpriv is not installed".to_owned());
    };
    let dir = TempDir::new();
    let data = dir.path().join("data");
    std::fs::create_dir(&data).unwrap();
    let data = data.to_str().unwrap();
    if let Some(user) = before.get(2) {
        run_ok("chown", &["-R", user, data]);
    }
    let initdb = path_of("initdb");
    let initdb = [
        initdb.as_str(),
        "-D",
        data,
        "-U",
        "test",
        "-A",
        "trust",
        "--no-sync",
        "-E",
        "UTF8",
        "--locale=C",
    ];
    let words = [&before[..], &initdb[..]].concat();
    run_ok(words[0], &words[1..]);
    Ok((dir, before))
}

/// A running server.
struct Postgres {
    peer: ExternalProcess,
    addr: SocketAddr,
}

impl Postgres {
    /// Starts a server in this directory; `name` is the result of `show cluster_name`.
    fn start(dir: &TempDir, before: &[&str], port: &ReservedPort, data: &str, name: &str) -> Self {
        let addr = port.addr();
        let data = dir.path().join(data);
        let settings = [
            format!("port={}", addr.port()),
            format!("cluster_name={name}"),
            "listen_addresses=127.0.0.1".to_owned(),
            "unix_socket_directories=".to_owned(),
            "fsync=off".to_owned(),
        ];
        let postgres = path_of("postgres");
        let mut words: Vec<&str> =
            [before, &[postgres.as_str(), "-D", data.to_str().unwrap()]].concat();
        settings.iter().for_each(|setting| words.extend(["-c", setting.as_str()]));
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).current_dir("/");
        let peer = ExternalProcess::spawn(
            command,
            &ReadyCheck::Prints("ready to accept connections".to_owned()),
        );
        Self { peer, addr }
    }

    /// Kills the server at once, with all its processes.
    fn kill(self) {
        self.peer.signal(signal::SIGQUIT);
        self.peer.wait_exit(WAIT_TIMEOUT);
    }
}

const OPTIONS: [&str; 11] =
    ["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-h", "127.0.0.1", "-U", "test", "-d"];

/// The arguments of psql for this port, followed by more, such as `-c SQL`.
fn psql<'a>(port: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    [&OPTIONS[..], &["postgres", "-p", port], more].concat()
}

#[test]
#[ignore = "needs initdb"]
fn postgres_runs_queries_and_copies_ten_megabytes_each_way() {
    let (dir, before) = match cluster() {
        Ok(cluster) => cluster,
        Err(reason) => skip!("{reason}"),
    };
    let port = reserve_port();
    let server = Postgres::start(&dir, &before, &port, "data", "a");
    let proxy = start(Config::tcp().target(server.addr));
    let web = proxy.web().port().to_string();
    let sql = |text: &str| run_ok("psql", &psql(&web, &["-c", text]));
    assert_eq!(sql("select 6 * 7"), "42");
    sql("create table line (n int primary key, words text not null)");
    // Rows of 100 bytes: 10 MB up, and the same 10 MB down again.
    let row = |n: u32| format!("{n:08}\t{:x>90}\n", n.wrapping_mul(2_654_435_761));
    let table: String = (0..100_000).map(row).collect();
    assert_eq!(table.len(), 10_000_000);
    let copied = run_with("psql", &psql(&web, &["-c", "copy line from stdin"]), table.as_bytes());
    assert!(copied.status.success(), "{}", stderr_of(&copied));
    assert_eq!(
        sql("select count(*), sum(n), sum(length(words)) from line"),
        "100000|4999950000|9000000"
    );
    let back = run(
        "psql",
        &psql(
            &web,
            &["-c", "copy (select lpad(n::text, 8, '0'), words from line order by n) to stdout"],
        ),
    );
    assert!(back.status.success(), "{}", stderr_of(&back));
    assert!(stdout_of(&back) == table, "{} bytes came back, or other ones", back.stdout.len());
    // Other connections see the changes of a transaction when it is committed.
    sql("begin; delete from line where n % 2 = 0; commit");
    assert_eq!(sql("select count(*) from line"), "50000");
    let wrong = run("psql", &psql(&web, &["-c", "select * from nowhere"]));
    assert!(
        !wrong.status.success() && stderr_of(&wrong).contains("nowhere"),
        "{}",
        stderr_of(&wrong)
    );
}

#[test]
#[ignore = "needs initdb"]
fn postgres_connections_find_the_second_server_when_the_first_dies() {
    let (dir, before) = match cluster() {
        Ok(cluster) => cluster,
        Err(reason) => skip!("{reason}"),
    };
    let data = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    run_ok("cp", &["-a", &data("data"), &data("other")]);
    let ports = [reserve_port(), reserve_port()];
    let first = Postgres::start(&dir, &before, &ports[0], "data", "first");
    let second = Postgres::start(&dir, &before, &ports[1], "other", "second");
    let proxy = start(
        Config::tcp()
            .target(first.addr)
            .target(second.addr)
            .pool("algorithm = 'first'")
            .pool("passive = { eject_for = '200ms', max_eject_for = '200ms' }")
            .pool("health = { check = 'tcp', interval = '1s', timeout = '1s', fall = 2 }"),
    );
    let web = proxy.web().port().to_string();
    let who = || run_ok("psql", &psql(&web, &["-c", "show cluster_name"]));
    assert_eq!((0..3).map(|_| who()).collect::<Vec<_>>(), ["first"; 3]);
    // An open session whose server dies gets an error, and does not hang.
    let open = std::thread::scope(|scope| {
        let open = scope.spawn(|| run("psql", &psql(&web, &["-c", "select pg_sleep(20)"])));
        wait_until("the session", WAIT_TIMEOUT, || {
            let waiting =
                "select count(*) from pg_stat_activity where query like 'select pg_sleep%'";
            run_ok("psql", &psql(&web, &["-c", waiting])) == "1"
        });
        first.kill();
        open.join().unwrap()
    });
    assert!(!open.status.success(), "{}", stdout_of(&open));
    assert_eq!((0..20).map(|_| who()).collect::<Vec<_>>(), ["second"; 20]);
    println!("postgres: 20 connections after the death of a server, 0 failed");
    let _first = Postgres::start(&dir, &before, &ports[0], "data", "first");
    wait_until("the first to serve again", WAIT_TIMEOUT, || who() == "first");
}

#[test]
#[ignore = "needs initdb"]
fn postgres_check_detects_the_primary() {
    let (dir, before) = match cluster() {
        Ok(cluster) => cluster,
        Err(reason) => skip!("{reason}"),
    };
    let port = reserve_port();
    let server = Postgres::start(&dir, &before, &port, "data", "a");
    let addr = server.addr;
    let direct = addr.port().to_string();
    run_ok("psql", &psql(&direct, &["-c", "create user probe password 'open-sesame'"]));
    let pool = |health: &str| {
        let health = format!(
            "health = {{ check = 'postgres', interval = '1s', timeout = '1s', fall = 2, {health} }}"
        );
        Config::tcp().target(addr).pool("passive = false").pool(health)
    };
    let launch = |config| launch(config).env("PGPASSWORD", "open-sesame").start();
    // A check that cannot log in still finds that the server is up.
    let proxy = launch(pool("user = 'stranger'"));
    let now = || {
        let target = proxy.admin.target("app", &addr);
        (target.state.to_string(), target.reason.unwrap_or_default())
    };
    let wait = |what: &str, state: &str, reason: &str| {
        wait_until(what, WAIT_TIMEOUT, || now() == (state.to_owned(), reason.to_owned()));
    };
    wait("an answer", "up", "");
    proxy.reload(pool("user = 'stranger', role = 'primary'"));
    wait("the stranger to be refused", "down", "probe-login");
    follow_the_example(addr);
    // From now on, with SCRAM.
    let rules = dir.path().join("data/pg_hba.conf");
    std::fs::write(
        &rules,
        "host all test 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n",
    )
    .unwrap();
    run_ok("psql", &psql(&direct, &["-c", "select pg_reload_conf()"]));
    let login = "user = 'probe', database = 'postgres', password = { env = 'PGPASSWORD' }";
    proxy.reload(pool(&format!("{login}, role = 'primary'")));
    wait("the primary to be recognised", "up", "");
    proxy.reload(pool(&format!("{login}, role = 'replica'")));
    wait("the primary to be refused", "down", "probe-wrong-role");
    proxy.reload(pool(&format!("{login}, role = 'primary'")));
    wait("the primary to be recognised again", "up", "");
    server.kill();
    wait("its end to be noticed", "down", "probe-refused");
}

#[test]
#[ignore = "needs initdb"]
fn of_two_primaries_only_one_gets_writes_and_a_warning_names_both() {
    let (dir, before) = match cluster() {
        Ok(cluster) => cluster,
        Err(reason) => skip!("{reason}"),
    };
    let data = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    run_ok("cp", &["-a", &data("data"), &data("other")]);
    let ports = [reserve_port(), reserve_port()];
    let [old, new] = ports.each_ref().map(|port| port.addr().to_string());
    let _promoted = Postgres::start(&dir, &before, &ports[1], "other", "new");
    let health = "health = { check = 'postgres', role = 'primary', user = 'test', \
                  database = 'postgres', interval = '1s', rise = 1, fall = 30 }";
    let proxy = start(Config::tcp().targets([&old, &new]).pool(health));
    // Among targets whose first probes pass, the first in the list is used.
    wait_until("both first probes", WAIT_TIMEOUT, || {
        [&old, &new].map(|one| proxy.admin.target("app", one).state.to_string()) == ["down", "up"]
    });
    let _returned = Postgres::start(&dir, &before, &ports[0], "data", "old");
    let event = proxy.admin.wait_event("the warning", |event| event.reason == "several-primaries");
    assert_eq!(event.target.as_ref(), Some(&new));
    let web = proxy.web().port().to_string();
    let who = || run_ok("psql", &psql(&web, &["-c", "show cluster_name"]));
    assert_eq!([(); 4].map(|()| who()), ["new"; 4]);
    let warning = format!("several targets claim to be the primary ({new}, {old})");
    assert!(proxy.wait_stderr(&warning, WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
    wait_until("the API to list both", WAIT_TIMEOUT, || {
        proxy.admin.pool("app").several_primaries == [&*new, &*old]
    });
}

/// With this primary as the only server, the pool for writes has a target, and that for reads has
/// none.
fn follow_the_example(primary: std::net::SocketAddr) {
    let example = include_str!("../../../../examples/database-roles.toml")
        .replace("1:5432", "1:0")
        .replace("1:5433", "2:0")
        .replace(
            r#"db1.internal:5432", "db2.internal:5432", "db3.internal:5432"#,
            &primary.to_string(),
        );
    let proxy = launch(example).start();
    wait_until("both roles to be known", WAIT_TIMEOUT, || {
        ["primary", "replicas"].map(|pool| proxy.admin.target(pool, &primary).state.to_string())
            == ["up", "down"]
    });
    let writes = proxy.listener_addr("writes").port().to_string();
    assert_eq!(run_ok("psql", &psql(&writes, &["-c", "select pg_is_in_recovery()"])).trim(), "f");
}

/// A server with TLS and these rules, and the users `probe`, `plain` and `mutual`.
fn with_rules(dir: &TempDir, before: &[&str], port: &ReservedPort, rules: &str) -> Postgres {
    write_certificates(dir);
    let key = dir.expand("{dir}/server.key");
    run_ok("chmod", &["600", &key]);
    if let Some(user) = before.get(2) {
        run_ok("chown", &[user, &key]);
    }
    let tls = "ssl = on\nssl_cert_file = '{dir}/server.pem'\nssl_key_file = '{dir}/server.key'\n\
               ssl_ca_file = '{dir}/ca.pem'\n";
    dir.write("data/postgresql.auto.conf", tls);
    dir.write("data/pg_hba.conf", &format!("host all test all trust\n{rules}"));
    let server = Postgres::start(dir, before, port, "data", "a");
    let users =
        format!("create user probe password '{PASSWORD}'; create user plain; create user mutual");
    run_ok("psql", &psql(&server.addr.port().to_string(), &["-c", &users]));
    server
}

#[test]
#[ignore = "needs initdb"]
fn postgres_probes_use_tls_and_log_nothing() {
    let (dir, before) = match cluster() {
        Ok(cluster) => cluster,
        Err(reason) => skip!("{reason}"),
    };
    let port = reserve_port();
    let rules = "hostnossl all plain all trust\nhostssl all plain all reject\n\
                 hostssl all mutual all trust clientcert=verify-ca\nhostssl all all all scram-sha-256\n";
    let server = with_rules(&dir, &before, &port, rules);
    let logged = server.peer.stderr().len();
    let quiet = [
        ("database = 'postgres'", "", ""),
        ("user = 'probe', RIGHT, database = 'postgres'", "", ""),
        ("user = 'probe', RIGHT, database = 'postgres', role = 'primary'", "", ""),
        ("user = 'probe', RIGHT, database = 'postgres', role = 'replica'", "probe-wrong-role", ""),
        ("user = 'probe', role = 'primary'", "probe-login", "none is configured"),
        ("ca = '{dir}/ca.pem', host = 'db.test'", "", ""),
    ];
    let proxy = assert_probes("postgres", server.addr, &dir, &quiet);
    // A later line shows that the log is complete.
    run("psql", &psql(&server.addr.port().to_string(), &["-c", "select last_line"]));
    server.peer.wait_stderr("last_line", WAIT_TIMEOUT).unwrap();
    let log = server.peer.stderr().split_off(logged);
    assert!(!log.contains("FATAL") && !log.contains("could not"), "{log}");
    drop(proxy);
    let mutual = "user = 'mutual', database = 'postgres', role = 'primary', \
                  certificate = '{dir}/client.pem', key = '{dir}/client.key'";
    let cases = [
        ("user = 'plain', database = 'postgres', role = 'primary'", "", ""),
        (mutual, "", ""),
        ("user = 'probe', WRONG", "", ""),
        ("user = 'probe', WRONG, role = 'primary'", "probe-login", "authentication failed"),
        ("user = 'probe', RIGHT, role = 'primary', tls = false", "probe-login", "no encryption"),
        ("ca = '{dir}/other.pem', host = 'db.test'", "tls-verify-failed", ""),
    ];
    assert_probes("postgres", server.addr, &dir, &cases);
}

#[test]
#[ignore = "needs initdb"]
fn pgbouncer_is_up_without_a_login_and_passes_on_the_role() {
    need!("pgbouncer");
    let (dir, before) = match cluster() {
        Ok(cluster) => cluster,
        Err(reason) => skip!("{reason}"),
    };
    let [port, front] = [reserve_port(), reserve_port()];
    let server = with_rules(&dir, &before, &port, "host all all all scram-sha-256\n");
    dir.write("users", &format!("\"probe\" \"{PASSWORD}\"\n"));
    let settings = format!(
        "[databases]\npostgres = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
         listen_port = {}\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {{dir}}/users\n",
        server.addr.port(),
        front.addr().port()
    );
    let file = dir.write("pgbouncer.ini", &settings).display().to_string();
    let pgbouncer = path_of("pgbouncer");
    let words = [&before[..], &[pgbouncer.as_str(), file.as_str()]].concat();
    let ready = ReadyCheck::Prints("process up".to_owned());
    let _pgbouncer = ExternalProcess::start(words[0], &words[1..], &ready);
    let cases = [
        ("tls = true", "", ""),
        ("database = 'postgres'", "", ""),
        ("user = 'probe', RIGHT, database = 'postgres', role = 'primary'", "", ""),
        ("user = 'probe', WRONG, database = 'postgres', role = 'primary'", "probe-login", ""),
        ("user = 'probe', RIGHT, role = 'primary'", "probe-login", "no such database"),
        ("ca = '{dir}/ca.pem'", "tls-handshake-failed", "does not offer TLS"),
    ];
    assert_probes("postgres", front.addr(), &dir, &cases);
}
