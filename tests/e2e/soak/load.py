"""Runs workloads at a fixed pace, each on a thread of its own."""

import itertools
import threading
import traceback
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import closing, contextmanager
from typing import Self

from e2e.harness import proc

from .clients import is_temporary

# A workload connects, and then yields after each step. It is started again after a temporary error.
Steps = Generator[None, None, None]
Workload = Callable[[], Steps]

PAUSE_SECONDS = 0.5
STEPS_PER_CONNECTION = 30


class Load:
    """Runs while the `with` block does. `failures` has every error that no fault explains."""

    def __init__(self, workloads: Mapping[str, Workload]) -> None:
        self.steps = dict.fromkeys(workloads, 0)
        self.interruptions: Counter[str] = Counter()
        self.failures: list[str] = []
        self._ended = threading.Event()
        self._threads = {name: threading.Thread(target=self._run, args=(name, run)) for name, run in workloads.items()}

    def __enter__(self) -> Self:
        for thread in self._threads.values():
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        for thread in self._threads.values():
            thread.join()

    @contextmanager
    def recording(self, name: str) -> Iterator[None]:
        """Records an exception as a failure. The run goes on, so that one failure does not hide the others."""
        try:
            yield
        except Exception:  # noqa: BLE001 - the test fails on it later
            self.failures.append(f"{name}: {traceback.format_exc()}")
            print(self.failures[-1], flush=True)

    def wait_for_progress(self) -> None:
        """Waits until each workload has completed another step."""
        for name, before in self.steps.copy().items():
            proc.wait_for(f"a step of {name}", lambda n=name, b=before: self.steps[n] > b)

    def _run(self, name: str, workload: Workload) -> None:
        while not self._ended.wait(PAUSE_SECONDS):
            with self.recording(name):
                try:
                    self._run_connection(name, workload)
                except Exception as error:
                    if not is_temporary(error):
                        raise
                    self.interruptions[name] += 1

    def _run_connection(self, name: str, workload: Workload) -> None:
        with closing(workload()) as steps:
            for _ in itertools.islice(steps, STEPS_PER_CONNECTION):
                self.steps[name] += 1
                if self._ended.wait(PAUSE_SECONDS):
                    return
