//! Helpers that observe the proxy from outside.

use evenkeel_testkit::TestCa;

use super::*;

impl Fixture {
    pub(super) fn start() -> Self {
        let backends = Backends::start();
        // Many reloads parse the authorities of the system, and the real list is long.
        let authorities = backends.tls.files.write("system.crt", &TestCa::new("System").pem());

        let launched = launch(backends.base())
            .env("SSL_CERT_FILE", authorities.to_str().unwrap())
            .env("MAC_KEY", "c2VjcmV0")
            .env("TOKEN", "sesame")
            .env("HEADERS", "a=b")
            .env("COOKIE_SECRET", "sesame-open-the-door-and-let-me-in")
            .admin_token("sesame");
        let proxy = launched.start();
        fs::write(proxy.dir().join("token"), "sesame\n").unwrap();
        fs::write(proxy.dir().join("headers"), "a=b\n").unwrap();
        fs::write(proxy.dir().join("cookie-secret"), "0123456789abcdef0123456789abcdef\n").unwrap();
        fs::write(proxy.dir().join("more.toml"), "[pool.included]\ntargets = []\n").unwrap();
        Self { proxy, backends }
    }

    /// The response to this request, if there is one.
    pub(super) fn request(&self, request: &str) -> Response {
        let mut client = Client::connect(self.proxy.web());
        client.send(request);
        client.try_response("GET").unwrap_or_default()
    }

    pub(super) fn get(&self, path: &str) -> Response {
        self.request(&evenkeel_testkit::get(path))
    }

    pub(super) fn file(&self, name: &str) -> String {
        fs::read_to_string(self.proxy.dir().join(name)).unwrap_or_default()
    }

    /// What a request adds to this file within a short time.
    pub(super) fn logged(&self, name: &str) -> String {
        let before = self.file(name).len();
        self.get("/");
        std::thread::sleep(2 * SETTLE_TIME);
        self.file(name).split_off(before)
    }

    /// A client that has sent this and nothing more.
    pub(super) fn begins(&self, request: &str) -> Client {
        let mut client = Client::connect(self.proxy.web());
        client.send(request);
        client
    }

    /// The origins that serve eight requests.
    pub(super) fn origins(&self) -> BTreeSet<String> {
        (0..8).map(|_| self.get("/").origin().to_owned()).collect()
    }

    /// The admin API's status for a client without a token.
    pub(super) fn status_without_token(&self, path: &str) -> u16 {
        self.proxy.admin.request_with("GET", path, &[("host", "localhost")], b"").status
    }

    /// The output of `ss` for the sockets of the listener `web` that are in this state.
    pub(super) fn sockets(&self, state: &str) -> String {
        let output = command("ss")
            .args(["-Htn", "state", state, "src", &self.proxy.web().to_string()])
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    }

    pub(super) fn has_pool(&self, name: &str) -> bool {
        self.proxy.admin.pools().iter().any(|pool| pool.name == name)
    }

    /// A header of the last request that reached the other pool, after one more request.
    pub(super) fn other_gets(&self, header: &str) -> Option<String> {
        self.get("/r");
        Some(self.backends.c.journal().last()?.header(header)?.to_owned())
    }

    /// Whether one of the targets has received such a request.
    pub(super) fn received_request(
        &self,
        is_it: impl Fn(&evenkeel_testkit::JournalEntry) -> bool,
    ) -> bool {
        [&self.backends.a, &self.backends.b]
            .iter()
            .any(|origin| origin.journal().entries().iter().any(&is_it))
    }

    pub(super) fn is_all_down(&self) -> bool {
        self.proxy.admin.targets("app").iter().all(|target| target.state == TargetState::Down)
    }

    /// Whether connections to targets are closed soon after their request.
    pub(super) fn keeps_no_connection(&self) -> bool {
        let targets = [&self.backends.a, &self.backends.b];
        // Connections that were kept before the reload keep their old timeout.
        targets.iter().for_each(|target| target.close_connections());
        self.get("/");
        std::thread::sleep(2 * SETTLE_TIME);
        targets.iter().all(|target| target.open_connections() == 0)
    }

    /// Whether a second client is rejected.
    pub(super) fn rejects_second_client(&self) -> bool {
        let db = self.proxy.listener_addr("db").into();
        // A client that is rejected at once may not even have connected.
        let both = [(); 2].map(|()| Stream::connect(&db, WAIT_TIMEOUT));
        both.into_iter().any(|stream| stream.map_or(true, |stream| ends_soon(stream.into())))
    }

    pub(super) fn run(&self, key: &str, trial: &KeyCase) {
        let admin = &self.proxy.admin;
        self.proxy.reload(&trial.before);
        let before = admin.config();
        if let ReloadEffect::Observable(seen) = &trial.effect {
            // Effects of the previous case may last for a moment.
            wait_until(&format!("{key} to show no effect yet"), WAIT_TIMEOUT, || !seen(self));
        }
        let plan = self.proxy.reload(&trial.after);
        let now = admin.config();
        let again = admin.reload();
        assert!(!plan.changes.is_empty(), "{key}: the change is not told");
        match &trial.effect {
            ReloadEffect::Restart => {
                let waits = |change: &String| change.ends_with("(needs a restart)");
                assert!(plan.needs_restart && plan.changes.iter().all(waits), "{key}: {plan:?}");
                assert_eq!(now, before, "{key}: what is shown is not in force");
                assert_eq!(again, plan, "{key}: it still needs a restart");
            }
            ReloadEffect::Observable(_) | ReloadEffect::Reported => {
                assert!(!plan.needs_restart, "{key}: {plan:?}");
                assert_ne!(now, before, "{key}: what is in force is not shown");
                assert_eq!(
                    (again.changes, again.needs_restart),
                    (Vec::new(), false),
                    "{key}: it is in force already"
                );
            }
        }
        if let ReloadEffect::Observable(seen) = &trial.effect {
            wait_until(&format!("{key} to take effect"), WAIT_TIMEOUT, || seen(self));
        }
    }
}
