"""Runs another part with the namespace `default` on 8 shards: `python3 -m e2e.grown tcl quick`."""

import os
import sys

if __name__ == "__main__":
    _, module, *arguments = sys.argv
    os.execve(sys.executable, [sys.executable, "-m", f"e2e.{module}", *arguments], {**os.environ, "E2E_SHARDS": "8"})
