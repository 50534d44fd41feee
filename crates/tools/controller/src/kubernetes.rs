//! A blocking client for the few kinds that the controller uses.
//!
//! Objects are JSON values: the controller reads a dozen fields, and k8s-openapi's decoders for pods and StatefulSets are megabytes of code.

use crate::{Error, Result};
use k8s_openapi::api::{apps, coordination, core, policy};
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams, Preconditions,
};
use serde_json::Value;
use std::time::Duration;
use tokio::runtime::Runtime;

/// How long one request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Who owns the fields that the controller writes.
pub const FIELD_MANAGER: &str = "polder-controller";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    ConfigMap,
    Event,
    Lease,
    Node,
    PersistentVolumeClaim,
    Pod,
    PodDisruptionBudget,
    Secret,
    StatefulSet,
}

impl Kind {
    fn resource(self) -> ApiResource {
        match self {
            Kind::ConfigMap => ApiResource::erase::<core::v1::ConfigMap>(&()),
            Kind::Event => ApiResource::erase::<core::v1::Event>(&()),
            Kind::Lease => ApiResource::erase::<coordination::v1::Lease>(&()),
            Kind::Node => ApiResource::erase::<core::v1::Node>(&()),
            Kind::PersistentVolumeClaim => ApiResource::erase::<core::v1::PersistentVolumeClaim>(&()),
            Kind::Pod => ApiResource::erase::<core::v1::Pod>(&()),
            Kind::PodDisruptionBudget => ApiResource::erase::<policy::v1::PodDisruptionBudget>(&()),
            Kind::Secret => ApiResource::erase::<core::v1::Secret>(&()),
            Kind::StatefulSet => ApiResource::erase::<apps::v1::StatefulSet>(&()),
        }
    }
}

/// The API server, for one namespace.
pub struct Kubernetes {
    client: kube::Client,
    namespace: String,
    pub runtime: Runtime,
}

impl Kubernetes {
    /// Uses the pod's service account, or a kubeconfig. Nothing is sent yet.
    pub fn connect(namespace: &str) -> Result<Kubernetes> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| Error::Setup(error.to_string()))?;
        let client = runtime.block_on(kube::Client::try_default()).map_err(|error| Error::Setup(error.to_string()))?;
        Ok(Kubernetes { client, namespace: namespace.to_owned(), runtime })
    }

    pub fn get(&self, kind: Kind, name: &str) -> Result<Option<Value>> {
        Ok(self.call(kind, name, self.api(kind).get_opt(name))?.map(to_value))
    }

    /// An object that the chart creates.
    pub fn require(&self, kind: Kind, name: &str) -> Result<Value> {
        self.get(kind, name)?.ok_or_else(|| Error::Failed(format!("{kind:?} {name} does not exist")))
    }

    pub fn list(&self, kind: Kind, selector: &str) -> Result<Vec<Value>> {
        let list = self.call(kind, selector, self.api(kind).list(&ListParams::default().labels(selector)))?;
        Ok(list.items.into_iter().map(to_value).collect())
    }

    /// Fails with a conflict if the object exists.
    pub fn create(&self, kind: Kind, mut object: Value) -> Result<Value> {
        let resource = kind.resource();
        (object["apiVersion"], object["kind"]) = (resource.api_version.into(), resource.kind.into());
        let name = text(&object, "/metadata/name").to_owned();
        let object =
            serde_json::from_value(object).map_err(|error| Error::Failed(format!("{kind:?} {name}: {error}")))?;
        let params = PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() };
        self.call(kind, &name, self.api(kind).create(&params, &object)).map(to_value)
    }

    /// Applies a merge patch. A `resourceVersion` or `uid` in its metadata is a precondition.
    pub fn patch(&self, kind: Kind, name: &str, patch: &Value) -> Result<Value> {
        let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        self.call(kind, name, self.api(kind).patch(name, &params, &Patch::Merge(patch))).map(to_value)
    }

    /// Deletes the object with this UID, and never a successor of the same name.
    pub fn delete(&self, kind: Kind, name: &str, uid: &str) -> Result<()> {
        let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
        self.call(kind, name, self.api(kind).delete(name, &DeleteParams::default().preconditions(preconditions)))
            .map(drop)
    }

    fn api(&self, kind: Kind) -> Api<DynamicObject> {
        match kind {
            Kind::Node => Api::all_with(self.client.clone(), &kind.resource()),
            _ => Api::namespaced_with(self.client.clone(), &self.namespace, &kind.resource()),
        }
    }

    fn call<T>(&self, kind: Kind, name: &str, request: impl Future<Output = kube::Result<T>>) -> Result<T> {
        let answer = self.runtime.block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, request).await });
        let answer = answer.map_err(|_| Error::Unreachable(format!("no answer within {REQUEST_TIMEOUT:?}")))?;
        answer.map_err(|error| match error {
            kube::Error::Api(status) => match status.code {
                404 | 409 => Error::Conflict(format!("{kind:?} {name}")),
                429 | 500.. => Error::Unreachable(status.message),
                _ => Error::Failed(status.message),
            },
            error => Error::Unreachable(error.to_string()),
        })
    }
}

fn to_value(object: DynamicObject) -> Value {
    serde_json::to_value(object).expect("an object that was read as JSON has a JSON form")
}

/// The string at a JSON pointer; empty if there is none.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}
