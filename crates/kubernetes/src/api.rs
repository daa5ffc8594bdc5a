//! Access to the API server. Objects are JSON, so that one which cannot be read does not fail a list.

use std::error::Error;
use std::time::Duration;

use evenkeel_kubernetes_config::Kind;
use kube::api::{ApiResource, GroupVersionKind};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use tokio::runtime::{Builder, Runtime};

use crate::object_text::ObjectText;

/// For all requests but watches.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn runtime() -> Result<Runtime, String> {
    Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())
}

pub(crate) async fn client(kubeconfig: Option<&str>) -> Result<Client, String> {
    let config = match kubeconfig {
        Some(path) => {
            let file = Kubeconfig::read_from(path).map_err(|error| error.to_string())?;
            Config::from_custom_kubeconfig(file, &KubeConfigOptions::default())
                .await
                .map_err(|error| error.to_string())
        }
        None => Config::infer().await.map_err(|error| error.to_string()),
    };
    let config =
        config.map_err(|error| format!("there are no credentials for Kubernetes: {error}"))?;
    Client::try_from(config).map_err(|error| describe(&error))
}

pub(crate) fn objects(
    client: &Client,
    kind: Kind,
    version: &str,
    namespace: Option<&str>,
) -> Api<ObjectText> {
    let resource = ApiResource::from_gvk_with_plural(
        &GroupVersionKind::gvk(kind.group(), version, kind.name()),
        kind.plural(),
    );
    match namespace.filter(|_| kind.is_namespaced()) {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    }
}

/// Why a request has failed.
#[derive(Debug)]
pub(crate) struct RequestError {
    pub(crate) status: Option<u16>,
    pub(crate) message: String,
}

pub(crate) async fn request<T>(
    request: impl Future<Output = kube::Result<T>>,
) -> Result<T, RequestError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(result) => result
            .map_err(|error| RequestError { status: status_of(&error), message: describe(&error) }),
        Err(_) => Err(RequestError { status: None, message: "the request timed out".to_owned() }),
    }
}

pub(crate) fn status_of(error: &kube::Error) -> Option<u16> {
    if let kube::Error::Api(status) = error { Some(status.code) } else { None }
}

/// The message of the API server, or the innermost cause.
pub(crate) fn describe(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error {
        return status.message.clone();
    }
    let causes = std::iter::successors(Some(error as &dyn Error), |error| (*error).source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}
