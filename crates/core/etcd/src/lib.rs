//! The messages of the etcd v3 API and the errors its clients know: pure data.
//!
//! ```text
//!   proto/*.proto ── build.rs ──▶ Rust types ──┬─ prost: protobuf, as gRPC carries it
//!                                              └─ serde: JSON, as the gateway under /v3/ speaks it
//!   Error ──▶ text and gRPC code that clients compare
//! ```
//!
//! The JSON form keeps the names of the definitions and accepts lowerCamelCase, too; 64-bit numbers are strings (numbers are
//! accepted), bytes are base64, enums are names, and fields that hold their zero value are left out.
//!
//! **Invariant**: nothing here knows a connection, a runtime or a keyspace. Byte fields are `bytes::Bytes`, so that decoding a
//! message from `Bytes` copies no value. Messages nest at most 100 deep; prost refuses more.
//!
//! **Not here**: serving the methods (crate `port-etcd`) and what requests mean (crate `state`).

mod error;

pub use error::{Code, Error};

/// In an import that continues the history, a revision exceeds the one before it by at most this.
pub const IMPORTED_GAP_MAX: i64 = 16;

/// Keys and events.
#[allow(missing_docs, clippy::all)]
pub mod mvccpb {
    include!(concat!(env!("OUT_DIR"), "/mvccpb.rs"));
    include!(concat!(env!("OUT_DIR"), "/mvccpb.serde.rs"));
}

/// Users, roles and permissions.
#[allow(missing_docs, clippy::all)]
pub mod authpb {
    include!(concat!(env!("OUT_DIR"), "/authpb.rs"));
    include!(concat!(env!("OUT_DIR"), "/authpb.serde.rs"));
}

/// Requests and responses of the KV, Watch, Lease, Cluster, Maintenance and Auth services.
#[allow(missing_docs, clippy::all)]
pub mod etcdserverpb {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.serde.rs"));
}

/// Requests and responses of the Lock service.
#[allow(missing_docs, clippy::all)]
pub mod v3lockpb {
    include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
    include!(concat!(env!("OUT_DIR"), "/v3lockpb.serde.rs"));
}

/// Requests and responses of the Election service.
#[allow(missing_docs, clippy::all)]
pub mod v3electionpb {
    include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
    include!(concat!(env!("OUT_DIR"), "/v3electionpb.serde.rs"));
}

#[cfg(test)]
mod tests;
