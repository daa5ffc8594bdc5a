//! Creates the pool for a port of a Service.

use evenkeel_config::contribution::{ContributedPool, object_name};
use evenkeel_config::key;

use crate::endpoints::Backend;
use crate::output::{Output, describe};

pub(crate) const ANNOTATION_PREFIX: &str = "evenkeel/";

/// The pool keys that the annotations of a Service may set. The others could reach beyond its
/// endpoints.
const ANNOTATED_KEYS: [&str; 15] = [
    key!("affinity"),
    key!("algorithm"),
    key!("breaker"),
    key!("connect_timeout"),
    key!("fail_open"),
    key!("fail_open_below_percent"),
    key!("health"),
    key!("keep_alive_timeout"),
    key!("limits"),
    key!("max_idle"),
    key!("passive"),
    key!("protocol"),
    key!("retry"),
    key!("send_proxy_protocol"),
    key!("slow_start"),
];

impl Output<'_> {
    /// Returns the name of the pool, which is created on first use. `variant` names the changes
    /// that `configure` makes, and is empty for none.
    ///
    /// The name depends on no route, so a pool keeps its state when routes change.
    pub(crate) fn service_pool(
        &mut self,
        backend: Backend<'_>,
        variant: &str,
        configure: impl FnOnce(ContributedPool) -> ContributedPool,
    ) -> String {
        let service = &backend.service.id;
        let separator = if variant.is_empty() { "" } else { "_" };
        let name = object_name(&format!(
            "{}_{}_{}{separator}{variant}",
            service.name.namespace, service.name.name, backend.number
        ));
        if !self.has_pool(&name) {
            let mut pool = self.annotated_pool(&name, backend);
            if backend.app_protocol() == "kubernetes.io/h2c" {
                pool = pool.set(key!("protocol"), "http2");
            }

            let targets = self.services.targets(backend);
            if targets.is_empty()
                && let Some(why) = self.services.why_empty(backend)
            {
                let message = format!("its port {} gets no traffic: {why}", backend.number);
                self.notice(service, "NoUsableEndpoints", message);
            }
            self.add_pool(&name, targets.iter().fold(configure(pool), ContributedPool::target));
        }
        name
    }

    /// If the annotations are invalid, none applies, so that the Service keeps its traffic.
    fn annotated_pool(&mut self, name: &str, backend: Backend<'_>) -> ContributedPool {
        let service = backend.service;
        let plain = ContributedPool::new(name).object(&service.id.to_string());
        let mut annotated = None;
        for (key, value) in &service.annotations {
            let Some(key) = key.strip_prefix(ANNOTATION_PREFIX) else { continue };
            if !ANNOTATED_KEYS.contains(&key.split('.').next().unwrap_or_default()) {
                self.notice(
                    &service.id,
                    "InvalidAnnotation",
                    format!(
                        "{ANNOTATION_PREFIX}{key} is ignored; a Service can set {}",
                        ANNOTATED_KEYS.join(", ")
                    ),
                );
                continue;
            }
            let pool = annotated.unwrap_or_else(|| plain.clone()).set_word(key, value);
            annotated = Some(if key == key!("affinity.by") && value == "cookie" {
                with_cookie_secret(pool, backend)
            } else {
                pool
            });
        }
        match annotated.map(|pool| pool.check().map(|()| pool)) {
            Some(Ok(pool)) => pool,
            Some(Err(rejection)) => {
                self.notice(
                    &service.id,
                    "InvalidAnnotation",
                    format!("its annotations are ignored: {}", describe(&rejection)),
                );
                plain
            }
            None => plain,
        }
    }
}

/// All replicas must accept each other's cookies. The UID of the Service is random, and only known
/// inside the cluster.
pub(crate) fn with_cookie_secret(pool: ContributedPool, backend: Backend<'_>) -> ContributedPool {
    let secret = format!("affinity-cookie-of-the-service-uid-{}", backend.service.uid);
    pool.set(key!("affinity.secret.file"), "cookie-secret").file("cookie-secret", secret)
}
