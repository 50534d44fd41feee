//! Makes Rust types of the messages in `proto`, without a compiler of the system.

use prost::Message as _;
use std::error::Error;
use std::path::PathBuf;

const FILES: [&str; 12] = [
    "mvcc.proto",
    "auth_data.proto",
    "header.proto",
    "kv.proto",
    "watch.proto",
    "lease.proto",
    "cluster.proto",
    "maintenance.proto",
    "auth.proto",
    "lock.proto",
    "election.proto",
    "import.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(FILES, ["proto"])?;
    let mut json = pbjson_build::Builder::new();
    json.register_descriptors(&descriptors.encode_to_vec())?;
    // As etcd's gateway does: names as they stand in the definitions, and nothing is said of names it does not know.
    json.preserve_proto_field_names().ignore_unknown_fields();
    json.build(&[".mvccpb", ".authpb", ".etcdserverpb", ".v3lockpb", ".v3electionpb"])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    prost_build::Config::new().bytes(["."]).out_dir(out).compile_fds(descriptors)?;
    Ok(())
}
