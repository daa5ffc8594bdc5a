//! Describes the changes from one configuration to another in human-readable form.

mod routes;
mod secrets;

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use evenkeel_types::{ListenerName, PoolName, RouterName};

use crate::hidden_values::without_secrets;
use crate::restart::effective_config;
use crate::sections::pool::pools::POOL;
use crate::{
    Action, CertificateFiles, CertificateLocation, Config, Firewall, Issuer, Listener,
    LoginProvider, Pool, Route, Script, Target, TlsFiles,
};
use evenkeel_policy::route_keys::ROUTE;
use evenkeel_schema::entries::value_text;
use evenkeel_schema::entries::{Entry, TableEntries, Value};
use evenkeel_schema::values::address;
use evenkeel_schema::values::unsafe_chars::escape_unsafe_chars;

/// What a change is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeSubject {
    /// The process: keys outside listeners and pools.
    Process,
    /// A listener.
    Listener(ListenerName),
    /// A pool.
    Pool(PoolName),
    /// A virtual router.
    Router(RouterName),
}

/// One difference, as one line of text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// What it is about.
    pub subject: ChangeSubject,
    /// The change, for example `algorithm round-robin → maglev`.
    pub what: String,
    needs_restart: bool,
    is_of_content: bool,
    route: Option<Arc<str>>,
}

impl Change {
    /// The label of the listener's route that has changed, if the change is about one.
    pub fn route(&self) -> Option<&Arc<str>> {
        self.route.as_ref()
    }

    /// Whether only the content of a file has changed that a listener or a pool names, such as a
    /// password file. A rollback reads that file again, and so does not undo the change.
    pub fn is_of_content(&self) -> bool {
        self.is_of_content
    }

    /// Whether this change takes effect only after a restart.
    pub fn needs_restart(&self) -> bool {
        self.needs_restart
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.subject {
            ChangeSubject::Process => {}
            ChangeSubject::Listener(name) => write!(f, "listener {name}: ")?,
            ChangeSubject::Pool(name) => write!(f, "pool {name}: ")?,
            ChangeSubject::Router(name) => write!(f, "vrrp {name}: ")?,
        }
        f.write_str(&self.what)?;
        if self.needs_restart { f.write_str(" (needs a restart)") } else { Ok(()) }
    }
}

/// What changes from `old`, which is in force, to `new`: first the process, then listeners, pools
/// and virtual routers. Each group is in the order of `new`, followed by what was removed. Empty if
/// both mean the same.
pub fn diff(old: &Config, new: &Config) -> Vec<Change> {
    let mut changes = Changes { subject: ChangeSubject::Process, list: Vec::new() };
    changes.compare_tables(&old.tables(), &new.tables(), &effective_config(old, new).tables(), 0);
    changes.secrets(old, new);
    paired(&old.issuers, &new.issuers, |issuer| issuer.name.as_str(), |pair| changes.issuer(pair));
    paired(&old.scripts, &new.scripts, |script| script.name.as_str(), |pair| changes.script(pair));
    paired(&old.logins, &new.logins, |login| login.name.as_str(), |pair| changes.login(pair));
    paired(&old.firewalls, &new.firewalls, |own| own.name.as_str(), |pair| changes.firewall(pair));
    paired(&old.lists, &new.lists, |list| list.name.as_str(), |pair| changes.address_list(pair));
    let tls_files = |name: &ListenerName| old.tls_files_of(name).zip(new.tls_files_of(name));
    paired(
        &old.listeners,
        &new.listeners,
        |l| l.name.as_str(),
        |pair| match pair {
            (Some(old), Some(new)) => {
                changes.about(ChangeSubject::Listener(new.name.clone())).listener(
                    old,
                    new,
                    tls_files(&new.name),
                );
            }
            (None, Some(new)) => {
                changes.about(ChangeSubject::Listener(new.name.clone())).push(listener_line(new));
            }
            (Some(old), None) => {
                changes.about(ChangeSubject::Listener(old.name.clone())).push("removed");
            }
            (None, None) => {}
        },
    );
    paired(
        &old.pools,
        &new.pools,
        |p| p.name.as_str(),
        |pair| match pair {
            (Some(old), Some(new)) => {
                changes.about(ChangeSubject::Pool(new.name.clone())).pool(old, new);
            }
            (None, Some(new)) => {
                let plural = if new.targets.len() == 1 { "" } else { "s" };
                let line = format!("added with {} target{plural}", new.targets.len());
                changes.about(ChangeSubject::Pool(new.name.clone())).push(line);
            }
            (Some(old), None) => {
                changes.about(ChangeSubject::Pool(old.name.clone())).push("removed");
            }
            (None, None) => {}
        },
    );
    paired(
        &old.routers,
        &new.routers,
        |r| r.name.as_str(),
        |pair| match pair {
            (Some(old), Some(new)) => {
                let old = old.tables();
                let wanted = new.tables();
                changes
                    .about(ChangeSubject::Router(new.name.clone()))
                    .compare_tables(&old, &wanted, &wanted, 2);
            }
            (None, Some(new)) => {
                changes.about(ChangeSubject::Router(new.name.clone())).push("added");
            }
            (Some(old), None) => {
                changes.about(ChangeSubject::Router(old.name.clone())).push("removed");
            }
            (None, None) => {}
        },
    );
    changes.list
}

/// Calls `each` with the old and new item of every name: first those in `new`, then the removed
/// ones.
fn paired<'a, T>(
    old: &'a [Arc<T>],
    new: &'a [Arc<T>],
    name: impl Fn(&T) -> &str,
    mut each: impl FnMut((Option<&'a T>, Option<&'a T>)),
) {
    let mut left: HashMap<&str, &T> = old.iter().map(|item| (name(item), &**item)).collect();
    for item in new {
        each((left.remove(name(item)), Some(item)));
    }
    for item in old.iter().filter(|item| left.contains_key(name(item))) {
        each((Some(item), None));
    }
}

fn listener_line(listener: &Listener) -> String {
    let binds = listener.bind_texts();
    let to = listener.pool().map_or(String::new(), |pool| format!(" → pool {pool}"));
    let agent = listener.agent.as_ref().map(|agent| format!("agent of {}", agent.to.url));
    let bound = (!binds.is_empty()).then(|| format!("on {}", binds.join(", ")));
    let at = bound.into_iter().chain(agent).collect::<Vec<_>>().join(", ");
    format!("added: {} {at}{to}", listener.protocol().as_str())
}

struct Changes {
    subject: ChangeSubject,
    list: Vec<Change>,
}

impl Changes {
    fn about(&mut self, subject: ChangeSubject) -> &mut Self {
        self.subject = subject;
        self
    }

    fn push(&mut self, what: impl AsRef<str>) {
        self.add(what.as_ref(), false);
    }

    fn add(&mut self, what: &str, needs_restart: bool) {
        // A value may have several lines, but a change is one.
        self.list.push(Change {
            subject: self.subject.clone(),
            what: escape_unsafe_chars(what),
            route: None,
            needs_restart,
            is_of_content: false,
        });
    }

    fn push_content(&mut self, what: &str) {
        self.push(what);
        if let Some(change) = self.list.last_mut() {
            change.is_of_content = true;
        }
    }

    /// Reports secrets whose value changed although their source did not.
    fn secrets(&mut self, old: &Config, new: &Config) {
        secrets::of_docker(old, new).iter().for_each(|line| self.push(line));
        if let (Some(old), Some(new)) = (&old.cluster, &new.cluster)
            && old.keys != new.keys
        {
            match new.key_source {
                crate::ClusterKeySource::Certificates { .. } => {
                    self.push("cluster.tls certificates changed");
                }
                _ if old.key_source == new.key_source => {
                    self.push("cluster.key or cluster.other_key changed");
                }
                crate::ClusterKeySource::Secrets(..) => {}
            }
        }
        if old.admin.as_ref().map(|a| &a.token) != new.admin.as_ref().map(|a| &a.token)
            && old.admin.as_ref().map(|a| &a.token_from)
                == new.admin.as_ref().map(|a| &a.token_from)
        {
            self.push("admin.token changed");
        }
        if let (Some(old), Some(new)) = (&old.admin, &new.admin)
            && old.read_token != new.read_token
            && old.read_token_from == new.read_token_from
        {
            self.push("admin.read_token changed");
        }
        for (name, old, new) in [
            (
                "tracing",
                old.tracing.as_ref().map(|one| &one.collector),
                new.tracing.as_ref().map(|one| &one.collector),
            ),
            (
                "metrics",
                old.metrics.as_ref().map(|one| &one.collector),
                new.metrics.as_ref().map(|one| &one.collector),
            ),
        ] {
            let (Some(old), Some(new)) = (old, new) else { continue };
            if old.headers != new.headers && old.headers_from == new.headers_from {
                self.push(format!("{name}.headers changed"));
            }
            if let Some(line) = secrets::of_endpoint(name, &old.endpoint, &new.endpoint) {
                self.push(line);
            }
        }
        if let (Some(old), Some(new)) = (&old.notify, &new.notify)
            && secrets::of_notify(old) != secrets::of_notify(new)
        {
            self.push("notify: a URL, the token or a CA changed");
        }
        if let (Some(old), Some(new)) = (&old.fleet, &new.fleet)
            && old.password != new.password
            && old.password_from == new.password_from
        {
            self.push("fleet.password changed");
        }
        secrets::of_fleet_token(old, new).iter().for_each(|line| self.push(line));
        let table = if new.sync.is_some() { "sync" } else { "fleet" };
        let (Some(old), Some(new)) = (old.peer_sync(), new.peer_sync()) else { return };
        if old.key != new.key && old.secret_from == new.secret_from {
            self.push(format!("{table}.secret changed"));
        }
        if old.other_key != new.other_key && old.other_secret_from == new.other_secret_from {
            self.push(format!("{table}.other_secret changed"));
        }
    }

    fn issuer(&mut self, pair: (Option<&Issuer>, Option<&Issuer>)) {
        match pair {
            (Some(old), Some(new)) => {
                let before = self.list.len();
                let wanted = new.tables();
                self.compare_tables(&old.tables(), &wanted, &wanted, 0);
                if old != new && self.list.len() == before {
                    self.push(format!("issuer.{}: its secret or authorities changed", new.name));
                }
            }
            (None, Some(new)) => self.push(format!("issuer.{} added", new.name)),
            (Some(old), None) => self.push(format!("issuer.{} removed", old.name)),
            (None, None) => {}
        }
    }

    fn script(&mut self, pair: (Option<&Script>, Option<&Script>)) {
        match pair {
            (Some(old), Some(new)) => {
                let before = self.list.len();
                let wanted = new.tables();
                self.compare_tables(&old.tables(), &wanted, &wanted, 0);

                if old.code.program.texts().ne(new.code.program.texts()) {
                    self.push(format!("script.{}: its code changed", new.name));
                } else if old != new && self.list.len() == before {
                    self.push(format!("script.{}: its secret or a variable changed", new.name));
                }
            }
            (None, Some(new)) => self.push(format!("script.{} added", new.name)),
            (Some(old), None) => self.push(format!("script.{} removed", old.name)),
            (None, None) => {}
        }
    }

    fn address_list(&mut self, pair: (Option<&crate::AddressList>, Option<&crate::AddressList>)) {
        match pair {
            (Some(old), Some(new)) => {
                let wanted = new.tables();
                self.compare_tables(&old.tables(), &wanted, &wanted, 0);
            }
            (None, Some(new)) => self.push(format!("list.{} added", new.name)),
            (Some(old), None) => self.push(format!("list.{} removed", old.name)),
            (None, None) => {}
        }
    }

    fn login(&mut self, pair: (Option<&LoginProvider>, Option<&LoginProvider>)) {
        match pair {
            (Some(old), Some(new)) => {
                let before = self.list.len();
                let wanted = new.tables();
                self.compare_tables(&old.tables(), &wanted, &wanted, 0);

                if old != new && self.list.len() == before {
                    let what = match old.users == new.users {
                        true => "a secret or its authorities",
                        false => "its users",
                    };
                    self.push(format!("login.{}: {what} changed", new.name));
                }
            }
            (None, Some(new)) => self.push(format!("login.{} added", new.name)),
            (Some(old), None) => self.push(format!("login.{} removed", old.name)),
            (None, None) => {}
        }
    }

    fn firewall(&mut self, pair: (Option<&Firewall>, Option<&Firewall>)) {
        match pair {
            (Some(old), Some(new)) => {
                let wanted = new.tables();
                self.compare_tables(&old.tables(), &wanted, &wanted, 0);

                if old.key_from == new.key_from && old.key != new.key {
                    self.push(format!("firewall.{}.key changed", new.name));
                }
            }
            (None, Some(new)) => self.push(format!("firewall.{} added", new.name)),
            (Some(old), None) => self.push(format!("firewall.{} removed", old.name)),
            (None, None) => {}
        }
    }

    fn listener(&mut self, old: &Listener, new: &Listener, files: Option<(&TlsFiles, &TlsFiles)>) {
        let wanted = new.tables();
        self.compare_tables(&old.tables(), &wanted, &wanted, 2);
        if let Some((old, new)) = files {
            self.certificates(old, new);
        }
        if let (Some(old), Some(new)) = (&old.agent, &new.agent)
            && (&old.to.url, &old.to.token_from) == (&new.to.url, &new.to.token_from)
            && old.to != new.to
        {
            self.push("agent token or certificates changed");
        }
        if let (Some(old), Some(new)) = (old.tunnel(), new.tunnel())
            && old.token != new.token
            && old.token_from == new.token_from
        {
            self.push("tunnel.token changed");
        }
        secrets::of_listener(old, new).iter().for_each(|line| self.push_content(line));
        self.routes(old.routes(), new.routes());
    }

    /// Certificate files may have changed although their names did not.
    fn certificates(&mut self, old: &TlsFiles, new: &TlsFiles) {
        let of = |tls: &TlsFiles| -> HashMap<_, _> {
            tls.certificates
                .iter()
                .map(|file| (file.name.clone(), file.certificate.clone()))
                .collect()
        };
        let before = of(old);
        let after = of(new);
        // Files named one by one were already reported, as changes to the list of names.
        let is_named = |name: &str| {
            let mut places = old.settings.locations.iter().chain(&new.settings.locations);
            places.any(|table| matches!(table, CertificateLocation::Files(CertificateFiles { cert, .. }) if cert == name))
        };
        for file in new.certificates.iter().filter(|file| file.certificate.is_some()) {
            match before.get(&file.name) {
                Some(Some(was)) if Some(was) != file.certificate.as_ref() => {
                    self.push(format!("tls.certificates {} renewed", file.name));
                }
                None | Some(None) if !is_named(&file.name) => {
                    self.push(format!("tls.certificates {} found", file.name));
                }
                _ => {}
            }
        }
        for file in old
            .certificates
            .iter()
            .filter(|file| !after.contains_key(&file.name) && !is_named(&file.name))
        {
            self.push(format!("tls.certificates {} gone", file.name));
        }
        if let (Some((old, was)), Some((new, now))) = (old.clients(), new.clients())
            && (&old.ca, &old.crl, old.policy) == (&new.ca, &new.crl, new.policy)
            && was.authority != now.authority
        {
            self.push("tls.client_ca renewed");
        }
    }

    fn pool(&mut self, old: &Pool, new: &Pool) {
        // Printing every unchanged pool would slow down the reload of a large file.
        if old == new {
            return;
        }

        let wanted = new.tables();
        self.compare_tables(&old.tables(), &wanted, &wanted, 2);
        self.trust(old, new);
        secrets::of_pool(old, new).iter().for_each(|line| self.push_content(line));
        self.targets(&old.targets, &new.targets);
    }

    /// The trusted CAs, or our own client certificate, may have changed although the file names did
    /// not.
    fn trust(&mut self, old: &Pool, new: &Pool) {
        let (Some(old), Some(new)) = (&old.tls, &new.tls) else { return };
        let before = old.client.settings();
        let now = new.client.settings();
        if old.verify == new.verify
            && let Some(line) =
                secrets::renewed("tls", (&old.ca, &old.client), (&new.ca, &new.client))
        {
            self.push(line);
        }
        if old.certificate == new.certificate && before.certificate != now.certificate {
            self.push("tls.certificate renewed");
        }
    }

    /// Compares tables. `next` is what the running process can apply; whatever differs there from
    /// `new` needs a restart. `skip`: how many leading parts of a table's path the subject already
    /// names.
    fn compare_tables(
        &mut self,
        old: &[TableEntries],
        new: &[TableEntries],
        next: &[TableEntries],
        skip: usize,
    ) {
        for block in new {
            let table = block.path.get(skip..).unwrap_or_default().join(".");
            let next = find(next, block);
            match find(old, block) {
                Some(old) => self.compare_entries(&table, old, block, next.unwrap_or(old)),
                None => self.add(&format!("{table} added"), next.is_none()),
            }
        }
        for block in old.iter().filter(|block| find(new, block).is_none()) {
            let table = block.path.get(skip..).unwrap_or_default().join(".");
            self.add(&format!("{table} removed"), find(next, block).is_some());
        }
    }

    fn compare_entries(
        &mut self,
        table: &str,
        old: &TableEntries,
        new: &TableEntries,
        next: &TableEntries,
    ) {
        let entry = |block: &TableEntries, name: &str| {
            block.entries.iter().find(|entry| entry.key.name == name).cloned()
        };
        let gone = old.entries.iter().filter(|old| entry(new, old.key.name).is_none());
        // `passive = false` also removes the table `passive`, which is reported by itself.
        let compared =
            new.entries.iter().chain(gone).filter(|entry| entry.key.name != POOL.passive.name());
        for key in compared.map(|entry| entry.key) {
            let name = if table.is_empty() {
                key.name.to_owned()
            } else {
                format!("{table}.{}", key.name)
            };
            let keys: Vec<_> = new.path.iter().map(String::as_str).chain([key.name]).collect();
            match (entry(old, key.name), entry(new, key.name)) {
                (
                    Some(Entry { value: Value::List(old), .. }),
                    Some(Entry { value: Value::List(new), .. }),
                ) => {
                    let next = entry(next, key.name).map(|entry| entry.value);
                    let is_applied = matches!(next, Some(Value::List(next)) if next == new);
                    self.lists(&name, &keys, &old, &new, !is_applied);
                }
                // Its values include password hashes and tokens.
                (old, new) if name.ends_with("traefik_middlewares") => {
                    if old.map(|entry| entry.value) != new.map(|entry| entry.value) {
                        self.push(format!("{name} changed"));
                    }
                }
                // Defaults of a table appear and disappear with it.
                (Some(Entry { is_default: true, .. }), None)
                | (None, Some(Entry { is_default: true, .. })) => {}
                (old, new) => {
                    let value = |entry: Option<Entry>| entry.map(|entry| entry.value);
                    let old = value(old);
                    let new = value(new);
                    let next = value(entry(next, key.name));
                    if old != new {
                        let what = transition(&keys, old.as_ref(), new.as_ref(), "none");
                        self.add(&format!("{name} {what}"), next != new);
                    }
                }
            }
        }
    }

    fn lists(
        &mut self,
        name: &str,
        keys: &[&str],
        old: &[Value],
        new: &[Value],
        needs_restart: bool,
    ) {
        if old == new {
            return;
        }
        let before = self.list.len();
        for value in new.iter().filter(|value| !old.contains(value)) {
            self.add(&format!("{name} {} added", shown(keys, value)), needs_restart);
        }
        for value in old.iter().filter(|value| !new.contains(value)) {
            self.add(&format!("{name} {} removed", shown(keys, value)), needs_restart);
        }
        if self.list.len() == before {
            self.add(&format!("{name} reordered"), needs_restart);
        }
    }

    fn routes(&mut self, old: &[Arc<Route>], new: &[Arc<Route>]) {
        let before: HashMap<_, _> = old.iter().map(|route| (&route.label, route)).collect();
        let after: HashSet<_> = new.iter().map(|route| &route.label).collect();
        for route in new {
            let label = route.shown_label();
            let first = self.list.len();
            match before.get(&route.label) {
                None => self.push(format!("route {label} → {} added", behavior_text(route))),
                // Printing thousands of unchanged routes would take most of a reload's time.
                Some(old) if *old == route => {}
                Some(old) => self.route(old, route),
            }
            self.assign_to_route(first, route);
        }
        for route in old.iter().filter(|route| !after.contains(&route.label)) {
            self.push(format!("route {} removed", route.shown_label()));
            self.assign_to_route(self.list.len() - 1, route);
        }
        let stay = |all: &[Arc<Route>]| -> Vec<_> {
            let labels = all.iter().map(|route| Arc::clone(&route.label));
            labels.filter(|label| before.contains_key(label) && after.contains(label)).collect()
        };
        if stay(old) != stay(new) {
            self.push("routes reordered");
        }
    }

    /// Marks the changes from the index `first` on as changes of this route.
    fn assign_to_route(&mut self, first: usize, route: &Route) {
        for change in &mut self.list[first..] {
            change.route = Some(Arc::clone(&route.label));
        }
    }

    fn targets(&mut self, old: &[Target], new: &[Target]) {
        let known: HashMap<_, _> =
            old.iter().map(|target| (address::key(&target.address), target)).collect();
        let kept: HashSet<_> = new.iter().map(|target| address::key(&target.address)).collect();
        for target in new {
            match known.get(&address::key(&target.address)) {
                None => self.push(format!("target {}{} added", target.address, extras(target))),
                Some(old) => self.target(old, target),
            }
        }
        for target in old.iter().filter(|target| !kept.contains(&address::key(&target.address))) {
            self.push(format!("target {} removed", target.address));
        }
        let stay = |all: &[Target]| -> Vec<_> {
            let keys = all.iter().map(|target| address::key(&target.address));
            keys.filter(|key| known.contains_key(key) && kept.contains(key)).collect()
        };
        if stay(old) != stay(new) {
            self.push("targets reordered");
        }
    }

    fn target(&mut self, old: &Target, new: &Target) {
        let address = &new.address;
        if old.name != new.name {
            let [old, new] =
                [old, new].map(|of| of.name.as_ref().map_or("none", |name| name.as_str()));
            self.push(format!("target {address} name {old} → {new}"));
        }
        if old.labels != new.labels {
            self.push(format!("target {address} labels ({}) → ({})", old.labels, new.labels));
        }
        if old.weight != new.weight {
            self.push(format!(
                "target {address} weight {} → {}",
                old.weight.as_u16(),
                new.weight.as_u16()
            ));
        }
        if old.priority != new.priority {
            self.push(format!("target {address} priority {} → {}", old.priority, new.priority));
        }
        if old.max_connections != new.max_connections {
            let text = |limit: Option<u32>| {
                limit.map_or("unlimited".to_owned(), |limit| limit.to_string())
            };
            let old = text(old.max_connections);
            let new = text(new.max_connections);
            self.push(format!("target {address} max_connections {old} → {new}"));
        }
        if old.health_port != new.health_port {
            let [old, new] = [old, new].map(|target| {
                target.health_port.map_or("none".to_owned(), |port| port.to_string())
            });
            self.push(format!("target {address} health_port {old} → {new}"));
        }
    }
}

/// The block with the same path.
fn find<'b>(compare_tables: &'b [TableEntries], like: &TableEntries) -> Option<&'b TableEntries> {
    compare_tables.iter().find(|block| block.path == like.path)
}

fn extras(target: &Target) -> String {
    let mut text = target.name.as_ref().map_or_else(String::new, |name| format!(" ({name})"));
    if !target.labels.is_empty() {
        text.push_str(&format!(" ({})", target.labels));
    }
    if target.weight != evenkeel_types::Weight::ONE {
        text.push_str(&format!(" (weight {})", target.weight.as_u16()));
    }
    if target.priority != 0 {
        text.push_str(&format!(" (priority {})", target.priority));
    }
    text
}

/// The value at the path `keys`, without its secrets.
fn shown(keys: &[&str], value: &Value) -> String {
    match without_secrets(keys, value) {
        Value::Text(text) if !text.is_empty() && !text.contains(char::is_whitespace) => text,
        value => value_text(&value),
    }
}

/// `old → new` for two different values, or `changed` if they differ only in secrets. `absent` is
/// the word for no value.
fn transition(keys: &[&str], old: Option<&Value>, new: Option<&Value>, absent: &str) -> String {
    let [old, new] = [old, new].map(|value| value.map(|value| shown(keys, value)));
    if old == new {
        return "changed".to_owned();
    }

    format!("{} → {}", old.as_deref().unwrap_or(absent), new.as_deref().unwrap_or(absent))
}

/// A route in two texts for people: its conditions (`{}` for every request), and its action.
pub fn route_texts(route: &Route) -> (String, String) {
    (when_text(route), action_text(&route.action))
}

fn when_text(route: &Route) -> String {
    let block = route.table("");
    let when = block.entries.iter().find(|entry| entry.key.name == ROUTE.when.name());
    when.map_or(String::new(), entry_text)
}

/// The value of a route's key as TOML, without its secrets.
fn entry_text(entry: &Entry) -> String {
    value_text(&without_secrets(&[entry.key.name], &entry.value))
}

/// What a route does: its action, and its policies as they are written.
fn behavior_text(route: &Route) -> String {
    let actions = [
        ROUTE.name.name(),
        ROUTE.when.name(),
        ROUTE.pool.name(),
        ROUTE.split.name(),
        ROUTE.respond.name(),
        ROUTE.redirect.name(),
    ];
    let mut text = action_text(&route.action);
    let entries = route.table("").entries;
    for entry in
        entries.iter().filter(|entry| !entry.is_default && !actions.contains(&entry.key.name))
    {
        text.push_str(&format!(", {} {}", entry.key.name, entry_text(entry)));
    }
    text
}

fn action_text(action: &Action) -> String {
    match action {
        Action::Files => "static".to_owned(),
        Action::Reject(reason) => format!("reject with {reason}"),
        Action::Pool(pool) => format!("pool {pool}"),
        Action::Endpoint { pool, endpoint } => format!("pool {pool}:{endpoint}"),
        Action::Split { shares, .. } => {
            let share = |(pool, share): &(PoolName, u32)| format!("{pool} {share}");
            format!("split {}", shares.iter().map(share).collect::<Vec<_>>().join(", "))
        }
        Action::Respond { status, file: Some(file), .. } => format!("respond {status} with {file}"),
        Action::Respond { status, body, .. } if body.is_empty() => format!("respond {status}"),
        Action::Respond { status, body, .. } => format!("respond {status} {body:?}"),
        Action::Redirect { to, status } => format!("redirect {status} {to}"),
    }
}

#[cfg(test)]
mod tests;
