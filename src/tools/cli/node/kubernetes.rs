//! The Kubernetes API client with which the Helm chart's hooks read and change their StatefulSet
//! and its pods.

use purlin_pipelines::http_client;
use serde_json::{Value, json};
use std::fmt;
use std::path::Path;
use std::time::Duration;

/// The timeout of a request. It is short, because an API server that does not respond delays every
/// stop of a pod by this long.
const API_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// How many attempts are made to restore an object's `managedFields`.
const OWNER_RESTORE_TRIES_MAX: usize = 5;
const OWNER_RESTORE_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) enum ApiError {
    /// The token has expired, the chart grants no such right, or the chart is being uninstalled.
    /// The value is the HTTP status.
    Denied(u16),
    Other(String),
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Denied(status) => {
                write!(f, "the API server denies the request with status {status}")
            }
            Self::Other(cause) => f.write_str(cause),
        }
    }
}

/// A StatefulSet. One that is deleted counts as having no replicas.
#[derive(Debug)]
pub(super) struct StatefulSet {
    pub(super) replicas: u64,
    /// The revision of new pods. `None` until the controller has seen the latest change.
    pub(super) revision: Option<String>,
    /// Pods below this ordinal keep their revision, also when they are created again.
    pub(super) partition: u64,
    /// Whether the update strategy is `OnDelete`: a pod gets the new revision only when someone
    /// deletes it.
    pub(super) is_on_delete: bool,
    /// How many pods have been ready for `minReadySeconds`.
    pub(super) available: u64,
    /// The object's generation, which grows with each change of its specification.
    pub(super) generation: u64,
}

impl StatefulSet {
    pub(super) fn of(object: &Value) -> Self {
        let status = &object["status"];
        let is_observed = status["observedGeneration"] == object["metadata"]["generation"];
        let is_live = object["metadata"]["deletionTimestamp"].is_null();
        let strategy = &object["spec"]["updateStrategy"];
        Self {
            replicas: object["spec"]["replicas"].as_u64().filter(|_| is_live).unwrap_or(0),
            revision: status["updateRevision"].as_str().filter(|_| is_observed).map(str::to_owned),
            partition: strategy["rollingUpdate"]["partition"].as_u64().unwrap_or(0),
            is_on_delete: strategy["type"] == "OnDelete",
            available: status["availableReplicas"].as_u64().unwrap_or(0),
            generation: object["metadata"]["generation"].as_u64().unwrap_or(0),
        }
    }

    /// Whether the pod is known to be outdated, and has not been deleted yet.
    pub(super) fn needs_replacement(&self, pod: &Pod) -> bool {
        !pod.is_terminating && self.revision.as_ref().is_some_and(|new| *new != pod.revision)
    }
}

#[derive(Debug)]
pub(super) struct Pod {
    pub(super) name: String,
    pub(super) uid: String,
    /// The revision of the StatefulSet from which the pod was created.
    pub(super) revision: String,
    pub(super) is_ready: bool,
    pub(super) is_terminating: bool,
}

impl Pod {
    pub(super) fn of(object: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let metadata = &object["metadata"];
        let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
        Self {
            name: text(&metadata["name"]),
            uid: text(&metadata["uid"]),
            revision: text(&metadata["labels"]["controller-revision-hash"]),
            is_ready: conditions
                .any(|condition| condition["type"] == "Ready" && condition["status"] == "True"),
            is_terminating: !metadata["deletionTimestamp"].is_null(),
        }
    }
}

/// A field of a Kubernetes object, and a value for it.
struct Field {
    /// The field's location, as a JSON pointer.
    path: &'static str,
    value: Value,
}

enum Request {
    Get,
    /// A deletion, with its `DeleteOptions`.
    Delete(Value),
    /// A change, as a JSON patch.
    Patch(Value),
}

/// The API server, as the pod's service account may use it.
pub(super) struct Api<'a> {
    scale_url: &'a str,
    credentials: &'a Path,
    client: http_client::Client,
}

impl<'a> Api<'a> {
    /// `scale_url` is the URL of the StatefulSet's `scale` subresource, from which the other URLs
    /// are derived. `credentials` is the directory with the API server's `ca.crt`, and a token.
    pub(super) fn new(scale_url: &'a str, credentials: &'a Path) -> Result<Self, ApiError> {
        let client = http_client::build(Some(&credentials.join("ca.crt")), API_TIMEOUT);
        let client = client.map_err(|error| ApiError::Other(error.to_string()))?;
        Ok(Self { scale_url, credentials, client })
    }

    /// The StatefulSet's size, which is zero once it is deleted. This needs only the right to read
    /// its scale.
    pub(super) async fn replicas(&self) -> Result<u64, ApiError> {
        let scale = self.call(self.scale_url, Request::Get).await?;
        Ok(scale["spec"]["replicas"].as_u64().unwrap_or(0))
    }

    pub(super) async fn stateful_set(&self) -> Result<StatefulSet, ApiError> {
        Ok(StatefulSet::of(&self.call(self.stateful_set_url(), Request::Get).await?))
    }

    fn stateful_set_url(&self) -> &str {
        self.scale_url.strip_suffix("/scale").unwrap_or(self.scale_url)
    }

    pub(super) async fn pod(&self, name: &str) -> Result<Option<Pod>, ApiError> {
        let object = self.call(&pod_url(self.scale_url, name), Request::Get).await?;
        Ok((!object.is_null()).then(|| Pod::of(&object)))
    }

    /// Deletes this pod, and not a later one of its name.
    pub(super) async fn delete(&self, pod: &Pod) -> Result<(), ApiError> {
        let options = json!({ "apiVersion": "v1", "kind": "DeleteOptions", "preconditions": { "uid": pod.uid } });
        self.call(&pod_url(self.scale_url, &pod.name), Request::Delete(options)).await.map(drop)
    }

    /// Replaces the update strategy, unless the StatefulSet has changed since it was read as `set`.
    pub(super) async fn set_strategy(
        &self,
        set: &StatefulSet,
        strategy: Value,
    ) -> Result<(), ApiError> {
        let expected = Field { path: "/metadata/generation", value: set.generation.into() };
        let desired = Field { path: "/spec/updateStrategy", value: strategy };
        self.compare_and_set(self.stateful_set_url(), expected, desired).await
    }

    /// Scales a Deployment to zero, unless it is of another `revision` of the Helm release.
    pub(super) async fn scale_to_zero(&self, name: &str, revision: &str) -> Result<(), ApiError> {
        let url = format!("{}/deployments/{name}", namespace_url(self.scale_url));
        let path = "/spec/template/metadata/annotations/helm-revision";
        let expected = Field { path, value: revision.into() };
        self.compare_and_set(&url, expected, Field { path: "/spec/replicas", value: 0.into() })
            .await
    }

    /// Sets the field `desired` if the field `expected` has its value, and keeps Helm as the
    /// field's owner.
    ///
    /// In Kubernetes, whoever changes a field becomes its owner. Helm's next server-side apply
    /// would then fail with a conflict if it sets the field, and keep our value if it omits the
    /// field. The patch that changes the field cannot also keep the owners in `managedFields`, so a
    /// second patch restores them.
    async fn compare_and_set(
        &self,
        url: &str,
        expected: Field,
        desired: Field,
    ) -> Result<(), ApiError> {
        let object = self.call(url, Request::Get).await?;
        let patch = json!([
            { "op": "test", "path": expected.path, "value": expected.value },
            { "op": "replace", "path": desired.path, "value": desired.value },
        ]);
        // The owners are restored even if this patch fails, because it may have been applied all
        // the same, as after a timeout.
        let changed = self.call(url, Request::Patch(patch)).await;
        let owners = &object["metadata"]["managedFields"];
        if owners.is_null() || object.pointer(expected.path) != Some(&expected.value) {
            return changed.map(drop);
        }
        let restore = json!([{ "op": "add", "path": "/metadata/managedFields", "value": owners }]);
        let mut restored = self.call(url, Request::Patch(restore.clone())).await;
        for _ in 1..OWNER_RESTORE_TRIES_MAX {
            if restored.is_ok() {
                break;
            }
            tokio::time::sleep(OWNER_RESTORE_PAUSE).await;
            restored = self.call(url, Request::Patch(restore.clone())).await;
        }
        changed.and(restored).map(drop)
    }

    /// Sends a request and returns the object, which is null if it does not exist.
    async fn call(&self, url: &str, request: Request) -> Result<Value, ApiError> {
        let failed = |error| ApiError::Other(http_client::cause(error));
        // The token is read for each request, because Kubernetes rotates it.
        let token = std::fs::read_to_string(self.credentials.join("token"))
            .map_err(|error| ApiError::Other(format!("cannot read the token: {error}")))?;
        let request = match request {
            Request::Get => self.client.get(url),
            Request::Delete(options) => self
                .client
                .delete(url)
                .header("content-type", "application/json")
                .body(options.to_string()),
            Request::Patch(patch) => self
                .client
                .patch(url)
                .header("content-type", "application/json-patch+json")
                .body(patch.to_string()),
        };
        let response = request.bearer_auth(token.trim()).send().await.map_err(failed)?;
        match response.status().as_u16() {
            200 | 202 => {}
            404 => return Ok(Value::Null),
            status @ (401 | 403) => return Err(ApiError::Denied(status)),
            status => {
                let cause = format!("the API server responded with status {status}");
                return Err(ApiError::Other(cause));
            }
        }
        let body = http_client::body(response, RESPONSE_BYTES_MAX).await.map_err(failed)?;
        serde_json::from_slice(&body).map_err(|error| ApiError::Other(error.to_string()))
    }
}

/// The URL of the StatefulSet's namespace, in the API group `apps`.
fn namespace_url(scale_url: &str) -> &str {
    scale_url.rsplit_once("/statefulsets/").map_or(scale_url, |(start, _)| start)
}

fn pod_url(scale_url: &str, name: &str) -> String {
    format!("{}/pods/{name}", namespace_url(scale_url).replacen("/apis/apps/v1/", "/api/v1/", 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_in_the_namespace_of_its_stateful_set() {
        let scale = "https://api/apis/apps/v1/namespaces/prod/statefulsets/log/scale";
        assert_eq!(pod_url(scale, "log-0"), "https://api/api/v1/namespaces/prod/pods/log-0");
    }

    #[test]
    fn a_revision_counts_only_once_the_controller_has_seen_the_change() {
        let set = |seen: u64| {
            let status = json!({ "observedGeneration": seen, "updateRevision": "new" });
            StatefulSet::of(
                &json!({ "metadata": { "generation": 2 }, "spec": { "replicas": 3 }, "status": status }),
            )
        };
        assert_eq!(set(1).revision, None);
        assert_eq!(set(2).revision.as_deref(), Some("new"));
        assert_eq!(set(2).replicas, 3);
        assert_eq!(StatefulSet::of(&Value::Null).replicas, 0);
    }
}
