//! `[docker]` and `[kubernetes]`: the sources that contribute routes.

use std::fmt;
use std::sync::Arc;

use evenkeel_auth::Users;
use evenkeel_route::RouteConditions;
use evenkeel_types::TargetAddr;
use ipnet::IpNet;

use crate::{Action, Firewall, ForwardedTrust, Listener, Protocol, ProxyMode};
use evenkeel_policy::policies::guard::tables::basic_auth::read_users;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::address;
use evenkeel_schema::values::networks::NETWORK;

const LISTENER: ValueKind = ValueKind::Text { what: "the name of a listener", max: 64 };
const OBJECT: &str = "a namespace and a name, such as \"edge/public\"";
const MAX_NAME_BYTES: u64 = 253;

text_value!(ObjectName, ObjectName::read);

section! {
    /// Creates routes and pools from the labels of containers. Enabled by this table. See
    /// [Docker labels](../guides/docker.md).
    DOCKER: DockerKeys = "docker";
    pub struct Docker, read(reader);

    /// The address of Docker's or Podman's API.
    /// Why this default: Docker listens there.
    pub address: String = text("an address such as \"unix:/var/run/docker.sock\"", MAX_PATH_BYTES).or_text("unix:/var/run/docker.sock"),
        parse docker_address;
    /// The HTTP listeners that get the routes. Without this key, all but those that
    /// redirect every request, as that of `tls.redirect_from` does.
    pub listeners: Vec<String> = one_or_list(&LISTENER, MAX_ENTRIES);
    /// The network in which to reach containers that have no `evenkeel.network`. Without this key,
    /// the first one that Evenkeel shares.
    pub network: Option<String> = text("the name of a network", 255);
    /// Also read Traefik's labels, of containers with `traefik.enable=true`.
    /// Why this default: Those containers may be meant for a Traefik that still runs.
    pub traefik_labels: bool = flag(false);
    /// With `traefik_labels`: also serve the routers of containers without `traefik.enable`, like
    /// Traefik's `exposedByDefault`.
    /// Why this default: An image can bring its own labels.
    pub traefik_exposed_by_default: bool = flag(false);
    /// With `traefik_labels`: send `X-Forwarded-Port` to the targets of routers, as Traefik does.
    /// Why this default: An application that works without the header may build other URLs with it.
    pub traefik_forwarded_port: bool = flag(false);
    /// The names of Traefik's `serversTransport`s that have `insecureSkipVerify`, such as `"insecure@file"`.
    /// `"default"` stands for the services that name none. The certificates of their containers are not
    /// verified.
    pub traefik_skip_verify: Vec<String> = one_or_list(&ValueKind::Text { what: "a name such as \"default\"", max: 128 }, MAX_ENTRIES).privileged();
    /// Defines the middlewares that Traefik's labels call `NAME@file`. Each entry is written like a
    /// label after `traefik.http.middlewares.`: `"auth.basicauth.usersfile" = "users.txt"`. A name
    /// such as `auth@docker` replaces the definition in labels.
    traefik_middlewares: Map = map().privileged(),
        print |docker, out| out.pairs(DOCKER.traefik_middlewares, &docker.middlewares);

    /// Settings of Traefik that its routers depend on, each written as in its files, with dots:
    /// `"http.routers.nas.service" = "nas"`. See [Traefik's own settings](../guides/traefik.md#traefiks-own-settings).
    traefik_settings: Map = map().privileged(),
        print |docker, out| out.pairs(DOCKER.traefik_settings, &docker.settings);

    /// The entries of `traefik_settings`.
    pub settings: Vec<(String, String)> => read_traefik_settings(reader);
    /// The entries of `traefik_middlewares`.
    pub middlewares: Vec<(String, String)> => read_middlewares(reader);
    /// The files of users that those name, each with its name.
    pub users_files: Vec<(String, Arc<Users>)> => read_users_files(reader);
}

section! {
    /// Serves Ingresses and Gateways. Only the program `evenkeel-kubernetes` runs a configuration
    /// with this table. See [Kubernetes](../operations/kubernetes.md).
    KUBERNETES: KubernetesKeys = "kubernetes";
    pub struct Kubernetes, validate;

    pub ingress: Option<Ingress> = one();
    pub gateway_services: Option<GatewayServices> = one();
    /// Serve the Gateways of this GatewayClass.
    pub gateway_class: Option<String> = text("the name of a GatewayClass", MAX_NAME_BYTES);
    /// Serve only this Gateway, so that it has a process and an address of its own.
    pub gateway: Option<ObjectName> = form(OBJECT);
    /// The `proxy_protocol` of the listeners that are opened for Gateways, except those for UDP.
    /// Why this default: A client that may send a PROXY header can claim any address.
    pub proxy_protocol: ProxyMode = word().or_text("off");
    /// The addresses of the proxies whose headers these listeners trust. Required for `proxy_protocol`.
    pub trusted: Vec<IpNet> = one_or_list(&NETWORK, MAX_NETWORKS);
    /// The addresses of the proxies whose `X-Forwarded-For` the HTTP listeners that are opened for Gateways
    /// trust, as with `http.trust_forwarded`.
    pub trust_forwarded: Vec<IpNet> = one_or_list(&NETWORK, MAX_NETWORKS);
    /// The Service whose addresses are written to the status of Ingresses and Gateways.
    pub address_from: Option<ObjectName> = form(OBJECT);
    /// Further IP addresses or host names for that status. They replace the Service's cluster IP.
    pub addresses: Vec<String> = one_or_list(&ValueKind::Text { what: "an IP address or a host name", max: MAX_NAME_BYTES }, 16);
    /// The Lease whose holder writes status and Events. Without this key, `evenkeel` in the pod's
    /// namespace. Deployments that serve different classes need different Leases.
    pub lease: Option<ObjectName> = form(OBJECT);
    /// The namespaces to watch. Without this key, all.
    pub namespaces: Vec<String> = one_or_list(&ValueKind::Text { what: "a namespace", max: 63 }, MAX_ENTRIES);
    /// Prefer the endpoints that have a hint for this zone. Without this key, the zone of the node
    /// that the variable `NODE_NAME` names.
    pub zone: Option<String> = text("a zone such as \"eu-west-1a\"", 63);
    /// Forward to Services of type `ExternalName`.
    /// Why this default: Such a name can point at the admin API, or at another namespace.
    pub external_names: bool = flag(false);
    /// A kubeconfig file. Without this key, that of `KUBECONFIG` or the user, and otherwise the
    /// pod's service account, whose token is read again when it changes.
    pub kubeconfig: Option<String> = text("a file name", MAX_PATH_BYTES).privileged();
}

section! {
    /// Serves the Ingresses of one class. See [Ingress](../operations/ingress.md).
    INGRESS: IngressKeys = "kubernetes.ingress";
    pub struct Ingress, read(reader);

    /// The IngressClass. If it is marked as the default, Ingresses without a class are served too.
    /// Why this default: The Helm chart creates it.
    pub class: String = text("the name of an IngressClass", MAX_NAME_BYTES).or_text("evenkeel");
    /// The HTTP listeners that get the routes. Without this key, all but those that
    /// redirect every request, as that of `tls.redirect_from` does.
    pub listeners: Vec<String> = one_or_list(&LISTENER, MAX_ENTRIES);
    /// `nginx`: translate the annotations of ingress-nginx. `none`: translate none. In both cases,
    /// an Ingress with an untranslated annotation that may restrict access rejects its requests.
    /// Why this default: Most Ingresses were written for ingress-nginx.
    pub annotations: IngressAnnotations = word().or_text("nginx");
    /// Annotations of ingress-nginx, without their prefix, for each Ingress that does not have them
    /// itself, such as `{ allowlist-source-range = "10.0.0.0/8" }`. See
    /// [Defaults for all Ingresses](../operations/ingress.md#defaults-for-all-ingresses).
    pub default_annotations: Vec<(String, String)> = map(),
        read reader.texts(INGRESS.default_annotations, |name, _, value| Some((name.to_owned(), value.to_owned()))),
        print |ingress, out| out.pairs(INGRESS.default_annotations, &ingress.default_annotations);
    /// Annotations that are treated as absent, even if they restrict access. A name without a prefix
    /// is one of ingress-nginx, and a final `*` matches any suffix.
    pub ignored_annotations: Vec<String> = one_or_list(&ValueKind::Text { what: "the name of an annotation", max: MAX_NAME_BYTES }, MAX_ENTRIES);
    /// The `[firewall.NAME]` that checks the requests of an Ingress with `enable-modsecurity`. Without
    /// this key, such an Ingress rejects its requests.
    pub firewall: Option<String> = text("the name of a firewall", 64),
        read reader.item(INGRESS.firewall).and_then(|item| Some(Firewall::named(&item)?.name.to_string()));
    /// Hosts for which all namespaces may have Ingresses; `*` stands for every host. Any other host
    /// belongs to the namespace that names it first.
    pub shared_hosts: Vec<String> = one_or_list(&ValueKind::Text { what: "a host", max: MAX_NAME_BYTES }, MAX_CERTIFICATES);
    /// The TLS Secret for hosts that have none. Without this key, the listener's own certificates,
    /// or else a self-signed one if `annotations` is `nginx`.
    pub default_certificate: Option<ObjectName> = form(OBJECT);
    /// What happens to the addresses in the status of an Ingress, which external-dns publishes.
    /// `keep`: nothing. `add`: Evenkeel's are added to those of other controllers. `replace`: once
    /// Evenkeel has an address, all others are removed.
    /// Why this default: Two controllers that replace each other's addresses never stop writing.
    pub status: IngressStatus = word().or_text("add");
}

section! {
    /// Gives each Gateway an address of its own. Evenkeel creates a Service for it, with the namespace
    /// and the selector of `address_from`. Enabled by this table. See
    /// [Gateway API](../operations/gateway-api.md#an-address-for-each-gateway).
    GATEWAY_SERVICES: GatewayServicesKeys = "kubernetes.gateway_services";
    pub struct GatewayServices, read(reader);

    /// The `type` of these Services.
    /// Why this default: Clients outside the cluster can reach it.
    pub service_type: ServiceType = word().or_text("LoadBalancer");
    /// Their `externalTrafficPolicy`.
    /// Why this default: It keeps the addresses of clients.
    pub external_traffic_policy: TrafficPolicy = word().or_text("Local");
    /// Their annotations. These take precedence over a Gateway's `infrastructure.annotations`.
    pub annotations: Vec<(String, String)> = map(),
        read reader.texts(GATEWAY_SERVICES.annotations, |name, _, value| Some((name.to_owned(), value.to_owned()))),
        print |services, out| out.pairs(GATEWAY_SERVICES.annotations, &services.annotations);
}

keyword_enum! {
    /// How a Service is exposed.
    pub enum ServiceType {
        /// By a load balancer outside the cluster.
        LoadBalancer = "LoadBalancer",
        /// On a port of each node.
        NodePort = "NodePort",
        /// Only inside the cluster.
        ClusterIp = "ClusterIP",
    }
}

keyword_enum! {
    /// Which pods get the external traffic that arrives at a node.
    pub enum TrafficPolicy {
        /// Those on that node.
        Local = "Local",
        /// All.
        Cluster = "Cluster",
    }
}

keyword_enum! {
    /// Whose annotations an Ingress may have.
    pub enum IngressAnnotations {
        /// Those of ingress-nginx.
        Nginx = "nginx",
        /// None.
        None = "none",
    }
}

keyword_enum! {
    /// What happens to the addresses in the status of an Ingress.
    pub enum IngressStatus {
        /// They are not changed.
        Keep = "keep",
        /// Ours are added.
        Add = "add",
        /// Ours replace all others.
        Replace = "replace",
    }
}

impl Kubernetes {
    fn validate(&self, reader: &Reader<'_, KubernetesKeys>) {
        match (reader.has(KUBERNETES.trusted), self.proxy_protocol) {
            (true, ProxyMode::Off) => reader.conflict(
                KUBERNETES.trusted,
                "`trusted` has no effect without `proxy_protocol`",
                "add proxy_protocol = \"accept\" or \"require\", or remove `trusted`",
            ),
            (false, ProxyMode::Accept | ProxyMode::Require) => reader.conflict(
                KUBERNETES.proxy_protocol,
                "`proxy_protocol` needs `trusted`",
                "add trusted = [\"10.0.0.0/8\"] with the addresses of your proxies",
            ),
            _ => {}
        }

        if self.gateway_services.is_some() && !reader.has(KUBERNETES.address_from) {
            let message = "`gateway_services` needs `address_from`";
            reader.conflict(
                KUBERNETES.gateway_services,
                message,
                "name the Service that selects Evenkeel's pods",
            );
        }
    }
}

impl Docker {
    /// Where the daemon listens.
    pub fn daemon(&self) -> Option<TargetAddr> {
        address::target(&self.address).ok()
    }
}

impl Listener {
    /// Whether it believes the `X-Forwarded-*` headers of any peer.
    pub fn trusts_forwarded(&self) -> bool {
        self.http().is_some_and(|http| http.settings.trust_forwarded != ForwardedTrust::Off)
    }

    /// Whether the listener trusts proxies, and may choose a route by their `X-Forwarded-Proto`.
    pub fn routes_by_forwarded_scheme(&self) -> bool {
        if !self.trusts_forwarded() {
            return false;
        }

        for route in self.routes() {
            let names_header =
                route.when.headers.iter().any(|(name, _)| name == "x-forwarded-proto");
            // A constraint may test any header.
            if names_header || !route.when.constraints.is_empty() {
                return true;
            }
        }
        false
    }

    /// Whether the file makes it redirect every request, as `tls.redirect_from` does.
    pub fn only_redirects(&self) -> bool {
        let mut own = self.routes().iter().filter(|route| route.origin.is_none());
        let (Some(route), None) = (own.next(), own.next()) else { return false };
        matches!(route.action, Action::Redirect { .. }) && route.when == RouteConditions::default()
    }

    /// Whether it gets the routes of a source with these `listeners`.
    pub fn is_selected_by(&self, listeners: &[String]) -> bool {
        if listeners.is_empty() {
            self.protocol() == Protocol::Http && !self.only_redirects()
        } else {
            listeners.iter().any(|name| name == self.name.as_str())
        }
    }
}

/// A Kubernetes object, written as `namespace/name`. The namespace is empty for objects that have
/// none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectName {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl ObjectName {
    /// Does not check the names.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    fn read(text: &str) -> Result<Self, ValueError> {
        let parts = text.split_once('/').filter(|(outer, inner)| is_name(outer) && is_name(inner));
        parts.map(|(namespace, name)| Self::new(namespace, name)).ok_or_else(|| {
            let advice = "write one such as \"edge/public\"";
            ValueError::new(format!("{text:?} is not a namespace and a name"), advice)
        })
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.namespace.is_empty() {
            write!(f, "{}/", self.namespace)?;
        }
        f.write_str(&self.name)
    }
}

/// A port of a Kubernetes Service, written as `namespace/service:port`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ServicePort {
    /// The Service.
    pub service: ObjectName,
    /// The port's name or number.
    pub port: String,
}

impl ServicePort {
    pub(crate) fn read(text: &str) -> Result<Self, ValueError> {
        let parts = text.split_once(':').filter(|(_, port)| is_name(port));
        let parsed = parts.and_then(|(service, port)| {
            Some(Self { service: ObjectName::read(service).ok()?, port: port.to_owned() })
        });
        parsed.ok_or_else(|| {
            let advice = "write NAMESPACE/SERVICE:PORT, such as \"shop/api:http\"";
            ValueError::new(format!("{text:?} is not a port of a Service"), advice)
        })
    }
}

impl fmt::Display for ServicePort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.service, self.port)
    }
}

/// Reports the listeners that a source names, and that cannot take its routes.
pub(crate) fn check<'n>(
    position: &Position,
    names: impl Iterator<Item = &'n String>,
    cx: &ReadContext<'_>,
    listeners: &[NamedSection<'_, Listener>],
) {
    for name in names {
        let named = listeners.iter().find(|listener| listener.name == name);
        if named.is_none_or(|named| named.value.as_ref().is_some_and(|one| one.http().is_none())) {
            let advice = format!("add [listener.{name}] with protocol = \"http\"");
            cx.problem(position, format!("there is no HTTP listener {name:?}"), Some(advice));
        }
    }
}

/// Reads a table of texts. An entry that is no text, or has an invalid key, gets the `problem`.
fn read_entries(
    entries: Vec<(&str, Item<'_>)>,
    is_valid: fn(&str) -> bool,
    (problem, advice): (&str, &str),
) -> Vec<(String, String)> {
    let mut texts = Vec::new();

    for (key, item) in entries {
        if is_valid(key) && item.value.as_str().is_some() {
            texts.extend(item.text().map(|value| (key.to_owned(), value.to_owned())));
        } else {
            item.problem(format!("{key:?} {problem}"), Some(advice.into()));
        }
    }
    texts
}

fn read_middlewares(reader: &Reader<'_, DockerKeys>) -> Vec<(String, String)> {
    const ADVICE: &str = "write both sides in quotes: \"NAME.TYPE.OPTION\" = \"VALUE\"";

    let entries = reader.map(DOCKER.traefik_middlewares);
    read_entries(entries, |key| key.contains('.'), ("is not written like a label", ADVICE))
}

impl Docker {
    /// Whether `traefik_settings` can have this setting.
    #[doc(hidden)]
    pub fn is_traefik_setting(key: &str) -> bool {
        let key = key.to_ascii_lowercase();
        matches!(
            key.split('.').collect::<Vec<_>>()[..],
            [
                "http",
                "routers",
                _,
                "rule" | "rulesyntax" | "priority" | "entrypoints" | "middlewares" | "service"
            ] | ["http", "routers", _, "tls" | "observability", ..]
                | ["http", "services", _, _, ..]
                | ["tls", "options", _, ..]
                | ["entrypoints", _, "asdefault"]
                | ["entrypoints", _, "http", "middlewares" | "tls"]
                | ["providers", "docker", "defaultrule"]
        )
    }
}

fn read_traefik_settings(reader: &Reader<'_, DockerKeys>) -> Vec<(String, String)> {
    const ADVICE: &str = "write both sides in quotes; a key begins with `http.routers.`, \
        `http.services.` or `tls.options.`, or is `providers.docker.defaultRule`, \
        `entryPoints.NAME.asDefault`, `entryPoints.NAME.http.tls` or \
        `entryPoints.NAME.http.middlewares`; a dot in a name is written as %2E";

    let entries = reader.map(DOCKER.traefik_settings);
    read_entries(entries, Docker::is_traefik_setting, ("is not a supported setting", ADVICE))
}

fn read_users_files(reader: &Reader<'_, DockerKeys>) -> Vec<(String, Arc<Users>)> {
    let mut files = Vec::new();
    for (key, item) in reader.map(DOCKER.traefik_middlewares) {
        if key.to_ascii_lowercase().ends_with(".basicauth.usersfile")
            && let Some(file) = item.value.as_str()
            && let Some(users) = read_users(&item, file)
        {
            files.push((file.to_owned(), Arc::new(users)));
        }
    }
    files
}

fn is_name(text: &str) -> bool {
    let is_valid = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
    (1..=MAX_NAME_BYTES).contains(&(text.len() as u64)) && text.bytes().all(is_valid)
}

fn docker_address(text: &str) -> Result<String, ValueError> {
    address::target(text).map(|_| text.to_owned())
}
