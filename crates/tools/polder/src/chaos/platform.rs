//! From the flags of the Docker and Kubernetes drivers to their options.

use crate::cli::ChaosArgs;
use chaos::drivers::{Containers, Pods};

/// The containers that `--compose` or `--docker` names.
pub fn containers(args: &ChaosArgs) -> Option<Containers> {
    let listed = || (!args.docker.is_empty()).then(|| Containers::Listed(args.docker.clone()));
    args.compose.clone().map(Containers::Project).or_else(listed)
}

/// The pods that `--kubernetes` names.
pub fn pods(args: &ChaosArgs) -> Option<Pods> {
    Some(Pods {
        context: args.kube_context.clone(),
        namespace: args.kube_namespace.clone(),
        selector: selector(args.kubernetes.as_deref()?),
        direct: args.direct,
        debug_image: args.debug_image.clone(),
        fault_duration: args.fault_seconds,
    })
}

/// The name of a release stands for the labels that the chart gives to the pods of its nodes.
fn selector(text: &str) -> String {
    if text.contains(['=', '(']) {
        return text.to_owned();
    }
    format!("app.kubernetes.io/instance={text},app.kubernetes.io/component=node")
}
