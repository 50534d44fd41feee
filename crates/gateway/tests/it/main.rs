//! Connections, driven through the gateway's public interface.
#![allow(clippy::unwrap_used)]

mod deferred;
mod support;
