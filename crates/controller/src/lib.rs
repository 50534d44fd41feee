//! Scales, repairs and upgrades a cluster on Kubernetes.
