//! `[fleet]`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_tls::{Certificate, ClientTlsConfig, TlsClient};
use evenkeel_types::{BindAddr, TargetAddr};

use super::affinity_sync::{self, AffinitySyncConfig};
use super::node::advertised;
use crate::sections::pool::tls_files;
use crate::{CertificateFiles, ServiceUrl};
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret::{self, Secret, SecretSource};
use evenkeel_schema::values::service_url::service_url_without_token;

/// The longest time for which a first node may be observed. An API request may wait for it.
pub const MAX_FLEET_TRIAL: Duration = Duration::from_secs(90);

const DEFAULT_PEER_PORT: u16 = 9910;

const MEMBER: ValueKind = ValueKind::Text { what: "a URL", max: MAX_URL_BYTES };
const PATH: ValueKind = ValueKind::Text { what: "a file or a folder", max: MAX_PATH_BYTES };
const VARIABLE: ValueKind =
    ValueKind::Text { what: "the name of an environment variable", max: 256 };

section! {
    /// Makes this process a node of a [fleet](../guides/fleet.md), whose nodes share one
    /// configuration. Set one of `etcd` and `url`. Adding or removing this table needs a restart or
    /// an upgrade.
    FLEET: FleetKeys = "fleet", alone etcd;
    pub struct Fleet, read(reader);

    /// The members of an etcd cluster, such as `"https://10.0.0.1:2379"`.
    etcd: List = one_or_list(&MEMBER, MAX_ENTRIES),
        print |fleet, out| out.texts(FLEET.etcd, fleet.members().iter().map(|member| &member.url));
    /// An `https://` URL that has the shared configuration. The nodes only read it.
    url: Text = text("a URL", MAX_URL_BYTES),
        print |fleet, out| fleet.url().iter().for_each(|url| out.text(FLEET.url, &url.url));
    /// The name of the fleet. Its keys in etcd begin with `/evenkeel/NAME/`.
    /// Why this default: Most etcd clusters serve one fleet.
    pub name: String = text("a name", 64).or_text("default").needs_restart(),
        parse parse_name;
    /// The name of this node, which must be unique in the fleet. Without this key, `cluster.node`, or
    /// else the host name.
    pub node: Option<String> = text("a name", 64).needs_restart(),
        parse parse_name;
    let peer_channel = peer_channel(reader);
    /// A secret of at least 32 characters that all nodes have, and that never enters etcd. With it,
    /// the nodes connect to each other, and [share](../operations/shared-state.md) certificates,
    /// limits, bans, purges and affinity. It takes the place of `[sync]`.
    pub secret as secret_from: Option<SecretSource> = one(),
        read peer_channel.as_ref().map(|channel| channel.secret_from.clone());
    /// A further secret that other nodes may use, while `secret` is being
    /// [replaced](../guides/fleet.md#replace-the-secret).
    pub other_secret as other_secret_from: Option<SecretSource> = one(),
        read peer_channel.as_ref().and_then(|channel| channel.other_secret_from.clone());
    /// With `secret`: where the other nodes connect, by TCP. Without this key, `":9910"`.
    bind: CustomSyntax = form("an address such as \":9910\""),
        print |fleet, out| fleet.peer_channel.iter().for_each(|channel| out.text(FLEET.bind, &channel.bind));
    /// With `secret`: the IP address and port at which other nodes reach this one. Without this key,
    /// those of `bind`; if that has no IP address, the one that this machine uses towards etcd or its
    /// default route.
    pub advertise: Option<SocketAddr> = form("an address such as \"10.0.0.1:9910\""),
        parse advertised;
    /// The files, folders and unix sockets that the shared configuration may name, written as they
    /// are there. A folder includes everything in it.
    pub files: Vec<String> = one_or_list(&PATH, MAX_ENTRIES).privileged();
    /// The environment variables that the shared configuration may use.
    pub env: Vec<String> = one_or_list(&VARIABLE, MAX_ENTRIES).privileged();
    /// Whether the shared configuration may use `php` and `fastcgi`.
    /// Why this default: They make php-fpm run any script that it can read.
    pub php: bool = flag(false);
    /// How long the first node serves a new configuration before the others get it.
    /// Why this default: At ten requests per second, it shows a change that fails every tenth one.
    pub trial: Duration = time(Duration::ZERO, MAX_FLEET_TRIAL, seconds(10));
    /// How often `url` is read.
    /// Why this default: A change is rarely more urgent, and 100 nodes send ten requests per second.
    pub interval: Duration = time(Duration::from_millis(100), seconds(3600), seconds(10));
    /// `https://`: files with the certificates of trusted authorities. Without this key, those that
    /// the system trusts.
    pub ca: Vec<String> = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).privileged();
    /// `https://`: the client certificate of this node.
    certificate: CustomSyntax = form("a file with a certificate").privileged(),
        print |fleet, out| fleet.certificate.iter().for_each(|files| out.text(FLEET.certificate, &files.cert));
    /// The private key of `certificate`, unless that file has it.
    key: CustomSyntax = form("a file with a private key").privileged(),
        print |fleet, out| fleet.certificate.iter().flat_map(|files| &files.key).for_each(|key| out.text(FLEET.key, key));
    /// The user in etcd. It needs a role that may read and write the keys of the fleet.
    pub user: Option<String> = text("the name of a user", 256);
    let (password, password_from) = secret::read(reader, FLEET.password, "ETCD_PASSWORD", secret::password).unzip();
    /// The password of `user`.
    pub password as password_from: Option<SecretSource> = one(),
        read password_from;
    let (token, token_from) = secret::token(reader, FLEET.token, "FLEET_TOKEN").unzip();
    /// A bearer token for `url`.
    pub token as token_from: Option<SecretSource> = one(),
        read token_from;

    let (certificate, own) = tls_files::certificate(reader, FLEET.certificate, FLEET.key).unzip();
    let source = source(reader, own.flatten().as_ref(), token);
    /// Where the shared configuration is.
    pub source: FleetSource => source?;
    /// The settings that `secret` stands for. The peers are found in etcd, so none is listed.
    pub peer_channel: Option<Arc<AffinitySyncConfig>> => peer_channel;
    /// The files of the client certificate.
    pub certificate: Option<CertificateFiles> => certificate;
    /// The password of `user`.
    pub password: Option<Secret> => password;
}

/// Where a fleet has its shared configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FleetSource {
    /// The members of an etcd cluster; at least one.
    Etcd(Vec<ServiceUrl>),
    /// A URL that is only read.
    Url(Box<ServiceUrl>),
}

impl Fleet {
    /// The members of etcd; empty with a URL.
    pub fn members(&self) -> &[ServiceUrl] {
        match &self.source {
            FleetSource::Etcd(members) => members,
            FleetSource::Url(_) => &[],
        }
    }

    /// `None` with etcd.
    pub fn url(&self) -> Option<&ServiceUrl> {
        match &self.source {
            FleetSource::Etcd(_) => None,
            FleetSource::Url(url) => Some(url),
        }
    }
}

/// A name is part of keys in etcd, and of a file name.
fn parse_name(text: &str) -> Result<String, ValueError> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if text.is_empty() || !text.bytes().all(is_plain) {
        let advice = "use only letters, digits, '.', '_' and '-'";
        return Err(ValueError::new(format!("{text:?} is not a name"), advice));
    }
    Ok(text.to_owned())
}

fn peer_channel(reader: &Reader<'_, FleetKeys>) -> Option<Arc<AffinitySyncConfig>> {
    if !reader.has(FLEET.secret) {
        if reader.has(FLEET.other_secret) {
            let message = "`other_secret` is not used without `secret`";
            reader.conflict(FLEET.other_secret, message, "rename it to `secret`");
        }
        if reader.has(FLEET.bind) || reader.has(FLEET.advertise) {
            let message = "`bind` and `advertise` are not used without `secret`";
            reader.conflict(FLEET.bind, message, "add `secret.file`, or remove them");
        }
        return None;
    }
    if reader.has(FLEET.url) {
        let message = "with `url`, the nodes cannot find each other";
        reader.conflict(FLEET.secret, message, "list them in [sync] instead");
    }

    let bind = match reader.item(FLEET.bind) {
        Some(item) => item.read(affinity_sync::bind)?,
        None => BindAddr::Any(DEFAULT_PEER_PORT),
    };
    reader.cx.reserve(&bind, "[fleet]", Some(reader.key_position(FLEET.bind)));

    let [own, other] = [FLEET.secret, FLEET.other_secret].map(|key| {
        secret::read(reader, key, "EVENKEEL_FLEET_SECRET", affinity_sync::checked_secret)
    });
    let (own, secret_from) = own?;
    let (other, other_secret_from) = other.unzip();

    Some(Arc::new(AffinitySyncConfig {
        bind,
        peers: Vec::new(),
        secret_from,
        other_secret_from,
        key: affinity_sync::token_key(&own),
        other_key: other.as_deref().map(affinity_sync::token_key),
        channel_keys: affinity_sync::tls_keys(&own, other.as_deref())?,
    }))
}

fn source(
    reader: &Reader<'_, FleetKeys>,
    certificate: Option<&Certificate>,
    token: Option<Secret>,
) -> Option<FleetSource> {
    if reader.has(FLEET.user) != reader.has(FLEET.password) {
        reader.conflict(FLEET.user, "`user` and `password` belong together", "set both");
    }

    let members = reader.entries(FLEET.etcd);
    match reader.item(FLEET.url) {
        Some(item) if members.is_empty() => {
            if reader.has(FLEET.user) {
                reader.conflict(FLEET.user, "`user` is only for etcd", "write `token` for a URL");
            }
            let url = read_url(reader, &item, certificate)?;
            if url.tls.is_none() && !is_loopback(&url.address) {
                let message = "without TLS, anyone on the way could replace the configuration";
                item.problem(message, Some("write https://".to_owned()));
            }
            Some(FleetSource::Url(Box::new(ServiceUrl { token, ..url })))
        }
        None if !members.is_empty() => {
            if reader.has(FLEET.token) {
                let advice = "write `user` and `password` for etcd";
                reader.conflict(FLEET.token, "`token` is only for `url`", advice);
            }
            let all: Vec<_> =
                members.iter().map(|item| member(reader, item, certificate)).collect();
            all.into_iter().collect::<Option<_>>().map(FleetSource::Etcd)
        }
        _ => {
            let advice = "write one of them, such as etcd = [\"https://10.0.0.1:2379\"]";
            reader.conflict(FLEET.url, "[fleet] needs either `etcd` or `url`", advice);
            None
        }
    }
}

fn member(
    reader: &Reader<'_, FleetKeys>,
    item: &Item<'_>,
    certificate: Option<&Certificate>,
) -> Option<ServiceUrl> {
    let url = read_url(reader, item, certificate)?;
    if url.path != "/" {
        let advice = "remove it; `name` chooses the keys".to_owned();
        item.problem("the URL of a member has no path", Some(advice));
    }
    if url.tls.is_none() && !is_loopback(&url.address) {
        let message = "without TLS, anyone on the way can read and replace the configuration";
        item.cx.hint(&item.position, message, "write https://");
    }
    Some(url)
}

fn read_url(
    reader: &Reader<'_, FleetKeys>,
    item: &Item<'_>,
    certificate: Option<&Certificate>,
) -> Option<ServiceUrl> {
    let mut url = service_url_without_token(reader, FLEET.ca, item)?;
    match &mut url.tls {
        Some(tls) => {
            let certificate = certificate.cloned();
            let settings = ClientTlsConfig { certificate, ..tls.client.settings().clone() };
            tls.client = TlsClient::new(settings).ok()?;
        }
        None if reader.has(FLEET.ca) || reader.has(FLEET.certificate) => {
            let message = "`ca` and `certificate` are not used without TLS";
            item.problem(message, Some("write https://".to_owned()));
        }
        None => {}
    }
    Some(url)
}

fn is_loopback(address: &TargetAddr) -> bool {
    match address {
        TargetAddr::Ip(address) => address.ip().is_loopback(),
        TargetAddr::Name { host, .. } => &**host == "localhost",
        _ => false,
    }
}
