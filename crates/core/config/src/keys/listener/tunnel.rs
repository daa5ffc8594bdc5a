//! `[listener.NAME.tunnel]` and `[listener.NAME.agent]`: the two ends of a tunnel.

use evenkeel_types::TargetName;

use crate::checked::Jwt;
use crate::keys::{Secret, ValueKind};
use crate::limits::{
    MAX_AGENT_CONNECTIONS, MAX_CONNECTIONS, MAX_ENDPOINT_BYTES, MAX_ENTRIES, MAX_PATH_BYTES,
    MAX_URL_BYTES,
};
use crate::schema::table::table;
use crate::schema::value_spec::*;

table! {
    /// Who may serve as an agent. Only with `protocol = "tunnel"`.
    TUNNEL: Tunnel = "listener.NAME.tunnel", alone token;

    /// If set, agents must send it as `Authorization: Bearer …`. Required unless `bind` is a
    /// loopback address or a unix socket, or `tokens`, `jwt`, `allow` or `tls.client_ca` (unless
    /// certificates are optional) restricts who may connect, because a connected agent receives
    /// your clients' requests.
    token: SubTable<Secret> = one();
    /// Static tokens, at most 1_000, of which an agent must send one. If `token` or `jwt` is set
    /// too, those tokens are accepted as well. An empty list by itself admits no agent.
    tokens: TableArray<StaticToken> = many();
    /// If set, an agent may only serve an endpoint if its client certificate has one of these
    /// alternative names (DNS or URI), with the name of that endpoint for `{endpoint}`. Needs
    /// `tls.client_ca`. Tokens are still required, if there are any.
    /// Why this default: Certificates issued for other purposes do not name endpoints.
    certificate_names: List = one_or_list(&ValueKind::CustomSyntax { what: "a name such as \"{endpoint}.agents.example.com\"" }, MAX_ENTRIES);
    /// Accept agents.
    /// Why this default: It is the listener's main purpose.
    agents: bool = flag(true);
    /// Accept clients that want a connection to an endpoint, such as `evenkeel forward` and
    /// `piko forward`. They need the same tokens as agents, and pass no route; to give them other
    /// tokens, use a further listener with `agents = false`.
    /// Why this default: These clients bypass routes and their access rules.
    forward: bool = flag(false);
    /// With `jwt`, reject signed tokens that do not list their endpoints (`piko.endpoints`), and so
    /// would be valid for all.
    /// Why this default: Piko accepts such tokens, too.
    require_endpoints: bool = flag(false);
    /// The most tunnels of agents from one IP address; further ones get 429. Without this key there
    /// is no limit, since all agents behind a NAT or another balancer have the same. Clients of
    /// `forward` count only towards the listener's limits.
    max_per_address: Option<u32> = count(1, MAX_CONNECTIONS);
    tenant: TableArray<Tenant> = many();
}

table! {
    /// A static token: set exactly one of `sha256`, `env` and `file`. The configuration never
    /// contains the token itself.
    STATIC_TOKEN: StaticToken = "listener.NAME.tunnel.tokens";

    /// Its hash, from `printf %s "$TOKEN" | sha256sum`. Unlike the token, that is printed with the
    /// configuration, so the token must be random.
    sha256: Text = form("64 hexadecimal digits");
    /// The environment variable that contains it.
    env: Text = text("the name of an environment variable", 256);
    /// The file that contains it; surrounding white space is ignored.
    file: Text = text("a file name", MAX_PATH_BYTES);
    /// The endpoints that the token is valid for. A trailing `*` matches any suffix. Without this
    /// key, all.
    endpoints: List = one_or_list(&ValueKind::CustomSyntax { what: "a name such as \"shop\" or \"acme-*\"" }, MAX_ENTRIES);
}

table! {
    /// A party that signs tokens for its own agents. Agents without a tenant are rejected, unless
    /// the listener has `jwt`, `tunnel.token` or `tunnel.tokens` for them.
    TENANT: Tenant = "listener.NAME.tunnel.tenant";

    /// What its agents send in `x-piko-tenant-id`.
    id: Text = text("a name such as \"acme\"", 64).required();
    /// The endpoints that belong to the tenant, regardless of its tokens' claims. A trailing `*`
    /// matches any suffix.
    endpoints: List = one_or_list(&ValueKind::CustomSyntax { what: "a name such as \"shop\" or \"acme-*\"" }, MAX_ENTRIES).required();
    /// Its keys, and what its tokens must say, as for the listener.
    jwt: std::sync::Arc<Jwt> = one().required();
}

table! {
    /// Serves the clients of another balancer, through connections that this process opens: for
    /// example from behind a NAT. They come as if they had connected to this listener. Only with
    /// `protocol = "http"`, `"tcp"` or `"udp"`. If the listener has no routes, and its pool has
    /// `health`, the agent withdraws while no target is up.
    AGENT: Agent = "listener.NAME.agent", alone connect;

    /// The URL of the other balancer's listener with `protocol = "tunnel"`, or of a Piko server's
    /// upstream port. It has a path if a proxy publishes the listener under one, and strips it.
    connect: Text = text("a URL such as \"https://lb.example.com:8001\"", MAX_URL_BYTES).required();
    /// The name under which clients find this service there. Without this key, the name of the
    /// listener.
    endpoint: Text = text("a name such as \"shop\"", MAX_ENDPOINT_BYTES);
    /// Sent as `Authorization: Bearer …`. A `file` is read every second, and a new token in it is
    /// used without a reload.
    token: SubTable<Secret> = one();
    /// `https://`: files with the certificates of trusted authorities. Without this key, those that
    /// the system trusts.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES);
    /// `https://`: a file with a client certificate, for a balancer that requests one.
    certificate: Text = text("a file name", MAX_PATH_BYTES);
    /// The file with its private key, if that is not in the same one.
    key: Text = text("a file name", MAX_PATH_BYTES);
    /// The tenant whose keys signed the token, if the balancer has tenants.
    tenant: Text = text("a name such as \"acme\"", 64);
    /// Connect through this HTTP proxy, with CONNECT.
    proxy: Text = text("a URL such as \"http://proxy.example.com:3128\"", MAX_URL_BYTES);
    /// `USER:PASSWORD` for that proxy.
    proxy_credentials: SubTable<Secret> = one();
    /// Shown beside the agent's ID at the other balancer. Without this key, the host name of this
    /// machine.
    name: TargetName = form("a name such as \"laptop\"");
    /// Its weight as a target, relative to other agents of the endpoint.
    /// Why this default: The agents of an endpoint are usually alike.
    weight: u16 = count(1, 1000).or(1);
    /// How many connections to keep open. A cluster moves them to different nodes, so that one of
    /// them can fail.
    /// Why this default: If one connection or its node fails, the other continues to serve.
    connections: u16 = count(1, MAX_AGENT_CONNECTIONS).or(2);
}
