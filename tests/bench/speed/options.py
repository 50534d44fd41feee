"""What a run of the speed table can vary."""

from ..results import Bench


class Options(Bench):
    """Adds the length of a timed run, the size of the queue row, and whether the security features are on."""

    def __init__(self, runs: int, scale: float, seconds: int, queue_elements: int, is_secure: bool) -> None:
        super().__init__(runs, scale)
        self.seconds = max(1, round(seconds * scale))
        self.queue_elements = self.size(queue_elements)
        self.is_secure = is_secure
