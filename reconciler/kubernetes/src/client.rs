//! Connects to the API server, and describes its errors without secrets.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use kube::api::{Api, ApiResource, DynamicObject};
use kube::config::{Kubeconfig, KubeconfigError};
use kube::{Client, Config, Resource};

/// The server ends each watch after this time. The next request then shows whether the server is
/// still there, and still accepts the credentials.
pub(crate) const WATCH_SECONDS: u32 = 10;
/// A connection that is silent for longer than a watch lasts is dead.
const SILENCE: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects with the ServiceAccount of this pod.
pub(crate) fn in_pod() -> Result<Client, String> {
    let config = Config::incluster().map_err(|error| {
        format!("no ServiceAccount ({error}); outside of a pod, set `kubernetes.kubeconfig`")
    })?;
    connect(config)
}

/// Connects with a kubeconfig. `None` means the one that kubectl uses.
pub(crate) async fn with_kubeconfig(path: Option<&Path>) -> Result<Client, String> {
    let file = match path {
        Some(path) => Kubeconfig::read_from(path).map_err(unusable)?,
        None => Kubeconfig::read().map_err(unusable)?,
    };
    let config = Config::from_custom_kubeconfig(file, &Default::default()).await;
    connect(config.map_err(unusable)?)
}

fn connect(mut config: Config) -> Result<Client, String> {
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.read_timeout = Some(SILENCE);
    config.write_timeout = Some(SILENCE);
    // `https_proxy` is meant for git, and kube would use it in spite of `no_proxy`.
    config.proxy_url = None;
    Client::try_from(config).map_err(|error| describe(&error))
}

fn unusable(error: KubeconfigError) -> String {
    match error {
        // The parser's message may quote a token.
        KubeconfigError::Parse(_) => {
            "the kubeconfig is malformed; check it with `kubectl config view`".to_owned()
        }
        KubeconfigError::ReadConfig(error, path) => {
            format!("cannot read {}: {error}", path.display())
        }
        error => format!("the kubeconfig is unusable: {error}"),
    }
}

/// The objects of a kind in all namespaces. Untyped objects keep the binary small.
pub(crate) fn all<K: Resource<DynamicType = ()>>(client: &Client) -> Api<DynamicObject> {
    Api::all_with(client.clone(), &ApiResource::erase::<K>(&()))
}

/// The objects of a kind in one namespace.
pub(crate) fn within<K: Resource<DynamicType = ()>>(
    client: &Client,
    namespace: &str,
) -> Api<DynamicObject> {
    Api::namespaced_with(client.clone(), namespace, &ApiResource::erase::<K>(&()))
}

/// Whether somebody else has changed or created the object first.
pub(crate) fn is_conflict(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 409)
}

/// An error as a sentence for the status.
pub(crate) fn describe(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if status.code == 401 => {
            "the API server refuses the credentials (401 Unauthorized)".to_owned()
        }
        kube::Error::Api(status) => {
            format!("the API server responds with {}: {}", status.code, status.message)
        }
        _ => {
            let mut cause: &(dyn Error + 'static) = error;
            while let Some(source) = cause.source() {
                // These errors may contain the output of a credential plugin.
                if source.is::<kube::client::AuthError>() {
                    return "cannot get credentials from the token file or plugin".to_owned();
                }
                cause = source;
            }
            format!("the request to the API server failed: {cause}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_kubeconfig_reveals_no_token() {
        let error = Kubeconfig::from_yaml("users: [{name: a, user: s3cret}]").unwrap_err();
        assert!(error.to_string().contains("s3cret"));
        assert!(!unusable(error).contains("s3cret"));
    }
}
