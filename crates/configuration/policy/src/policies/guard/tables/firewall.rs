//! `[firewall.NAME]`: an application firewall, and the key `firewall`, with which routes use it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::{FirewallName, PoolName};

use super::on_error::OnFilterError;
use evenkeel_schema::diagnostics::suggest::nearest;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret::{self, Secret, SecretSource};

section! {
    /// An [application firewall](../guides/firewall.md), which checks the requests of the routes that
    /// name it in `firewall`.
    FIREWALL: FirewallKeys = "firewall.NAME";
    pub struct Firewall, read(reader, name: Option<FirewallName>), validate;

    /// The pool that the firewall is in. It has the same settings as any other.
    pub pool?: PoolName = text("the name of a pool", 64).required();
    /// `http`: the firewall gets a copy of the request. `crowdsec`: the protocol of CrowdSec's AppSec
    /// component.
    /// Why this default: Every firewall that runs in a web server understands it.
    pub protocol: FirewallProtocol = word().or_text("http");
    let (key, key_from) = secret::token(reader, FIREWALL.key, "APPSEC_KEY").unzip();
    /// For `crowdsec`: the API key of a bouncer.
    pub key as key_from: Option<SecretSource> = one(),
        read key_from;
    /// For `crowdsec`: the `path` of AppSec's acquisition.
    /// Why this default: It is CrowdSec's default.
    pub path: String = text("a path such as \"/appsec\"", MAX_URL_BYTES).or_text("/");
    /// The total timeout for the firewall's response, including its queue and retries.
    /// Why this default: A rule set can need a second for a large body on a busy machine.
    pub timeout: Duration = wait(seconds(5));
    /// How much of a request's body is held and [checked](firewall.md#bodies).
    /// Why this default: Forms and JSON are rarely larger, and nginx accepts this much by default.
    pub body_bytes: u32 = size(1 << 10, 16 << 20).or(1 << 20);
    /// What to do with a request if the firewall gives no valid response. `refuse`: reject it with
    /// `firewall-failed` (503). `pass`: forward it unchecked.
    /// Why this default: Overloading a firewall must not bypass it.
    pub on_error: OnFilterError = word().or_text("refuse");
    /// A path, optionally with a query, that the firewall must reject when `evenkeel check --live`
    /// asks for it.
    /// Why this default: The Core Rule Set and CrowdSec's virtual patches both have a rule for it.
    pub test_path: String = text("a path such as \"/.env\"", MAX_URL_BYTES).or_text("/.env");

    /// The table's name.
    pub name: FirewallName => name?;
    /// The value of `key`.
    pub key: Option<Secret> => key;
}

section! {
    /// Has an [application firewall](../guides/firewall.md) check each request. A request that it
    /// rejects gets `firewall-denied` (403).
    ROUTE_FIREWALL: RouteFirewallKeys = "listener.NAME.route.firewall", alone name;
    pub struct RouteFirewall, read(reader);

    /// The name of a `[firewall.NAME]`.
    name: Text = text("the name of a firewall", 64).required(),
        print |firewall, out| out.text(ROUTE_FIREWALL.name, &firewall.service.name);
    /// With `observe`, no request waits for the firewall or is rejected, and `evenkeel status` lists
    /// what would be rejected.
    /// Why this default: A guard that is configured should protect.
    pub mode: FirewallMode = word().or_text("enforce");
    /// What to do with a body that exceeds the firewall's `body_bytes`. `refuse`: reject it with
    /// `firewall-body-too-large` (413). `head`: check the request without its body, or with only the
    /// beginning of a multipart upload.
    /// Why this default: Otherwise padding would carry any content past the firewall.
    pub large_bodies: LargeBodies = word().or_text("refuse");

    let service = reader.required(ROUTE_FIREWALL.name).and_then(|item| Firewall::named(&item));
    /// The firewall that `name` stands for.
    pub service: Arc<Firewall> => service?;
}

keyword_enum! {
    /// How a firewall is asked about a request.
    pub enum FirewallProtocol {
        /// With a copy of the request.
        Http = "http",
        /// As a bouncer asks CrowdSec's AppSec component.
        Crowdsec = "crowdsec",
    }
}

keyword_enum! {
    /// Whether a route follows the verdicts of its firewall.
    pub enum FirewallMode {
        /// Requests wait for the verdict.
        Enforce = "enforce",
        /// Verdicts are only recorded.
        Observe = "observe",
    }
}

keyword_enum! {
    /// What to do with a body that is too large for the firewall.
    pub enum LargeBodies {
        /// Reject the request.
        Reject = "refuse",
        /// Check the request without its body.
        Head = "head",
    }
}

/// The firewalls that routes may name; `None` for an invalid one.
#[derive(Default)]
struct KnownFirewalls(RefCell<BTreeMap<String, Option<Arc<Firewall>>>>);

impl Firewall {
    /// Its table, to print or to compare.
    pub fn tables(&self) -> Vec<TableEntries> {
        TableEntries::all(&["firewall", self.name.as_str()], |out| self.print(out))
    }

    /// Lets the routes that are read from now on name these firewalls. Returns the valid ones.
    pub fn offer(cx: &ReadContext<'_>, all: Vec<NamedSection<'_, Self>>) -> Vec<Arc<Self>> {
        let all = all.into_iter().map(|table| (table.name.to_owned(), table.value.map(Arc::new)));
        let all: Vec<_> = all.collect();
        let valid = all.iter().filter_map(|(_, firewall)| firewall.clone()).collect();

        cx.shared::<KnownFirewalls>().0.replace(all.into_iter().collect());
        valid
    }

    /// Lets contributed routes name the firewalls of the configuration file.
    pub fn offer_to_contributions(cx: &ReadContext<'_>, all: &[Arc<Self>]) {
        let named = all.iter().map(|own| (own.name.to_string(), Some(Arc::clone(own))));
        cx.shared::<KnownFirewalls>().0.replace(named.collect());
    }

    /// The firewall that a value names. An unknown name is reported.
    pub fn named(item: &Item<'_>) -> Option<Arc<Self>> {
        let name = item.text()?;
        let known = item.cx.shared::<KnownFirewalls>();
        let known = known.0.borrow();
        if let Some(firewall) = known.get(name) {
            return firewall.clone();
        }

        let advice = match nearest(name, known.keys().map(String::as_str)) {
            Some(near) => format!("did you mean {near:?}?"),
            None => "add a table [firewall.NAME] to the configuration file".to_owned(),
        };
        item.problem(format!("there is no firewall {name:?}"), Some(advice));
        None
    }

    fn validate(&self, reader: &Reader<'_, FirewallKeys>) {
        let is_crowdsec = self.protocol == FirewallProtocol::Crowdsec;
        if is_crowdsec && !reader.has(FIREWALL.key) {
            let advice = "create one with `cscli bouncers add evenkeel`, and set `key.file`";
            reader.conflict(FIREWALL.protocol, "CrowdSec needs a `key`", advice);
        } else if !is_crowdsec && reader.has(FIREWALL.key) {
            let advice = "set protocol = \"crowdsec\", or remove `key`";
            reader.conflict(FIREWALL.key, "only CrowdSec takes a `key`", advice);
        }

        if !is_crowdsec && self.path != "/" {
            let advice = "set protocol = \"crowdsec\", or remove `path`";
            reader.conflict(FIREWALL.path, "only CrowdSec takes a `path`", advice);
        }

        for (key, path) in [(FIREWALL.path, &self.path), (FIREWALL.test_path, &self.test_path)] {
            if !path.starts_with('/') || !path.bytes().all(|byte| byte.is_ascii_graphic()) {
                let advice = "write it as in a request, with special characters as %XX";
                reader.conflict(key, format!("{path:?} is not a path"), advice);
            }
        }
    }
}

impl RouteFirewall {
    /// Whether the firewall's verdicts reject requests.
    pub fn is_enforced(&self) -> bool {
        self.mode == FirewallMode::Enforce
    }

    /// Whether requests are rejected while the firewall fails.
    pub fn fails_closed(&self) -> bool {
        self.is_enforced() && self.service.on_error == OnFilterError::Reject
    }
}
