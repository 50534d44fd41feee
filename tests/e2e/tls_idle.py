"""10,000 idle TLS connections on a node with a small memory budget. Each has sent and received 12 kB before."""

import resource
from contextlib import ExitStack

from .harness import proc
from .harness.report import main
from .harness.resp import Connection
from .harness.secure import SecureNodes

CONNECTIONS = 10_000
BUDGET_MIB = 256
VALUE = b"x" * 12_000


def body(report):
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    settings = {"limits.memory.total": f"{BUDGET_MIB}MiB", "limits.max_clients": CONNECTIONS + 1}
    with SecureNodes(settings, nodes=1).start() as system, ExitStack() as stack:
        pid, context, held = system.pid(0), system.context(), []
        before = proc.rss_bytes(pid)
        for _ in range(CONNECTIONS):
            held.append(stack.enter_context(Connection(system.nodes[0].redis, tls=context)))
            assert held[-1].call("ECHO", VALUE) == VALUE
        with system.connect(0) as connection:
            report.equal("one more client is served", connection.call("SET", "k", "v"), "OK")
        report.check("and so is each of them", all(connection.call("PING") == "PONG" for connection in held))
        peak = proc.peak_rss_bytes(pid)
        report.note(f"{(peak - before) / CONNECTIONS / 1024:.1f} KiB per connection; {peak >> 20} MiB in all")
        report.check(f"the node stays within its budget of {BUDGET_MIB} MiB", peak <= BUDGET_MIB << 20, peak >> 20)


if __name__ == "__main__":
    main("tls-idle", body)
