"""Objects in a kube-apiserver that all go through the same steps: created, changed a few times, deleted, created again. Each carries the
number of its last step, so the number of steps says what must be there, and what a watcher must have heard, in which order."""

import threading
import time

from .apiserver import Api, number_of

# Steps from one creation to the next.
ROUND = 7
OBJECTS = 8
RETRY_SECONDS = 0.05


def is_creation(step):
    """Whether a step creates the object."""
    return step % ROUND == 0


def is_deletion(step):
    """Whether a step deletes the object."""
    return step % ROUND == ROUND - 1


def after(count):
    """The number that an object carries after so many steps; `None` where there is no object."""
    return None if count == 0 or is_deletion(count - 1) else count - 1


def event(step):
    """What a watcher hears of a step: what happened, and the number. One that deletes tells of the object as it was."""
    if is_deletion(step):
        return "DELETED", step - 1
    return "ADDED" if is_creation(step) else "MODIFIED", step


def missed(heard, count):
    """The first difference between what a watcher heard of an object and its steps so far, in words; `None` when there is none."""
    for at, (got, wanted) in enumerate(zip(heard, map(event, range(count)))):
        if got != wanted:
            return f"event {at} is {got}, not {wanted}"
    return None if len(heard) == count else f"{len(heard)} events of {count}"


class Walker(threading.Thread):
    """Takes objects of one kind through their steps, one after the other. Where it does not know what became of a step it looks."""

    def __init__(self, port, resource):
        super().__init__(daemon=True)
        self.api = Api(port)
        self.resource = resource
        self.steps = {f"walker-{number}": 0 for number in range(OBJECTS)}
        self.versions = {}
        # When each step was acknowledged.
        self.acknowledged = []
        self.unknown = 0
        self.wrong = []
        self.over = threading.Event()

    def run(self):
        try:
            while not self.over.is_set():
                for name in self.steps:
                    self._step(name)
        except Exception as error:  # noqa: BLE001 - whoever judges what it found has to hear of it
            self.wrong.append(f"{type(error).__name__}: {error}")

    def end(self):
        """Waits for the end of its last step."""
        self.over.set()
        self.join()

    def objects(self):
        """What must be there, by its names."""
        return {name: after(count) for name, count in self.steps.items() if after(count) is not None}

    def _step(self, name):
        """Takes one object one step on, however long that takes."""
        is_first = True
        while not self._try(name, is_first):
            is_first = False
            self.unknown += 1
            time.sleep(RETRY_SECONDS)
        self.steps[name] += 1
        self.acknowledged.append(time.monotonic())

    def _try(self, name, is_first):
        """Whether the next step is done, by this try or an earlier one. A step that takes effect late is harmless: each names the version
        that it changes."""
        step, path, version = self.steps[name], self.resource.path(name), self.versions.get(name)
        if is_creation(step):
            code, answer = self.api.ask("POST", self.resource.path(), self.resource.object(name, step))
        elif is_deletion(step):
            code, answer = self.api.ask("DELETE", path, {"preconditions": {"resourceVersion": version}})
        else:
            code, answer = self.api.ask("PUT", path, self.resource.object(name, step, version))
        if code in (200, 201):
            self.versions[name] = None if is_deletion(step) else answer["metadata"]["resourceVersion"]
            return True
        if is_first and code in (404, 409):
            # Nobody else writes here, and what became of the step before is known.
            self.wrong.append(f"{name}, step {step}: {code} {answer}")
        return self._look(name)

    def _look(self, name):
        """Whether the next step was done, by what is there."""
        while (found := self.api.ask("GET", self.resource.path(name)))[0] not in (200, 404):
            time.sleep(RETRY_SECONDS)
        code, answer = found
        number = number_of(answer) if code == 200 else None
        self.versions[name] = answer["metadata"]["resourceVersion"] if code == 200 else None
        count = self.steps[name]
        if number not in (after(count), after(count + 1)):
            self.wrong.append(f"{name}: {number} is there after {count} steps")
        return number == after(count + 1)
