"""End-to-end tests: real clients against the real binary. Run them with `cargo xtask test`."""

import os

# gRPC's fork handler starts a poller thread in each child process. That thread can abort the child when `subprocess`
# closes its descriptors before exec. No test uses gRPC in a forked child. This must be set before gRPC is imported.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
